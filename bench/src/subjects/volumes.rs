//! The modelled volumes of a subject, one for each of its servers.

use std::io;
use std::path::{Path, PathBuf};

use harness::machine;
use harness::volume::{Counts, Model, Volume};

/// Dropping them unmounts them, so their owner declares them after its processes.
#[derive(Debug)]
pub(crate) struct Volumes(Vec<Volume>);

impl Volumes {
    /// Mounts a volume at each of `places`, if there is a model. Otherwise the servers share the local disk.
    pub(crate) fn mount(
        model: Option<Model>,
        places: impl Iterator<Item = PathBuf>,
    ) -> io::Result<Self> {
        let mounted = places.filter_map(|place| Some(Volume::mount(model?, &place)));
        let mounted = mounted
            .collect::<Result<_, _>>()
            .map_err(io::Error::other)?;
        Ok(Self(mounted))
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The writes so far, in the order of the servers.
    pub(crate) fn counts(&self) -> Vec<Counts> {
        self.0.iter().map(Volume::counts).collect()
    }

    /// The place of the data of a subject whose files are in `folder`.
    pub(crate) fn about(&self, folder: &Path) -> String {
        match self.0.first().map(Volume::model) {
            Some(model) => format!("data on a modelled volume for each server ({model})"),
            None => format!("data on {}", machine::file_system(folder)),
        }
    }
}
