//! Reads and checks the files of an identity: private key, certificate and the ring's CAs.
//!
//! The checks themselves are in `proto::identity` and `proto::tls`. This file adds to their errors
//! which file is wrong and which line of the configuration names it. All files are checked before
//! the node opens anything else, so that it never starts halfway.

mod expiry;

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use proto::identity::{self, IdentityError};
use proto::link::LinkConfig;
use proto::message::{Hello, Role};
use proto::server_tls::ServerTls;
use proto::tls::{LinkPems, Revoked};
use thiserror::Error;

use crate::ca;
use crate::config::Config;
use crate::config::error::way_to;

pub use expiry::{Expiry, NOTICE};

/// A key or certificate that the operator has to replace.
#[derive(Debug, Error)]
pub enum TrustError {
    #[error("{at}: {key} = {}: cannot read the file: {error}{}", path.display(), remedy(key, error))]
    Unreadable {
        /// File and line of the setting, a variable or a flag.
        at: String,
        key: &'static str,
        path: PathBuf,
        error: io::Error,
    },
    /// The file can be read, but its contents are wrong.
    #[error("{at}: {key} = {}: {error}", path.display())]
    Wrong {
        /// File and line of the setting, a variable or a flag.
        at: String,
        key: &'static str,
        path: PathBuf,
        error: Box<IdentityError>,
    },
}

fn remedy(key: &str, error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::NotFound => way_to(key),
        _ => "",
    }
}

/// The paths of an identity's files, and the setting or flag that names each.
#[derive(Clone, Debug)]
pub struct IdentityFiles {
    hostkey: Named,
    hostcert: Named,
    ca_cert: Vec<Named>,
}

#[derive(Clone, Debug)]
struct Named {
    at: String,
    key: &'static str,
    path: PathBuf,
}

/// The identity of a node, read and checked.
#[derive(Clone, Debug)]
pub struct Identity {
    pub links: Arc<LinkConfig>,
    /// Without valid certificates for the links, the node is not ready.
    pub expiry: Expiry,
    /// If it is set, clients of Redis and HTTP have to use TLS.
    pub clients: Option<ClientIdentity>,
    /// The state of the files just before they were read.
    pub stamps: Stamps,
}

/// The certificate that a node shows to clients of Redis and HTTP, read and checked.
#[derive(Clone, Debug)]
pub struct ClientIdentity {
    pub tls: ServerTls,
    pub expiry: Expiry,
}

/// Inode, size and modification time of each file, `None` for a missing one. They change when a
/// file is replaced or written.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Stamps(Vec<Option<[i64; 4]>>);

impl Identity {
    /// The identity that a configuration names.
    pub fn of_node(config: &Config) -> Result<Self, TrustError> {
        // This comes first, because it notes the state of all files before any of them is read.
        let links = Self::for_links(config)?;
        let clients = ClientIdentity::of(config)?;
        Ok(Self { clients, ..links })
    }

    /// Reads the files again. If only the certificate for clients is wrong, the present one stays,
    /// and the result has the error.
    pub fn renewed(&self, config: &Config) -> Result<(Self, Option<TrustError>), TrustError> {
        let links = Self::for_links(config)?;
        let (clients, error) = match ClientIdentity::of(config) {
            Ok(clients) => (clients, None),
            Err(error) => (self.clients.clone(), Some(error)),
        };
        Ok((Self { clients, ..links }, error))
    }

    fn for_links(config: &Config) -> Result<Self, TrustError> {
        let hello = Hello {
            role: Role::Node,
            name: config.advertise.clone(),
            params: config.ring_params(),
            copies: config.copy_rules(),
            features: config.features(),
        };
        let stamps = Stamps::of(config);
        let files = IdentityFiles::of_node(config);
        let links = files.node_links(hello)?;
        if links.difficulty() != config.work() {
            let show = |work: Option<u8>| {
                work.map_or("authority".into(), |it| {
                    format!("work with difficulty {it}")
                })
            };
            return Err(files.fault(IdentityError::NotAsConfigured {
                what: "admission =",
                certified: show(links.difficulty()),
                configured: show(config.work()),
            }));
        }
        let first = links.expiry().map_err(|error| files.fault(error))?;
        Ok(Self {
            links,
            expiry: Expiry::of(&files, first),
            clients: None,
            stamps,
        })
    }
}

