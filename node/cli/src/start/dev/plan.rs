//! The files of a local ring: the authority, and an identity and a configuration for each node.
//! They are written and checked before any node starts.
//!
//! ```text
//! DIR/ca/{ca.pem,ca-key.pem}                             the authority, kept when it is there
//! DIR/node-I/{node.ini,key.pem,cert.pem,ca.pem,log.txt}  written anew at every start
//! DIR/node-I/data/                                       the node's data, kept
//! DIR/client/{key.pem,cert.pem,ca.pem}                   an identity for the native API
//! ```

use std::fmt::Write as _;
use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use files::ca;
use files::ca::Subject;
use files::config::keys::Section;
use files::config::{Config, Flag, keys};
use proto::limits::THREADS_MAX;
use proto::message::Role;
use proto::peer::NodeName;

use super::folder::cannot_use;
use super::ports::Ports;
use super::round_trips::RoundTrips;
use crate::certificates::ca::{CLIENT_NAME, work_for_client, work_for_node};
use crate::failure::Failure;

#[derive(Debug)]
pub(super) struct Plan {
    dir: PathBuf,
    pub(super) host: Ipv4Addr,
    pub(super) nodes: Vec<PlannedNode>,
    settings: Vec<(String, String)>,
}

#[derive(Debug)]
pub(super) struct PlannedNode {
    pub(super) index: usize,
    pub(super) ini: PathBuf,
    pub(super) log: PathBuf,
    /// The configuration as it was parsed from the file.
    pub(super) config: Config,
    /// Of the DHT API, the peers, the admin server, Redis and Redis Cluster.
    pub(super) addresses: [String; 5],
    round_trips: String,
}

impl Plan {
    pub(super) fn write(
        dir: &Path,
        host: Ipv4Addr,
        ports: &[Ports],
        shards: &str,
        flags: &[Flag],
        round_trips: &RoundTrips,
    ) -> Result<Self, Failure> {
        // These flags decide which other lines a file has.
        let first = flags
            .iter()
            .filter(|it| matches!(it.key(), "admission" | "value_max"));
        let first = Vec::from_iter(first.cloned());
        let (own, settings) = (settings(shards, &first), settings(shards, flags));
        let names: Vec<_> = ports.iter().map(|ports| address(host, ports[1])).collect();
        let (first, all) = (&names[0], names.join(", "));
        let must_meet = flags.iter().any(|flag| flag.key() == "bootstrap_expect");
        let mut nodes = Vec::new();
        for (index, ports) in ports.iter().enumerate() {
            let bootstrapper = match index {
                _ if must_meet => all.as_str(),
                0 => "",
                _ => first,
            };
            let mut node = PlannedNode::new(dir, index, host, ports)?;
            let times = names
                .iter()
                .zip(round_trips.0.get(index).into_iter().flatten());
            node.round_trips =
                Vec::from_iter(times.map(|(name, time)| format!("{name}={}ms", time.as_millis())))
                    .join(", ");
            // Check the flags as flags first, so that an error names the flag and not a line of a
            // file that the user did not write.
            node.write_ini(bootstrapper, &own)?;
            node.config = Config::load(Some(&node.ini), [], flags)?;
            node.write_ini(bootstrapper, &settings)?;
            nodes.push(node);
        }
        let plan = Self {
            dir: dir.to_owned(),
            host,
            nodes,
            settings,
        };
        plan.write_identities()?;
        Ok(plan)
    }

    /// The ports of all nodes, also of those that have ended.
    pub(super) fn ports(&self) -> Vec<u16> {
        let addresses = self.nodes.iter().flat_map(|node| &node.addresses);
        let port = |address: &String| address.rsplit_once(':')?.1.parse().ok();
        addresses.filter_map(port).collect()
    }

    pub(super) fn add(&mut self, ports: &Ports) -> Result<&PlannedNode, Failure> {
        let mut node = PlannedNode::new(&self.dir, self.nodes.len(), self.host, ports)?;
        node.write_ini(&self.nodes[0].addresses[1], &self.settings)?;
        node.config = Config::load(Some(&node.ini), [], &[])?;
        self.write_identity(&node)?;
        self.nodes.push(node);
        self.name_each_other()?;
        Ok(&self.nodes[self.nodes.len() - 1])
    }

