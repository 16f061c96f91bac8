//! Test certificates, made with rcgen and not with `chordite ca`, so that a test can make any
//! single field wrong.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use proto::peer::NodeName;
use proto::tls::LinkPems;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyPair, KeyUsagePurpose, SanType, date_time_ymd,
};
use rustls::{ClientConfig, ServerConfig};

pub struct Authority {
    issuer: CertifiedIssuer<'static, KeyPair>,
}

/// A private key, its certificate and the authority's certificate, as PEM.
#[derive(Clone, Debug)]
pub struct Pems {
    pub key: String,
    pub cert: String,
    pub ca: String,
}

/// The contents of a certificate. Tests of wrong certificates change one field.
#[derive(Clone, Debug)]
pub struct Subject {
    /// The ring in the URI.
    pub ring: String,
    /// The `host:port` in the URI.
    pub name: String,
    /// The host in the subject alternative name.
    pub host: String,
    /// The certificate is for a client, not for a node.
    pub client: bool,
    pub expires: SystemTime,
    /// The certificate contains the URI.
    pub with_uri: bool,
}

impl Subject {
    #[must_use]
    pub fn node(ring: &str, name: &NodeName) -> Self {
        Self {
            ring: ring.to_owned(),
            name: name.to_string(),
            host: name.host().to_owned(),
            client: false,
            expires: SystemTime::now() + TEN_YEARS,
            with_uri: true,
        }
    }

    #[must_use]
    pub fn client(ring: &str, name: &NodeName) -> Self {
        Self {
            client: true,
            ..Self::node(ring, name)
        }
    }
}

impl Authority {
    pub fn create(name: &str) -> Self {
        Self::create_until(name, SystemTime::now() + TEN_YEARS)
    }

    pub fn create_until(name: &str, expires: SystemTime) -> Self {
        let mut params = CertificateParams::default();
        params.not_after = expires.into();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = KeyPair::generate().expect("a key pair");
        let issuer = CertifiedIssuer::self_signed(params, key).expect("a certificate");
        Self { issuer }
    }

    /// Reads the authority that `chordite dev` or `chordite ca init` wrote to `dir`: its
    /// certificate and its private key, as PEM.
    pub fn read(dir: &Path) -> (String, String) {
        let read = |name: &str| fs::read_to_string(dir.join(name)).expect("a PEM file");
        (read("ca.pem"), read("ca-key.pem"))
    }

    #[must_use]
    pub fn pem(&self) -> String {
        self.issuer.pem()
    }

    /// Makes a key and a certificate for `subject`.
    pub fn issue(&self, subject: &Subject) -> Pems {
        let key = KeyPair::generate().expect("a key pair");
        let cert = leaf(subject)
            .signed_by(&key, &self.issuer)
            .expect("a certificate");
        Pems {
            key: key.serialize_pem(),
            cert: cert.pem(),
            ca: self.pem(),
        }
    }
}

/// Makes a key and a certificate for `subject`, signed by the authority whose files are in `dir`.
pub fn issue_from(dir: &Path, subject: &Subject) -> Pems {
    let (ca, ca_key) = Authority::read(dir);
    let ca_key = KeyPair::from_pem(&ca_key).expect("the authority's key");
    let issuer = rcgen::Issuer::from_ca_cert_pem(&ca, ca_key).expect("the authority");
    let key = KeyPair::generate().expect("a key pair");
    let cert = leaf(subject)
        .signed_by(&key, &issuer)
        .expect("a certificate");
    Pems {
        key: key.serialize_pem(),
        cert: cert.pem(),
        ca,
    }
}

impl Pems {
    /// Reads `key.pem`, `cert.pem` and `ca.pem` from `dir`.
    #[must_use]
    pub fn read(dir: &Path) -> Self {
        Self::try_read(dir).expect("the PEM files")
    }

    /// The same for a folder that a user has named. The error names the file.
    pub fn try_read(dir: &Path) -> io::Result<Self> {
        let read = |name: &str| {
            let path = dir.join(name);
            let told = |error| io::Error::other(format!("{}: {error}", path.display()));
            fs::read_to_string(&path).map_err(told)
        };
        Ok(Self {
            key: read("key.pem")?,
            cert: read("cert.pem")?,
            ca: read("ca.pem")?,
        })
    }

    /// The identity of a node on this host, with an authority of its own.
    #[must_use]
    pub fn of_lone_node() -> Self {
        let name = NodeName::parse("127.0.0.1:1").expect("a valid name");
        Authority::create("lone").issue(&Subject::node("lone", &name))
    }

    /// The TLS of both sides of a link.
    pub fn tls(&self) -> io::Result<(Arc<ClientConfig>, Arc<ServerConfig>)> {
        proto::tls::configs(&self.for_link()).map_err(io::Error::other)
    }

    /// The TLS of a server whose clients need no certificate. It chooses the cipher of links.
    pub fn tls_for_any_client(&self) -> io::Result<Arc<ServerConfig>> {
        let mut pems = self.for_link();
        pems.ca_certs.clear();
        let tls = proto::server_tls::ServerTls::new(&pems).map_err(io::Error::other)?;
        let mut config = Arc::unwrap_or_clone(tls.config());
        config.ignore_client_order = true;
        Ok(Arc::new(config))
    }

    #[must_use]
    pub fn for_link(&self) -> LinkPems {
        LinkPems {
            key: self.key.clone().into_bytes(),
            cert_chain: self.cert.clone().into_bytes(),
            ca_certs: vec![self.ca.clone().into_bytes()],
        }
    }

    /// Writes `key.pem`, `cert.pem` and `ca.pem` to `dir` and returns `dir`.
    pub fn write(&self, dir: &Path) -> PathBuf {
        fs::create_dir_all(dir).expect("a folder");
        for (name, pem) in [
            ("key.pem", &self.key),
            ("cert.pem", &self.cert),
            ("ca.pem", &self.ca),
        ] {
            fs::write(dir.join(name), pem).expect("a file");
        }
        dir.to_path_buf()
    }
}

fn leaf(subject: &Subject) -> CertificateParams {
    let mut params =
        CertificateParams::new(vec![subject.host.clone()]).expect("a host name or address");
    params
        .distinguished_name
        .push(DnType::CommonName, subject.name.as_str());
    if subject.with_uri {
        let role = if subject.client { "?role=client" } else { "" };
        let uri = format!("chordite://{}/{}{role}", subject.ring, subject.name);
        params
            .subject_alt_names
            .push(SanType::URI(uri.try_into().expect("ASCII")));
    }
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    if !subject.client {
        params
            .extended_key_usages
            .push(ExtendedKeyUsagePurpose::ServerAuth);
    }
    params.not_before = date_time_ymd(2020, 1, 1);
    params.not_after = subject.expires.into();
    params
}

const TEN_YEARS: Duration = Duration::from_secs(3_650 * 86_400);
