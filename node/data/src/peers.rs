//! `peers.json`: the hosts that a node remembers. The file is replaced as a whole, and a node can do
//! without it. Times are milliseconds since 1970.
//!
//! ```text
//! {"members": {"HOST:PORT": known since, …}, "gone": {"HOST:PORT": left or forgotten at, …},
//!  "zones": {"HOST:PORT": "zone", …}}
//! ```

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use files::whole_file;
use proto::copy_rules::Zone;
use proto::peer::NodeName;
use proto::roster::Remembered;
use serde::{Deserialize, Serialize};

pub const FILE: &str = "peers.json";

#[derive(Serialize, Deserialize)]
struct Stored {
    members: BTreeMap<String, u64>,
    gone: BTreeMap<String, u64>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    zones: BTreeMap<String, String>,
}

/// Reads the file of the data folder `dir`; `None` when it has none.
pub fn read(dir: &Path) -> io::Result<Option<Remembered>> {
    let Some(text) = input::stored_text(&dir.join(FILE))? else {
        return Ok(None);
    };
    let stored: Stored = serde_json::from_str(&text)?;
    let parse = |hosts: BTreeMap<String, u64>| {
        let hosts = hosts
            .into_iter()
            .map(|(host, at)| NodeName::parse(&host).map(|it| (it, at)));
        hosts.collect::<Result<_, _>>().map_err(io::Error::other)
    };
    let mut remembered = Remembered::default();
    (remembered.members, remembered.gone) = (parse(stored.members)?, parse(stored.gone)?);
    for (host, zone) in &stored.zones {
        remembered
            .zones
            .extend(NodeName::parse(host).ok().zip(Zone::parse(zone)));
    }
    Ok(Some(remembered))
}

pub fn write(dir: &Path, remembered: &Remembered) -> io::Result<()> {
    let [members, gone] = [&remembered.members, &remembered.gone].map(|hosts| {
        hosts
            .iter()
            .map(|(host, at)| (host.to_string(), *at))
            .collect()
    });
    let zones = remembered
        .zones
        .iter()
        .map(|(host, zone)| (host.to_string(), zone.as_str().into()))
        .collect();
    let text = serde_json::to_string_pretty(&Stored {
        members,
        gone,
        zones,
    })? + "\n";
    let path = dir.join(FILE);
    whole_file::replace(&path, text.as_bytes(), whole_file::PRIVATE)?;
    files::disk::inherit_owner(&path)
}