    /// Rewrites every configuration so that it names all other nodes: a node that is started again
    /// can then join through any that runs. At the first start only node 0 can be named, because a
    /// node waits for those that it names.
    pub(super) fn name_each_other(&self) -> Result<(), Failure> {
        for node in &self.nodes {
            let others = self.nodes.iter().filter(|other| other.index != node.index);
            let others: Vec<&str> = others.map(|other| other.addresses[1].as_str()).collect();
            node.write_ini(&others.join(", "), &self.settings)?;
        }
        Ok(())
    }

    fn write_identities(&self) -> Result<(), Failure> {
        let config = &self.nodes[0].config;
        let (ca_dir, client_dir) = (self.dir.join("ca"), self.dir.join("client"));
        if config.work().is_none() && !ca_dir.join(ca::CA_CERT_FILE).exists() {
            ca::init(&ca_dir)?;
        }
        for node in &self.nodes {
            self.write_identity(node)?;
        }
        if let Some(difficulty) = config.work() {
            return work_for_client(&config.ring, difficulty, &client_dir);
        }
        let client = NodeName::parse(CLIENT_NAME).expect("the client's name is one");
        issue(&ca_dir, &config.ring, &client, Role::Client, &client_dir)
    }

    fn write_identity(&self, node: &PlannedNode) -> Result<(), Failure> {
        let (ca_dir, config) = (self.dir.join("ca"), &node.config);
        if config.work().is_some() {
            return work_for_node(config);
        }
        let folder = node.ini.parent().expect("the file lies in a folder");
        issue(&ca_dir, &config.ring, &config.advertise, Role::Node, folder)
    }
}

impl PlannedNode {
    fn new(dir: &Path, index: usize, host: Ipv4Addr, ports: &Ports) -> Result<Self, Failure> {
        let folder = dir.join(format!("node-{index}"));
        fs::create_dir_all(&folder).map_err(|error| cannot_use(&folder, &error))?;
        Ok(Self {
            index,
            ini: folder.join("node.ini"),
            log: folder.join("log.txt"),
            config: Config::defaults(),
            addresses: ports.map(|port| address(host, port)),
            round_trips: String::new(),
        })
    }

    fn write_ini(&self, bootstrapper: &str, settings: &[(String, String)]) -> Result<(), Failure> {
        let [api, p2p, admin, resp, cluster] = &self.addresses;
        let mut own = vec![
            ("hostcert", ca::CERT_FILE),
            ("ca_cert", ca::CA_CERT_FILE),
            ("api_address", api),
            ("p2p_address", p2p),
            ("admin_address", admin),
            ("resp_address", resp),
            ("cluster_address", cluster),
            ("bootstrapper", bootstrapper),
            ("log_file", "log.txt"),
            ("data_dir", "data"),
            ("segment_bytes", SEGMENT_BYTES),
        ];
        if settings.iter().any(|(key, _)| key == "value_max") {
            own.retain(|(key, _)| *key != "segment_bytes");
        }
        if !self.round_trips.is_empty() {
            own.push(("round_trips", &self.round_trips));
        }
        if settings
            .iter()
            .any(|(key, value)| key == "admission" && value.eq_ignore_ascii_case("work"))
        {
            own.retain(|(key, _)| *key != "ca_cert");
            own.push(("difficulty", DIFFICULTY));
        }
        own.retain(|(key, _)| settings.iter().all(|(set, _)| set != key));
        let given = settings
            .iter()
            .map(|(key, value)| (key.as_str(), value.as_str()));
        let all: Vec<_> = own.into_iter().chain(given).collect();
        let mut ini = format!(
            "; Node {} of a local ring, written by `chordite dev`.\nhostkey = {}\n",
            self.index,
            ca::KEY_FILE,
        );
        for (name, section) in Section::NAMED {
            let _ = writeln!(ini, "\n[{name}]");
            let is_here = |key| keys::find(key).is_some_and(|key| key.section == section);
            for (key, value) in all.iter().filter(|(key, _)| is_here(key)) {
                let _ = writeln!(ini, "{key} = {value}");
            }
        }
        fs::write(&self.ini, ini).map_err(|error| cannot_use(&self.ini, &error))
    }

    /// The line that is printed for the node. Tests and scripts parse it.
    pub(super) fn line(&self, pid: u32) -> String {
        let [api, p2p, admin, resp, cluster] = &self.addresses;
        format!(
            "node {} pid {pid} api {api} p2p {p2p} admin {admin} resp {resp} cluster {cluster}",
            self.index
        )
    }
}

