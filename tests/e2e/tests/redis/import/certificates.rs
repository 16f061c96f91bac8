//! Unusual certificates of a source and of its client. Each refusal must name a remedy that works.

use std::io::Read as _;
use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::sync::Arc;
use std::thread;

use harness::builder::RingBuilder;
use harness::deadline::secs;
use harness::process::{Finished, Process};
use harness::{ports, skip, valkey, workdir};
use rustls::crypto::ring::{default_provider, sign};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use rustls::{ServerConfig, ServerConnection, StreamOwned};

use super::import;
use crate::expect::expect;
use crate::redis::{connect, run};

/// `issue NAME KEY EXTENSIONS [FLAGS…]` writes `NAME.pem` and `NAME.key`. Before OpenSSL 3.2, a
/// certificate without extensions has version 1; later releases need a flag for that.
const CERTIFICATES: &str = r#"
    ec='ec -pkeyopt ec_paramgen_curve:P-256' named=subjectAltName=IP:127.0.0.1
    for name in ca stranger; do
      openssl req -x509 -newkey $ec -nodes -subj /CN=$name -keyout $name.key -out $name.pem
    done
    issue() {
      name=$1 key=$2; printf '%b\n' "$3" > extensions; shift 3
      openssl req -newkey $key -nodes -subj /CN=$name -keyout $name.key |
        openssl x509 -req -CA ca.pem -CAkey ca.key -extfile extensions -out $name.pem "$@"
    }
    old() {
      flags="-config /dev/null -CA ca.pem -CAkey ca.key -newkey $2 -nodes -subj /CN=$1 -keyout $1.key -out $1.pem"
      openssl req -x509v1 $flags || openssl req -x509 $flags
    }
    old old rsa:2048
    old old-ec "$ec"
    issue good "$ec" $named
    issue nameless "$ec" keyUsage=digitalSignature
    issue elsewhere "$ec" subjectAltName=DNS:elsewhere.example
    issue client "$ec" "$named\nextendedKeyUsage=clientAuth"
    issue server "$ec" "$named\nextendedKeyUsage=serverAuth"
    issue critical "$ec" "$named\n1.2.3.4=critical,DER:0500"
    issue sha1 "$ec" $named -sha1
    issue p384 'ec -pkeyopt ec_paramgen_curve:P-384' $named
    issue p521 'ec -pkeyopt ec_paramgen_curve:P-521' $named
    issue ed25519 ed25519 $named
    issue expired "$ec" $named -not_before 20200101000000Z -not_after 20200102000000Z ||
      issue expired "$ec" $named -days -1
"#;

/// A folder with the files of `CERTIFICATES`.
struct Folder(PathBuf);

impl Folder {
    fn create() -> Option<Self> {
        skip::find("openssl")?;
        let dir = workdir::create("import-certificates");
        let shell = Process::start_with("sh".as_ref(), &["-ec", CERTIFICATES], |it| {
            it.current_dir(&dir);
        });
        let made = shell.wait(secs(120));
        assert_eq!(made.code, Some(0), "{made:?}");
        Some(Self(dir))
    }

    fn file(&self, name: &str, ending: &str) -> String {
        format!("{}/{name}.{ending}", self.0.display())
    }

    /// Starts Valkey with one key and this certificate, and returns its port for TLS.
    fn serve(&self, name: &str, protocol: &str, clients: &str) -> Option<(Process, u16)> {
        let port = ports::reserve(1);
        let (server, plain) = valkey::start_with(&format!(
            "tls-port {port}\ntls-protocols {protocol}\ntls-auth-clients {clients}\n\
             tls-cert-file {}\ntls-key-file {}\ntls-ca-cert-file {}",
            self.file(name, "pem"),
            self.file(name, "key"),
            self.file("ca", "pem"),
        ))?;
        run(&mut connect(plain), "SET fruit apple");
        Some((server, port))
    }

    /// Imports with the `trusted` certificate, and with a client's certificate and key.
    fn import(
        &self,
        (port, admin): (u16, SocketAddr),
        trusted: &str,
        own: Option<[&str; 2]>,
    ) -> Finished {
        let mut flags = vec![format!("--source-ca={}", self.file(trusted, "pem"))];
        if let Some([certificate, key]) = own {
            flags.push(format!("--source-cert={}", self.file(certificate, "pem")));
            flags.push(format!("--source-key={}", self.file(key, "key")));
        }
        let flags = Vec::from_iter(flags.iter().map(String::as_str));
        import(&format!("rediss://127.0.0.1:{port}"), admin, &flags)
    }
}

const PROTOCOLS: [&str; 2] = ["TLSv1.2", "TLSv1.3"];
const COPIED: &str = "imported 1 key";

