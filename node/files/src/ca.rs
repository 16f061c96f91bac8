//! A small certificate authority (CA) for a ring: a root on P-256 and the identities below it.
//!
//! It writes the files that `hostkey`, `hostcert` and `ca_cert` name. Only their owner can read the
//! private keys, and no key is ever overwritten. `proto::identity` defines the contents of a
//! certificate; a ring may also use certificates of any other authority with the same contents.

mod revocation;
mod work;

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};
use std::{fs, io};

use pem::{EncodeConfig, LineEnding, Pem};
use proto::id::Id;
use proto::identity;
use proto::message::Role;
use proto::peer::NodeName;
use proto::tls::{self, Revoked};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PublicKeyData as _, SanType, SubjectPublicKeyInfo,
};
use thiserror::Error;
use x509_parser::prelude::{FromDer as _, X509Certificate};

use crate::whole_file::{self, PRIVATE, PUBLIC};
pub use revocation::{Keep, copy_trust, export, is_revoked, revoke};
pub use work::{WORK_DAYS, Work, work};

/// The authority's certificate, in its own folder and in that of every identity.
pub const CA_CERT_FILE: &str = "ca.pem";
/// The certificates of [`CA_CERT_FILE`] without its revocation lists, for applications.
pub const APP_CA_FILE: &str = "app-ca.pem";
/// The authority's private key.
const CA_KEY_FILE: &str = "ca-key.pem";
/// An identity's private key.
pub const KEY_FILE: &str = "key.pem";
/// An identity's certificate.
pub const CERT_FILE: &str = "cert.pem";

/// The node or client that a certificate is issued for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Subject {
    /// A node's name is the address that it advertises; a client's is any `host:port` that tells it
    /// apart.
    pub name: NodeName,
    pub role: Role,
    pub ring: String,
    pub expires: SystemTime,
}

#[must_use]
pub fn in_days(days: u32) -> SystemTime {
    SystemTime::now() + Duration::from_secs(u64::from(days) * 86_400)
}

#[derive(Debug, Error)]
pub enum CaError {
    /// A file to be written already exists.
    #[error("{} exists; it is not overwritten", .0.display())]
    Exists(PathBuf),
    #[error("{}: {error}", path.display())]
    File {
        /// The file or folder.
        path: PathBuf,
        error: io::Error,
    },
    /// The authority's own files are not as `ca init` wrote them.
    #[error("{}: {reason}", path.display())]
    Unusable { path: PathBuf, reason: String },
    #[error("cannot make a certificate: {0}")]
    Certificate(#[from] rcgen::Error),
}

/// Makes a new authority in `dir`: [`CA_CERT_FILE`], [`APP_CA_FILE`] and `CA_KEY_FILE`.
pub fn init(dir: &Path) -> Result<(), CaError> {
    refuse_existing(dir, &[CA_CERT_FILE, CA_KEY_FILE])?;
    create_folder(dir)?;
    let params = authority("Chordite ring CA", 1, in_days(CA_DAYS));
    let issuer = CertifiedIssuer::self_signed(params, KeyPair::generate()?)?;
    write_new(
        &dir.join(CA_KEY_FILE),
        &issuer.key().serialize_pem(),
        PRIVATE,
    )?;
    write_new(&dir.join(CA_CERT_FILE), &issuer.pem(), PUBLIC)?;
    export(dir)
}

/// Makes an intermediate authority in `out`: `CA_KEY_FILE`, its own [`CERT_FILE`], and the root's
/// [`CA_CERT_FILE`]. Its identities have both certificates, so nodes need to know only the root.
pub fn delegate(dir: &Path, out: &Path, expires: SystemTime) -> Result<(), CaError> {
    refuse_existing(out, &[CA_KEY_FILE, CERT_FILE])?;
    let root = Authority::open(dir)?;
    let cert = certificate(dir, &root.cert)?;
    if matches!(cert.basic_constraints(), Ok(Some(it)) if it.value.path_len_constraint == Some(0)) {
        return Err(unusable(
            dir,
            "this authority cannot delegate: use the root",
        ));
    }
    let key = KeyPair::generate()?;
    // Revocation lists tell issuers apart by their names.
    let id = hex::encode(&Id::digest(&[key.der_bytes()]).as_bytes()[..8]);
    let mut params = authority(&format!("Chordite intermediate CA {id}"), 0, expires);
    params.use_authority_key_identifier_extension = true;
    let chain = params.signed_by(&key, &root.issuer)?.pem() + &root.chain;
    create_folder(out)?;
    write_new(&out.join(CA_KEY_FILE), &key.serialize_pem(), PRIVATE)?;
    write_new(&out.join(CERT_FILE), &chain, PUBLIC)?;
    copy_trust(dir, out, Keep::Revocations)?;
    export(out)
}

fn authority(name: &str, levels_below: u8, expires: SystemTime) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(levels_below));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    set_validity(&mut params, expires);
    params
}