/// The settings of all nodes: the defaults of `dev`, overridden by `flags`. If several flags set
/// the same key, the last one counts.
fn settings(shards: &str, flags: &[Flag]) -> Vec<(String, String)> {
    let mut settings = vec![
        ("ring".to_owned(), RING.to_owned()),
        ("shards".into(), shards.into()),
    ];
    for flag in flags {
        settings.retain(|(key, _)| key != flag.key());
        settings.push((flag.key().to_owned(), flag.value().to_owned()));
    }
    // The nodes share one machine, so each has only the threads of its shards.
    let value = |name: &str| {
        settings
            .iter()
            .find(|it| it.0 == name)
            .map(|it| it.1.clone())
    };
    let shards = value("shards").filter(|it| {
        it.parse::<u8>()
            .is_ok_and(|it| (1..=THREADS_MAX).contains(&it.into()))
    });
    let threads = shards.filter(|_| value("threads").is_none());
    settings.extend(threads.map(|it| ("threads".into(), it)));
    settings
}

/// Issues an identity. One of an earlier start is replaced, because the ports, and with them the
/// names, may have changed.
fn issue(ca: &Path, ring: &str, name: &NodeName, role: Role, out: &Path) -> Result<(), Failure> {
    for file in [ca::KEY_FILE, ca::CERT_FILE] {
        let file = out.join(file);
        if file.exists() {
            fs::remove_file(&file).map_err(|error| cannot_use(&file, &error))?;
        }
    }
    let subject = Subject {
        name: name.clone(),
        role,
        ring: ring.into(),
        expires: ca::in_days(IDENTITY_DAYS),
    };
    Ok(ca::issue(ca, &subject, &[], out)?)
}

fn address(host: Ipv4Addr, port: u16) -> String {
    format!("{host}:{port}")
}

const RING: &str = "dev";
const IDENTITY_DAYS: u32 = 365;

/// Little work, because one host does it for all nodes.
const DIFFICULTY: &str = "4";
/// Small segments, because many nodes share one disk and few of them hold much data.
const SEGMENT_BYTES: &str = "4MiB";

#[cfg(test)]
mod tests {
    use super::*;

    fn write(dir: &Path, set: &[&str]) -> Result<Plan, Failure> {
        let flags: Vec<Flag> = set.iter().map(|text| Flag::set(text).unwrap()).collect();
        Plan::write(
            dir,
            Ipv4Addr::LOCALHOST,
            &[[1, 2, 3, 10, 13], [4, 5, 6, 11, 14], [7, 8, 9, 12, 15]],
            "2",
            &flags,
            &RoundTrips::default(),
        )
    }

    #[test]
    fn every_node_has_its_files() {
        let dir = tempfile::tempdir().unwrap();
        let plan = write(dir.path(), &["successors=4", "ring=mine"]).unwrap();
        let config = &plan.nodes[2].config;
        assert_eq!(
            (config.shards, config.successors, config.ring.as_str()),
            (2, 4, "mine")
        );
        assert_eq!(
            config.bootstrapper,
            [NodeName::parse("127.0.0.1:2").unwrap()]
        );
        assert!(config.hostkey.exists() && config.hostcert.exists() && config.ca_cert[0].exists());
        assert!(plan.nodes[0].config.bootstrapper.is_empty());
        assert!(dir.path().join("client/cert.pem").exists());
        let data = fs::canonicalize(dir.path()).unwrap().join("node-2/data");
        assert_eq!(config.data_dir, Some(data));
        assert_eq!(config.segment_bytes, 4 << 20);

        plan.name_each_other().unwrap();
        let again = Config::load(Some(&plan.nodes[0].ini), [], &[]).unwrap();
        assert_eq!(again.bootstrapper.len(), 2);
        assert!(write(dir.path(), &[]).is_ok(), "a folder can be used again");
    }

    #[test]
    fn a_wrong_setting_is_an_error_before_anything_starts() {
        let dir = tempfile::tempdir().unwrap();
        let error = write(dir.path(), &["shrads=1"]).unwrap_err();
        assert_eq!(
            error.message,
            "flag --set: unknown key `shrads`; did you mean `shards`?"
        );
    }
}
