//! The `partition_file` of a ring. A blocked link holds its bytes back, and delivers them when it is
//! mended, so a short cut acts as a delay.

use std::fs;
use std::path::PathBuf;

use crate::workdir;

pub struct Partitions(PathBuf);

impl Partitions {
    #[must_use]
    pub fn create() -> Self {
        Self(workdir::create("partitions").join("partitions"))
    }

    /// The setting with which nodes read the file, every 20 ms.
    #[must_use]
    pub fn setting(&self) -> String {
        format!("partition_file={}", self.0.display())
    }

    /// Blocks only these directions, each from one node to another. `*` stands for all nodes.
    pub fn cut<'a>(&self, directions: impl IntoIterator<Item = [&'a str; 2]>) {
        let lines = directions
            .into_iter()
            .map(|[from, to]| format!("{from} > {to}\n"));
        let new = self.0.with_extension("new");
        fs::write(&new, String::from_iter(lines))
            .and_then(|()| fs::rename(new, &self.0))
            .expect("the folder is ours");
    }

    pub fn mend(&self) {
        fs::remove_file(&self.0).expect("there is a cut");
    }
}