impl ClientIdentity {
    fn of(config: &Config) -> Result<Option<Self>, TrustError> {
        let Some(files) = IdentityFiles::for_clients(config) else {
            return Ok(None);
        };
        let tls = ServerTls::new(&files.read()?).map_err(|error| files.fault(error))?;
        let expiry = Expiry::of(&files, tls.expiry());
        Ok(Some(Self { tls, expiry }))
    }
}

impl Stamps {
    /// The state of all files of a node's identity.
    #[must_use]
    pub fn of(config: &Config) -> Self {
        let files = [
            Some(IdentityFiles::of_node(config)),
            IdentityFiles::for_clients(config),
        ];
        Self(
            files
                .iter()
                .flatten()
                .flat_map(IdentityFiles::stamps)
                .collect(),
        )
    }
}

impl IdentityFiles {
    fn of_node(config: &Config) -> Self {
        let ca_cert = config.ca_cert.iter();
        Self {
            hostkey: Named::of(config, "hostkey", &config.hostkey),
            hostcert: Named::of(config, "hostcert", &config.hostcert),
            ca_cert: ca_cert
                .map(|path| Named::of(config, "ca_cert", path))
                .collect(),
        }
    }

    /// The files that a configuration names for clients of Redis and HTTP.
    fn for_clients(config: &Config) -> Option<Self> {
        let (key, cert) = (config.client_key.as_ref()?, config.client_cert.as_ref()?);
        let ca_cert = config.client_ca.iter();
        Some(Self {
            hostkey: Named::of(config, "client_key", key),
            hostcert: Named::of(config, "client_cert", cert),
            ca_cert: ca_cert
                .map(|path| Named::of(config, "client_ca", path))
                .collect(),
        })
    }

    /// The files that `chordite ca issue` wrote into `dir`, which the flag `flag` names.
    #[must_use]
    pub fn in_folder(flag: &str, dir: &Path) -> Self {
        let named = |key, file| Named {
            at: flag.to_owned(),
            key,
            path: dir.join(file),
        };
        Self {
            hostkey: named("key", ca::KEY_FILE),
            hostcert: named("certificate", ca::CERT_FILE),
            ca_cert: vec![named("CA", ca::CA_CERT_FILE)],
        }
    }

    fn stamps(&self) -> Vec<Option<[i64; 4]>> {
        let files = [&self.hostkey, &self.hostcert].into_iter();
        let stamp = |file: &Named| {
            let file = fs::metadata(&file.path).ok()?;
            let (inode, size) = (file.ino().cast_signed(), file.size().cast_signed());
            Some([inode, size, file.mtime(), file.mtime_nsec()])
        };
        files.chain(&self.ca_cert).map(stamp).collect()
    }

    /// Reads all files. The certificates of each CA file are checked separately, so that an error
    /// names the right file.
    fn read(&self) -> Result<LinkPems, TrustError> {
        let ca_certs: Result<Vec<_>, _> = self.ca_cert.iter().map(Named::read).collect();
        let pems = LinkPems {
            key: self.hostkey.read()?,
            cert_chain: self.hostcert.read()?,
            ca_certs: ca_certs?,
        };
        for (file, pem) in self.ca_cert.iter().zip(&pems.ca_certs) {
            match (identity::inspect_pem(pem), Revoked::read(pem)) {
                (Ok(_), Ok(_)) | (Err(IdentityError::Missing { .. }), Ok(Some(_))) => {}
                (Err(error), _) | (_, Err(error)) => return Err(file.wrong(error)),
            }
        }
        Ok(pems)
    }

    /// The configuration of a client's links.
    pub fn client_links(&self) -> Result<Arc<LinkConfig>, TrustError> {
        self.checked(LinkConfig::for_client(&self.read()?))
    }

