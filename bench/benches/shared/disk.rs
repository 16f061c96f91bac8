//! A log's settings and a disk in memory, for the benches of the log.

use std::collections::BTreeMap;

use storage::wal::disk::{DiskDone, DiskJob, DiskOp};
use storage::wal::names::FileName;
use storage::wal::settings::{LogConfig, SyncPolicy};

pub(crate) const NODE: u64 = 7;

pub(crate) fn log_config() -> LogConfig {
    LogConfig {
        node: NODE,
        shard: 0,
        segment_bytes: 32 << 20,
        sync: SyncPolicy::Always,
        space_percent: 200,
        seed: 0x5eed,
    }
}

/// Files in memory. A disk that `forgets` reports success without keeping the bytes.
#[derive(Default)]
pub(crate) struct Disk {
    pub(crate) files: BTreeMap<FileName, Vec<u8>>,
    forgets: bool,
}

impl Disk {
    pub(crate) fn that_forgets() -> Self {
        Self {
            forgets: true,
            ..Self::default()
        }
    }

    pub(crate) fn carry_out(&mut self, DiskJob { id, op }: DiskJob) -> DiskDone {
        let mut done = DiskDone {
            id,
            result: Ok(0),
            buffer: None,
        };
        match op {
            DiskOp::Write {
                file,
                offset,
                buffer,
                ..
            } => {
                if !self.forgets {
                    let place = offset as usize..offset as usize + buffer.len();
                    let bytes = self.files.get_mut(&file).expect("a file is made first");
                    bytes[place].copy_from_slice(buffer.as_bytes());
                }
                done.result = Ok(buffer.len() as u64);
                done.buffer = Some(buffer);
            }
            DiskOp::Zero {
                file,
                offset,
                bytes,
            } => {
                if !self.forgets {
                    let held = self.files.entry(file).or_default();
                    held.resize(held.len().max((offset + bytes) as usize), 0);
                }
                done.result = Ok(bytes);
            }
            DiskOp::Rename { from, to } if !self.forgets => {
                let bytes = self.files.remove(&from).expect("the old name");
                self.files.insert(to, bytes);
            }
            DiskOp::Read {
                file,
                offset,
                mut buffer,
            } => {
                let rest = self.files[&file].get(offset as usize..).unwrap_or(&[]);
                let count = rest.len().min(buffer.len());
                buffer.as_mut_bytes()[..count].copy_from_slice(&rest[..count]);
                done.result = Ok(count as u64);
                done.buffer = Some(buffer);
            }
            _ => {}
        }
        done
    }
}
