//! Whole runs against a RESP server that requires a password.

use driver::plan::credentials::Credentials;
use rustls::pki_types::PrivateKeyDer;
use rustls::{ServerConfig, ServerConnection, StreamOwned};

use super::resp::{converse, nodes};
use super::*;

/// Accepts only `login` as the words after AUTH.
fn guard(stream: impl Read + Write, host: &str, login: &str) {
    let mut is_known = false;
    converse(stream, |words| {
        Some(match &words[0][..] {
            b"AUTH" => {
                is_known = words[1..].join(&b' ') == login.as_bytes();
                if is_known { "+OK" } else { "-WRONGPASS" }.to_owned()
            }
            _ if !is_known => "-NOAUTH Authentication required.".to_owned(),
            b"CLUSTER" => nodes(host),
            _ => "+OK".to_owned(),
        })
    });
}

fn run_as(target: &str, user: Option<&str>, password: &str) -> Result<Summary, RunError> {
    let mut plan = plan(&format!("--protocol resp -w 0 -n 50 --puts 1 -t {target}"));
    let (user, password) = (user.map(str::to_owned), Some(password.into()));
    plan.credentials = Credentials::new(&plan.protocol, user, password).unwrap();
    run(plan, &Arc::default()).map(|outcome| outcome.summary)
}

#[test]
fn every_connection_logs_in_and_a_refusal_is_named() {
    for (user, login) in [(None, "pw"), (Some("ann"), "ann pw")] {
        let target = serve(move |stream| guard(stream, "", login));
        let summary = run_as(&target, user, "pw").unwrap();
        assert_eq!((summary.counts.completed, summary.failure), (50, None));
        let error = run_as(&target, user, "other").unwrap_err().to_string();
        assert!(error.contains("login refused: WRONGPASS"), "{error}");
    }
}

#[test]
fn a_run_without_one_good_answer_fails_and_says_why() {
    let target = serve(|stream| guard(stream, "", "pw"));
    let why = run_as(&target, None, "").unwrap().failure.unwrap();
    assert!(why.contains("50 forbidden (NOAUTH"), "{why}");
    assert!(why.contains("CHORDITE_PASSWORD"), "{why}");
}

#[test]
fn direct_requests_work_with_tls_and_a_password() {
    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let authority = tempfile::NamedTempFile::new().unwrap();
    fs::write(&authority, made.cert.pem()).unwrap();
    let key = PrivateKeyDer::Pkcs8(made.signing_key.serialize_der().into());
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![made.cert.der().clone()], key);
    let config = Arc::new(config.unwrap());
    let target = serve(move |stream| {
        let host = stream.local_addr().unwrap().to_string();
        let link = ServerConnection::new(config.clone()).unwrap();
        guard(StreamOwned::new(link, stream), &host, "pw");
    });
    let target = format!("{target} --direct --tls-ca {}", authority.path().display());
    assert_eq!(run_as(&target, None, "pw").unwrap().counts.completed, 50);
}