    fn node_links(&self, hello: Hello) -> Result<Arc<LinkConfig>, TrustError> {
        self.checked(LinkConfig::new(&self.read()?, hello))
    }

    /// Also checks that other nodes would accept the certificate.
    fn checked(
        &self,
        built: Result<Arc<LinkConfig>, IdentityError>,
    ) -> Result<Arc<LinkConfig>, TrustError> {
        let checked = built.and_then(|links| links.check_own().map(|()| links));
        checked.map_err(|error| self.fault(error))
    }

    /// Adds to an error the file that it is about.
    fn fault(&self, error: IdentityError) -> TrustError {
        let file = match &error {
            IdentityError::KeyMismatch => &self.hostkey,
            IdentityError::Pem { what, .. }
            | IdentityError::Missing { what }
            | IdentityError::Unusable { what, .. } => self.named(what),
            _ => &self.hostcert,
        };
        file.wrong(error)
    }

    /// The file that `proto` calls `what`. An error about the CAs is reported for the first CA
    /// file.
    fn named(&self, what: &str) -> &Named {
        match what {
            PRIVATE_KEY => &self.hostkey,
            CERTIFICATE => &self.hostcert,
            _ => self.ca_cert.first().unwrap_or(&self.hostcert),
        }
    }
}

impl Named {
    fn of(config: &Config, key: &'static str, path: &Path) -> Self {
        Self {
            at: config.place_of(key).to_owned(),
            key,
            path: path.to_owned(),
        }
    }

    fn read(&self) -> Result<Vec<u8>, TrustError> {
        let pem = input::text(&self.path).map(String::into_bytes);
        pem.map_err(|error| TrustError::Unreadable {
            at: self.at.clone(),
            key: self.key,
            path: self.path.clone(),
            error,
        })
    }

    fn wrong(&self, error: IdentityError) -> TrustError {
        TrustError::Wrong {
            at: self.at.clone(),
            key: self.key,
            path: self.path.clone(),
            error: Box::new(error),
        }
    }
}

