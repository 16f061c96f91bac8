//! The founding of the host, which the links of all shards compare with that of their peers.

use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};

use data::folder::DataFolder;
use files::config::Config;
use proto::founding_id::{FoundingId, HostFounding, Meet};
use proto::message::level::FormatLevel;

#[derive(Clone)]
pub(crate) struct SharedFounding {
    host: Arc<Mutex<HostFounding>>,
    /// The founding that this process would begin.
    drawn: FoundingId,
}

impl SharedFounding {
    pub(crate) fn new(data: Option<&DataFolder>, config: &Config) -> io::Result<Self> {
        let host = HostFounding::new(data.and_then(|it| it.founding), config.allows_ranks());
        let now_ms = u64::try_from(files::utc::wall_clock().as_millis()).unwrap_or(u64::MAX);
        Ok(Self {
            host: Arc::new(Mutex::new(host)),
            drawn: FoundingId::draw(now_ms, u16::from_le_bytes(files::random::bytes()?)),
        })
    }

    /// Whether the host has neither been in a ring nor met one of its own mode.
    pub(crate) fn is_blank(&self) -> bool {
        self.lock().own().is_none()
    }

    pub(crate) fn for_link(&self) -> Meet {
        let shared = self.clone();
        Arc::new(move |told| shared.lock().meet(told))
    }

    /// Stores the founding in the data folder `dir`, if the host ceases to be blank with this level. The lock keeps
    /// the other shards from storing their levels, and from telling the founding, until it is durable.
    pub(crate) fn store(&self, level: FormatLevel, dir: Option<&Path>) -> io::Result<()> {
        let mut host = self.lock();
        let mut changed = *host;
        if let Some((founding, dir)) = changed.handle_level(level, self.drawn).zip(dir) {
            data::founding::write(dir, founding)?;
        }
        *host = changed;
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, HostFounding> {
        self.host.lock().expect("a panic ends the process")
    }
}
