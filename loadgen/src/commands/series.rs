//! The part that `sweep` and `find-max` share: several runs become the points of one curve, with one verdict.

use std::path::PathBuf;

use driver::protocol::dialect::SetupError;
use driver::run::RunError;
use reporting::closing::Closing;
use reporting::curve::{Curve, Point, earlier_result};

/// The result of several runs.
pub(crate) struct Conclusion {
    pub(crate) closing: Closing,
    /// Whether the only faults are those of runs as a whole, such as a node that has not come back.
    pub(crate) has_only_failures: bool,
    /// Why later runs could not take place.
    pub(crate) error: Option<RunError>,
}

pub(super) struct Series {
    pub(super) curve: Curve,
    /// The folder of the page, which has a folder for each run.
    out: Option<PathBuf>,
}

impl Series {
    /// Refuses a folder with earlier results. They may have taken hours, and would mix with the new ones.
    pub(super) fn new(curve: Curve, out: Option<PathBuf>) -> Result<Self, SetupError> {
        match out.as_deref().and_then(earlier_result) {
            Some(file) => Err(SetupError(format!(
                "--out has earlier results, such as {}: give another folder, or remove them",
                file.display()
            ))),
            None => Ok(Self { curve, out }),
        }
    }

    pub(super) fn folder(&self, value: &str) -> Option<PathBuf> {
        Some(self.out.as_ref()?.join(self.curve.variable.folder(value)))
    }

    /// Adds a point, or replaces the one whose folder its run has taken.
    pub(super) fn add(&mut self, point: Point) {
        self.curve.points.retain(|it| it.folder != point.folder);
        self.curve.points.push(point);
    }

    /// Writes the page after a point, so that no way of ending the process loses one.
    pub(super) fn save(&mut self) -> Result<(), RunError> {
        self.curve
            .verdict
            .reservations
            .insert(0, UNFINISHED.to_owned());
        let written = self.write();
        self.curve.verdict.reservations.remove(0);
        written
    }

    /// Writes the last page. The `error` that has ended the runs is a fault, unless the user has interrupted them.
    /// A failure to write is a fault too.
    pub(super) fn finish(&mut self, error: Option<RunError>) -> Option<RunError> {
        let error = error.filter(|it| !matches!(it, RunError::Interrupted));
        self.curve
            .verdict
            .faults
            .extend(error.as_ref().map(ToString::to_string));
        let unwritten = self.write().err();
        self.curve
            .verdict
            .faults
            .extend(unwritten.as_ref().map(ToString::to_string));
        error.or(unwritten)
    }

    fn write(&self) -> Result<(), RunError> {
        let Some(out) = self.out.as_ref().filter(|_| !self.curve.points.is_empty()) else {
            return Ok(());
        };
        let path = out.clone();
        self.curve
            .write(out)
            .map_err(|error| RunError::Output { path, error })
    }
}

const UNFINISHED: &str = "the generator had not finished its runs";