/// Issues an identity for `subject` from the authority in `dir` and writes [`KEY_FILE`],
/// [`CERT_FILE`] and [`CA_CERT_FILE`] into `out`. Clients may also reach a node under the names or
/// addresses in `hosts`.
pub fn issue(dir: &Path, subject: &Subject, hosts: &[String], out: &Path) -> Result<(), CaError> {
    refuse_existing(out, &[KEY_FILE, CERT_FILE])?;
    let Authority { issuer, chain, .. } = Authority::open(dir)?;
    let key = KeyPair::generate()?;
    let cert = leaf(subject, hosts)?.signed_by(&key, &issuer)?;
    create_folder(out)?;
    write_new(&out.join(KEY_FILE), &key.serialize_pem(), PRIVATE)?;
    write_new(&out.join(CERT_FILE), &(cert.pem() + &chain), PUBLIC)?;
    copy_trust(dir, out, Keep::Revocations)
}

/// Issues a new certificate for the identity in `out`, with the same key, and replaces the old one.
/// It adds the `further` names or addresses. A running node notices the new file and uses it.
pub fn renew(
    dir: &Path,
    out: &Path,
    further: &[String],
    expires: SystemTime,
) -> Result<Subject, CaError> {
    let (cert_file, key_file) = (out.join(CERT_FILE), out.join(KEY_FILE));
    let old = first_certificate(&cert_file)?;
    let own = identity::read(&old).map_err(|error| unusable(&cert_file, error))?;
    let mut hosts = identity::inspect(&old)
        .map_err(|error| unusable(&cert_file, error))?
        .hosts;
    hosts.retain(|host| !further.contains(host));
    hosts.extend_from_slice(further);
    let key =
        tls::public_key(read(&key_file)?.as_bytes()).map_err(|error| unusable(&key_file, error))?;
    let subject = Subject {
        name: own.name,
        role: own.role,
        ring: own.ring,
        expires,
    };
    let authority = Authority::open(dir)?;
    let cert = leaf(&subject, &hosts)?
        .signed_by(&SubjectPublicKeyInfo::from_der(&key)?, &authority.issuer)?;
    if authority.revoked.contains(cert.der()) || authority.revoked.contains(&old) {
        return Err(unusable(&cert_file, "it is revoked: issue a new identity"));
    }
    copy_trust(dir, out, Keep::AuthoritiesAndRevocations)?;
    replace(&cert_file, &(cert.pem() + &authority.chain))?;
    Ok(subject)
}

fn leaf(subject: &Subject, hosts: &[String]) -> Result<CertificateParams, CaError> {
    let mut all = vec![subject.name.host().to_owned()];
    all.extend(
        hosts
            .iter()
            .filter(|host| *host != subject.name.host())
            .cloned(),
    );
    let mut params = CertificateParams::new(all)?;
    params
        .distinguished_name
        .push(DnType::CommonName, subject.name.as_str());
    // Java drops all names of a certificate if the path of its URI has brackets.
    let uri = identity::uri(&subject.ring, &subject.name, subject.role);
    let uri = uri.replace('[', "%5B").replace(']', "%5D");
    params.subject_alt_names.push(SanType::URI(uri.try_into()?));
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = match subject.role {
        Role::Node => {
            vec![
                ExtendedKeyUsagePurpose::ServerAuth,
                ExtendedKeyUsagePurpose::ClientAuth,
            ]
        }
        Role::Client => vec![ExtendedKeyUsagePurpose::ClientAuth],
    };
    params.use_authority_key_identifier_extension = true;
    set_validity(&mut params, subject.expires);
    Ok(params)
}