/// The names that `proto` gives to the files.
const PRIVATE_KEY: &str = "private key";
const CERTIFICATE: &str = "certificate";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ca::Subject;
    use proto::peer::NodeName;
    use std::time::{Duration, SystemTime};

    struct Setup {
        _folder: tempfile::TempDir,
        dir: PathBuf,
    }

    /// A folder with two authorities, and an identity for the same node from each: `node` and
    /// `other`.
    fn setup() -> Setup {
        let folder = tempfile::tempdir().unwrap();
        let dir = folder.path().to_path_buf();
        for (ca, out) in [("ca", "node"), ("ca-2", "other")] {
            ca::init(&dir.join(ca)).unwrap();
            issue(&dir, ca, out, "127.0.0.1:7501", Role::Node, "chordite");
        }
        Setup {
            _folder: folder,
            dir,
        }
    }

    fn issue(dir: &Path, ca: &str, out: &str, name: &str, role: Role, ring: &str) {
        let name = NodeName::parse(name).unwrap();
        let subject = Subject {
            name,
            role,
            ring: ring.into(),
            expires: ca::in_days(1),
        };
        ca::issue(&dir.join(ca), &subject, &[], &dir.join(out)).unwrap();
    }

    /// Loads a configuration in which line 1 names the key, 3 the certificate and 4 the CA.
    fn check(dir: &Path, key: &str, cert: &str, ca: &str) -> Result<Arc<LinkConfig>, String> {
        let ini = dir.join("node.ini");
        let text = format!("hostkey = {key}\n[dht]\nhostcert = {cert}\nca_cert = {ca}\n");
        fs::write(&ini, text).unwrap();
        let config = Config::load(Some(&ini), [], &[]).unwrap();
        let folder = format!("{}/", dir.display());
        let identity = Identity::of_node(&config);
        let links = identity.map(|identity| identity.links);
        links.map_err(|error| error.to_string().replace(&folder, ""))
    }

    #[test]
    fn an_issued_identity_is_accepted() {
        let setup = setup();
        let links = check(
            &setup.dir,
            "node/key.pem",
            "node/cert.pem",
            "node/ca.pem, other/ca.pem",
        );
        assert_eq!(links.unwrap().hello().name.as_str(), "127.0.0.1:7501");
    }

    /// Key, certificate and CA files, and the error that they cause.
    const WRONG: &[([&str; 3], &str)] = &[
        (
            ["no.pem", CERT, CA],
            "1: hostkey = no.pem: cannot read the file: No such file or directory (os error 2)",
        ),
        (
            [KEY, "no.pem", CA],
            "3: hostcert = no.pem: cannot read the file: No such file or directory (os error 2)",
        ),
        (
            [KEY, CERT, "no.pem"],
            "4: ca_cert = no.pem: cannot read the file: No such file or directory (os error 2)",
        ),
        (
            ["junk.pem", CERT, CA],
            "1: hostkey = junk.pem: there is no private key in the PEM text",
        ),
        (
            [KEY, "junk.pem", CA],
            "3: hostcert = junk.pem: there is no certificate in the PEM text",
        ),
        (
            [KEY, CERT, "node/ca.pem, junk.pem"],
            "4: ca_cert = junk.pem: there is no certificate in the PEM text",
        ),
        (
            ["other/key.pem", CERT, CA],
            "1: hostkey = other/key.pem: the private key does not belong to the certificate",
        ),
        (
            ["elsewhere/key.pem", "elsewhere/cert.pem", CA],
            "3: hostcert = elsewhere/cert.pem: the certificate is for node 127.0.0.1:7502, but \
             127.0.0.1:7501 is configured",
        ),
        (
            ["client/key.pem", "client/cert.pem", CA],
            "3: hostcert = client/cert.pem: the certificate is for role client, but node is \
             configured",
        ),
        (
            ["ring/key.pem", "ring/cert.pem", CA],
            "3: hostcert = ring/cert.pem: the certificate is for ring other, but chordite is \
             configured",
        ),
        (
            [KEY, CERT, "other/ca.pem"],
            "3: hostcert = node/cert.pem: the certificate would be refused by other nodes: it is \
             not signed by a CA of this ring",
        ),
    ];

    const KEY: &str = "node/key.pem";
    const CERT: &str = "node/cert.pem";
    const CA: &str = "node/ca.pem";

    #[test]
    fn every_wrong_file_is_one_line_with_its_place() {
        let setup = setup();
        let dir = &setup.dir;
        fs::write(dir.join("junk.pem"), "junk").unwrap();
        issue(
            dir,
            "ca",
            "elsewhere",
            "127.0.0.1:7502",
            Role::Node,
            "chordite",
        );
        issue(
            dir,
            "ca",
            "client",
            "127.0.0.1:7501",
            Role::Client,
            "chordite",
        );
        issue(dir, "ca", "ring", "127.0.0.1:7501", Role::Node, "other");
        for ([key, cert, ca], want) in WRONG {
            let found = check(dir, key, cert, ca).expect_err(want);
            let way = if want.contains("No such file") {
                way_to("hostkey")
            } else {
                ""
            };
            assert_eq!(found, format!("node.ini:{want}{way}"));
        }
    }

    #[test]
    fn an_expired_certificate_is_refused() {
        let setup = setup();
        let dir = &setup.dir;
        let subject = Subject {
            name: NodeName::parse("127.0.0.1:7501").unwrap(),
            role: Role::Node,
            ring: "chordite".into(),
            expires: SystemTime::now() - Duration::from_secs(90),
        };
        ca::issue(&dir.join("ca"), &subject, &[], &dir.join("old")).unwrap();
        let error = check(dir, "old/key.pem", "old/cert.pem", "node/ca.pem").unwrap_err();
        assert!(
            error.starts_with("node.ini:3: hostcert = old/cert.pem: "),
            "{error}"
        );
        assert!(error.contains("it has expired"), "{error}");
    }
}
