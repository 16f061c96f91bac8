//! The path length that the Chord paper expects, for the cells whose rings route as in that paper.
//! A result keeps it in `paper.json`.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use anyhow::Result;
use reporting::{Summary, chord_paper};

use super::result::read_optional;
use crate::scenario::Cell;

/// ½·log2 N by the name of the cell, as the mean of its rounds.
#[derive(Default)]
pub(super) struct Expected(BTreeMap<String, f64>);

impl Expected {
    /// Notes the expected path of a cell, if the paper applies to all its rounds.
    pub(super) fn add(&mut self, cell: &Cell, rounds: &[Summary]) {
        let path = |it: &Summary| chord_paper::path(it, it.churn.as_ref()?);
        if let Some(sum) = rounds.iter().map(path).sum::<Option<f64>>() {
            self.0
                .insert(cell.clone().into(), sum / rounds.len() as f64);
        }
    }

    /// The mean number of nodes of a cell, if the paper applies to it.
    pub(super) fn nodes(&self, cell: &Cell) -> Option<f64> {
        let path = self.0.get(&String::from(cell.clone()))?;
        Some((2.0 * path).exp2())
    }

    pub(super) fn write(&self, folder: &Path) -> Result<()> {
        if !self.0.is_empty() {
            fs::write(
                folder.join(FILE),
                serde_json::to_string_pretty(&self.0)? + "\n",
            )?;
        }
        Ok(())
    }

    /// Reads the file of the result in `folder`. Most results have none.
    pub(super) fn read(folder: &Path) -> Result<Self> {
        read_optional(&folder.join(FILE)).map(Self)
    }
}

const FILE: &str = "paper.json";