struct Authority {
    /// Its `ca.pem`, which may have other authorities as well.
    text: String,
    /// Its own certificate (DER).
    cert: Vec<u8>,
    /// The certificates that lead to the root (PEM); empty for the root itself.
    chain: String,
    revoked: Revoked,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    fn open(dir: &Path) -> Result<Self, CaError> {
        let (cert_file, key_file) = (dir.join(CA_CERT_FILE), dir.join(CA_KEY_FILE));
        let (text, key) = (read(&cert_file)?, signing_key(&key_file)?);

        let has_key = |der: &Vec<u8>| {
            certificate(&cert_file, der)
                .is_ok_and(|it| *it.public_key().subject_public_key.data == *key.der_bytes())
        };
        let cert = sections(&cert_file, &text)?
            .into_iter()
            .map(Pem::into_contents)
            .find(has_key);
        let own_file = dir.join(CERT_FILE);
        let (cert, chain) = match cert {
            None if own_file.exists() => (
                Some(first_certificate(&own_file)?).filter(has_key),
                read(&own_file)?,
            ),
            cert => (cert, String::new()),
        };
        let cert = cert
            .ok_or_else(|| unusable(&cert_file, format!("not a certificate for {CA_KEY_FILE}")))?;
        let revoked = revocation::revoked(&cert_file, &text)?.unwrap_or_default();
        if !chain.is_empty()
            && (revoked.contains(&cert) || !certificate(&own_file, &cert)?.validity().is_valid())
        {
            return Err(unusable(
                &own_file,
                "this authority is revoked or has expired: delegate a new one",
            ));
        }
        Ok(Self {
            issuer: Issuer::from_ca_cert_der(&cert[..].into(), key)?,
            revoked,
            text,
            cert,
            chain,
        })
    }
}

fn signing_key(file: &Path) -> Result<KeyPair, CaError> {
    let key = read(file)?;
    KeyPair::from_pem(&key).map_err(|_| match tls::public_key(key.as_bytes()) {
        Ok(_) => unusable(
            file,
            "not in the form PKCS#8: `openssl pkey -in OLD -out NEW` converts it",
        ),
        Err(error) => unusable(file, format!("not a private key that can sign ({error})")),
    })
}

fn sections(path: &Path, text: &str) -> Result<Vec<Pem>, CaError> {
    pem::parse_many(text).map_err(|error| unusable(path, format!("not readable PEM ({error})")))
}

fn show(sections: &[Pem]) -> String {
    let config = EncodeConfig::new().set_line_ending(LineEnding::LF);
    sections
        .iter()
        .map(|section| pem::encode_config(section, config))
        .collect()
}

fn first_certificate(path: &Path) -> Result<Vec<u8>, CaError> {
    let first = sections(path, &read(path)?)?
        .into_iter()
        .find(|it| it.tag() == "CERTIFICATE");
    first
        .map(Pem::into_contents)
        .ok_or_else(|| unusable(path, "there is no certificate in the PEM text"))
}

fn certificate<'a>(path: &Path, der: &'a [u8]) -> Result<X509Certificate<'a>, CaError> {
    let parsed = X509Certificate::from_der(der).map(|(_, cert)| cert);
    parsed.map_err(|_| unusable(path, "not a certificate"))
}

fn failed(path: &Path) -> impl FnOnce(io::Error) -> CaError {
    |error| CaError::File {
        path: path.into(),
        error,
    }
}

fn unusable(path: &Path, reason: impl std::fmt::Display) -> CaError {
    CaError::Unusable {
        path: path.into(),
        reason: reason.to_string(),
    }
}

/// Certificates are valid from one hour ago, because the clocks of a ring may differ.
fn set_validity(params: &mut CertificateParams, expires: SystemTime) {
    params.not_before = (SystemTime::now() - CLOCK_TOLERANCE).into();
    params.not_after = expires.into();
}

fn refuse_existing(dir: &Path, names: &[&str]) -> Result<(), CaError> {
    let existing = names
        .iter()
        .map(|name| dir.join(name))
        .find(|path| path.exists());
    existing.map_or(Ok(()), |path| Err(CaError::Exists(path)))
}

fn create_folder(dir: &Path) -> Result<(), CaError> {
    fs::create_dir_all(dir).map_err(failed(dir))
}

fn read(path: &Path) -> Result<String, CaError> {
    input::text(path).map_err(failed(path))
}

fn write_new(path: &Path, text: &str, mode: u32) -> Result<(), CaError> {
    whole_file::create(path, text.as_bytes(), mode).map_err(|error| match error.kind() {
        io::ErrorKind::AlreadyExists => CaError::Exists(path.into()),
        _ => failed(path)(error),
    })
}

fn replace(path: &Path, text: &str) -> Result<(), CaError> {
    whole_file::replace(path, text.as_bytes(), PUBLIC).map_err(failed(path))
}

