//! A folder in memory for tests, benches and examples. It carries out every job at once and completely,
//! or fails as the test demands. Crashes are modelled by the simulated disk of the simulator.

use std::collections::BTreeMap;

use super::disk::{DiskDone, DiskError, DiskErrorKind, DiskJob, DiskOp};
use super::names::FileName;
use super::recovery::FoundFile;

/// The files of a folder.
#[derive(Clone, Default)]
pub struct MemoryDisk {
    files: BTreeMap<FileName, Vec<u8>>,
    /// The error of every write of a batch or header, if there is one.
    pub write_error: Option<DiskErrorKind>,
    /// Whether there is no room for a new segment.
    pub is_full: bool,
    /// Writes carried out so far.
    pub(crate) writes: u64,
    forgets: bool,
}

impl MemoryDisk {
    /// A disk whose files stay empty, so that a bench measures no copying.
    pub fn that_forgets() -> Self {
        Self {
            forgets: true,
            ..Self::default()
        }
    }

    /// The files that a start finds.
    pub fn files(&self) -> Vec<FoundFile> {
        let found = |(name, bytes): (&FileName, &Vec<u8>)| FoundFile {
            name: *name,
            bytes: bytes.len() as u64,
        };
        self.files.iter().map(found).collect()
    }

    /// Carries out a job.
    pub fn carry_out(&mut self, job: DiskJob) -> DiskDone {
        let DiskJob { id, mut op } = job;
        let result = self.result(&mut op);
        let buffer = match op {
            DiskOp::Write { buffer, .. } | DiskOp::Read { buffer, .. } => Some(buffer),
            _ => None,
        };
        DiskDone { id, result, buffer }
    }

    fn result(&mut self, op: &mut DiskOp) -> Result<u64, DiskError> {
        let error = match op {
            DiskOp::Zero { .. } | DiskOp::Create { .. } if self.is_full => {
                Some(DiskErrorKind::Full)
            }
            DiskOp::Write { .. } => self.write_error,
            _ => None,
        };
        if let Some(kind) = error {
            let reason = format!("{} refused", op.name());
            return Err(DiskError { kind, reason });
        }
        Ok(match op {
            DiskOp::Zero { bytes, .. } if self.forgets => *bytes,
            DiskOp::Write { buffer, .. } if self.forgets => buffer.len() as u64,
            DiskOp::Create { file } => {
                self.files.insert(*file, Vec::new());
                0
            }
            DiskOp::Zero {
                file,
                offset,
                bytes,
            } => self.put(*file, *offset, &vec![0; *bytes as usize]),
            DiskOp::Write {
                file,
                offset,
                buffer,
                ..
            } => {
                self.writes += 1;
                self.put(*file, *offset, buffer.as_bytes())
            }
            DiskOp::Sync { .. } | DiskOp::SyncFolder => 0,
            DiskOp::Rename { from, to } => {
                let bytes = self.files.remove(from).expect("the file is there");
                self.files.insert(*to, bytes);
                0
            }
            DiskOp::Remove { file } => {
                self.files.remove(file).expect("the file is there");
                0
            }
            DiskOp::Read {
                file,
                offset,
                buffer,
            } => {
                let from = *offset as usize;
                let bytes = self.files[file].get(from..).unwrap_or(&[]);
                let count = bytes.len().min(buffer.len());
                buffer.as_mut_bytes()[..count].copy_from_slice(&bytes[..count]);
                count as u64
            }
        })
    }

    fn put(&mut self, file: FileName, offset: u64, bytes: &[u8]) -> u64 {
        let contents = self.files.get_mut(&file).expect("the file is there");
        let from = offset as usize;
        if contents.len() < from + bytes.len() {
            contents.resize(from + bytes.len(), 0);
        }
        contents[from..from + bytes.len()].copy_from_slice(bytes);
        bytes.len() as u64
    }
}