#[test]
#[ignore = "long: needs Valkey"]
fn a_refused_server_is_copied_once_its_own_certificate_is_trusted() {
    let Some(folder) = Folder::create() else {
        return;
    };
    let target = RingBuilder::new(1).single();
    for protocol in PROTOCOLS {
        for (name, trusted, cause) in [
            ("old", "ca", "X.509 version 1"),
            ("old-ec", "ca", "X.509 version 1"),
            ("nameless", "ca", "not valid for any names"),
            ("elsewhere", "ca", "use a name of its certificate"),
            ("expired", "ca", "renew the certificate"),
            ("client", "ca", "extended key usage"),
            ("critical", "ca", "CriticalExtension"),
            ("sha1", "ca", "SHA-1"),
            ("stranger", "ca", "that of an authority"),
            ("good", "stranger", "name its authority"),
        ] {
            let Some((_server, port)) = folder.serve(name, protocol, "no") else {
                return;
            };
            let ends = (port, target.plan.admin());
            let refused = folder.import(ends, trusted, None);
            expect(&refused, 5, &[cause]);
            expect(&refused, 5, &["add the server's own certificate"]);
            expect(&folder.import(ends, name, None), 0, &[COPIED]);
        }
    }
}

#[test]
#[ignore = "long: needs Valkey"]
fn a_server_with_an_unsupported_key_is_told_the_keys_that_work() {
    let Some(folder) = Folder::create() else {
        return;
    };
    let target = RingBuilder::new(1).single();
    for protocol in PROTOCOLS {
        for (name, code, words) in [
            ("p521", 5, "P-256, P-384 or Ed25519"),
            ("good", 0, COPIED),
            ("p384", 0, COPIED),
            ("ed25519", 0, COPIED),
        ] {
            let Some((_server, port)) = folder.serve(name, protocol, "no") else {
                return;
            };
            let ended = folder.import((port, target.plan.admin()), "ca", None);
            expect(&ended, code, &[words]);
        }
    }
}

/// The test script of Redis has made one certificate of version 1 for the server and its clients.
#[test]
#[ignore = "long: needs Valkey"]
fn a_client_certificate_may_have_version_1_and_its_refusal_is_named() {
    let Some(folder) = Folder::create() else {
        return;
    };
    let target = RingBuilder::new(1).single();
    for protocol in PROTOCOLS {
        let Some((_server, port)) = folder.serve("old", protocol, "yes") else {
            return;
        };
        for (own, code, words) in [
            (None, 5, "give one with --source-cert"),
            (Some(["stranger"; 2]), 5, "refused the client certificate"),
            (Some(["expired"; 2]), 5, "refused the client certificate"),
            (Some(["server"; 2]), 5, "refused the client certificate"),
            (Some(["p521"; 2]), 2, "the key must be RSA"),
            (Some(["old", "good"]), 2, "it is not the key of"),
            (Some(["old"; 2]), 0, COPIED),
            (Some(["client"; 2]), 0, COPIED),
        ] {
            let ended = folder.import((port, target.plan.admin()), "old", own);
            expect(&ended, code, &[words]);
        }
    }
}

#[test]
fn a_server_must_have_the_key_of_its_trusted_certificate() {
    let Some(folder) = Folder::create() else {
        return;
    };
    let target = RingBuilder::new(1).single();
    let certificate = CertificateDer::from_pem_file(folder.file("old-ec", "pem")).unwrap();
    for version in [&TLS12, &TLS13] {
        for (key, is_its_key) in [("old-ec", true), ("good", false)] {
            let key = PrivateKeyDer::from_pem_file(folder.file(key, "key")).unwrap();
            let key = sign::any_supported_type(&key).unwrap();
            let identity = CertifiedKey::new(vec![certificate.clone()], key);
            let config = ServerConfig::builder_with_provider(default_provider().into())
                .with_protocol_versions(&[version])
                .unwrap()
                .with_no_client_auth()
                .with_cert_resolver(Arc::new(SingleCertAndKey::from(identity)));
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            let ends = (listener.local_addr().unwrap().port(), target.plan.admin());
            let server = thread::spawn(move || {
                let session = ServerConnection::new(config.into()).unwrap();
                StreamOwned::new(session, listener.accept().unwrap().0).read_exact(&mut [0])
            });
            let ended = folder.import(ends, "old-ec", None);
            let is_refused = ended.stderr.contains("its signature cannot be verified");
            assert_eq!(
                (ended.code, is_refused),
                (Some(5), !is_its_key),
                "{ended:?}"
            );
            assert_eq!(server.join().unwrap().is_ok(), is_its_key);
        }
    }
}