/// Ten years: a ring's CA is replaced on purpose, not because it expires unnoticed.
const CA_DAYS: u32 = 3_650;
const CLOCK_TOLERANCE: Duration = Duration::from_secs(3_600);

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt as _;
    use x509_parser::extensions::GeneralName;
    use x509_parser::pem::parse_x509_pem;

    fn subject(name: &str, role: Role) -> Subject {
        let name = NodeName::parse(name).unwrap();
        Subject {
            name,
            role,
            ring: "test".into(),
            expires: in_days(30),
        }
    }

    #[test]
    fn an_identity_says_host_ring_name_and_role() {
        let folder = tempfile::tempdir().unwrap();
        let (dir, out) = (folder.path().join("ca"), folder.path().join("node"));
        init(&dir).unwrap();
        issue(&dir, &subject("[::1]:7501", Role::Client), &[], &out).unwrap();
        let mode = |path: PathBuf| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!(
            (mode(dir.join(CA_KEY_FILE)), mode(out.join(KEY_FILE))),
            (0o600, 0o600)
        );
        assert_eq!(
            read(&dir.join(CA_CERT_FILE)).unwrap(),
            read(&out.join(CA_CERT_FILE)).unwrap()
        );

        let cert = fs::read(out.join(CERT_FILE)).unwrap();
        let (_, pem) = parse_x509_pem(&cert).unwrap();
        let cert = pem.parse_x509().unwrap();
        let names = &cert
            .subject_alternative_name()
            .unwrap()
            .unwrap()
            .value
            .general_names;
        assert!(names.contains(&GeneralName::URI(
            "chordite://test/%5B::1%5D:7501?role=client"
        )));
        assert!(
            names
                .iter()
                .any(|name| matches!(name, GeneralName::IPAddress(ip) if ip.len() == 16))
        );
        let usage = cert.extended_key_usage().unwrap().unwrap().value;
        assert!(usage.client_auth && !usage.server_auth);

        let ca = fs::read(dir.join(CA_CERT_FILE)).unwrap();
        let (_, pem) = parse_x509_pem(&ca).unwrap();
        let ca = pem.parse_x509().unwrap();
        assert!(ca.is_ca() && cert.issuer() == ca.subject());
    }

    #[test]
    fn nothing_is_overwritten() {
        let folder = tempfile::tempdir().unwrap();
        let dir = folder.path();
        init(dir).unwrap();
        assert!(matches!(init(dir), Err(CaError::Exists(path)) if path.ends_with("ca.pem")));
        let node = subject("node.example.org:1", Role::Node);
        issue(dir, &node, &[], &dir.join("a")).unwrap();
        assert!(matches!(
            issue(dir, &node, &[], &dir.join("a")),
            Err(CaError::Exists(_))
        ));
    }

    #[test]
    fn a_renewed_certificate_is_for_the_same_key_and_name() {
        let folder = tempfile::tempdir().unwrap();
        let (dir, out) = (folder.path(), folder.path().join("node"));
        init(dir).unwrap();
        let node = subject("node.example.org:1", Role::Node);
        issue(dir, &node, &[], &out).unwrap();
        let files = [KEY_FILE, CERT_FILE].map(|file| out.join(file));
        let before = files.clone().map(|file| read(&file).unwrap());
        let renewed = renew(dir, &out, &[], in_days(90)).unwrap();
        assert_eq!((&renewed.name, renewed.role), (&node.name, Role::Node));
        let after = files.map(|file| read(&file).unwrap());
        assert!(after[0] == before[0] && after[1] != before[1]);
        let error = renew(dir, &dir.join("nobody"), &[], in_days(90)).unwrap_err();
        assert!(error.to_string().contains("cert.pem"), "{error}");
    }

    #[test]
    fn a_broken_authority_is_named() {
        let folder = tempfile::tempdir().unwrap();
        let node = subject("a:1", Role::Node);
        let error = issue(folder.path(), &node, &[], &folder.path().join("x")).unwrap_err();
        assert!(error.to_string().contains("ca.pem"), "{error}");
        init(folder.path()).unwrap();
        fs::write(folder.path().join(CA_KEY_FILE), "junk").unwrap();
        let error = issue(folder.path(), &node, &[], &folder.path().join("x")).unwrap_err();
        assert!(
            error.to_string().contains("ca-key.pem: not a private key"),
            "{error}"
        );
    }
}
