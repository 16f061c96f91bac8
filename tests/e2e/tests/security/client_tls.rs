//! Clients of Redis and HTTP that use TLS: redis-cli, redis-py and curl.

use std::fs;
use std::io::Write as _;
use std::net::TcpStream;
use std::path::PathBuf;

use harness::binaries;
use harness::builder::RingBuilder;
use harness::certs::{Authority, Subject};
use harness::deadline::{self, secs};
use harness::http;
use harness::ports;
use harness::process::{Finished, Process};
use harness::resp::Client;
use harness::serve::{Plan, Serve};
use harness::skip::{SYSTEM_PYTHON, has_module, program};

/// A node whose clients have to use TLS.
struct Secure {
    node: Serve,
    authority: Authority,
    http: u16,
}

/// The settings of a node that shows its own certificate to clients.
const OWN_CERTIFICATE: &str = "client_cert = cert.pem\nclient_key = key.pem";

fn start(settings: &str) -> Secure {
    let (authority, http) = (Authority::create("test"), ports::reserve(1));
    let settings = format!("{settings}\nhttp_address = 127.0.0.1:{http}");
    let node = RingBuilder::new(1)
        .named("tls")
        .set(&[&settings])
        .single_signed_by(&authority);
    Secure {
        node,
        authority,
        http,
    }
}

impl Secure {
    fn file(&self, name: &str) -> String {
        self.node.plan.dir.join(name).display().to_string()
    }

    /// Runs redis-cli with TLS. `None` if the machine has no redis-cli.
    fn redis_cli(&self, args: &[&str]) -> Option<Finished> {
        let port = self.node.plan.resp().port().to_string();
        let ca = self.file("ca.pem");
        let tls = ["-p", &port, "--tls", "--cacert", &ca];
        program("redis-cli", &[&tls[..], args].concat())
    }

    /// Asks for a value with curl.
    fn curl(&self, args: &[&str]) -> Option<Finished> {
        let url = format!("https://127.0.0.1:{}/kv/fruit", self.http);
        let ca = self.file("ca.pem");
        program("curl", &[&["-sS", "--cacert", &ca, &url], args].concat())
    }

    /// Writes the certificate of a native client. Returns its folder.
    fn client_certificate(&self) -> PathBuf {
        let name = self.node.plan.name();
        let pems = self.authority.issue(&Subject::client("tls", &name));
        pems.write(&self.node.plan.dir.join("client"))
    }
}

const PYTHON: &str = r#"
import sys, redis
port, ca = int(sys.argv[1]), sys.argv[2]
r = redis.Redis(host="127.0.0.1", port=port, ssl=True, ssl_ca_certs=ca, ssl_check_hostname=True)
value = bytes(range(256)) * 250
for i in range(200):
    assert r.set(i, value[i:]) and r.get(i) == value[i:]
pipe = r.pipeline(transaction=False)
for i in range(10_000):
    pipe.incr("n")
assert pipe.execute() == list(range(1, 10_001))
from redis.cluster import RedisCluster
cluster = RedisCluster(host="127.0.0.1", port=int(sys.argv[3]), ssl=True, ssl_ca_certs=ca)
assert cluster.get("n") == b"10000"
print("ok")
"#;

#[test]
fn clients_use_tls_and_those_without_it_are_told() {
    let secure = start(OWN_CERTIFICATE);
    if let Some(said) = secure.redis_cli(&["SET", "fruit", "apple"]) {
        assert_eq!(said.stdout, "OK\n", "{}", said.stderr);
        let said = secure.curl(&[]).expect("CI has curl");
        assert_eq!(said.stdout, "apple", "{}", said.stderr);
    }
    if has_module("redis") {
        let port = secure.node.plan.resp().port().to_string();
        let cluster = secure.node.plan.cluster().port().to_string();
        let args = ["-c", PYTHON, &port, &secure.file("ca.pem"), &cluster];
        let said = program(SYSTEM_PYTHON, &args).expect("it was there");
        assert_eq!(said.stdout, "ok\n", "{}", said.stderr);
    }
    let mut plain = Client::dial(secure.node.plan.resp());
    plain.send(b"PING\r\n").expect("it is open");
    let said = plain.rest();
    assert!(said.starts_with("-ERR this port needs TLS"), "{said}");
    let address = ([127, 0, 0, 1], secure.http).into();
    let plain = http::send(address, "GET /kv/fruit", "\r\n");
    assert_eq!(plain.status, 400);
    assert_eq!(plain.body, "this port needs TLS: use https:\n");
    let (url, ca) = (format!("https://{address}"), secure.file("ca.pem"));
    let repair = ["repair", "--node", &url, "--tls-ca", &ca];
    let without_users = Process::finish(&binaries::chordite(), &repair, secs(60));
    assert!(
        without_users.stderr.contains("answers 404"),
        "{without_users:?}"
    );
    // Operators on the same host go on without TLS.
    let value = secure.node.handle().page("/readyz");
    assert_eq!(value.status, 200);
}

#[test]
fn the_load_generator_uses_tls() {
    let secure = start(OWN_CERTIFICATE);
    let (target, ca) = (secure.node.plan.resp().to_string(), secure.file("ca.pem"));
    let load = "--puts 0.5 --value-size 64,20000 --keys 200 --preload --requests 3000 --depth 8";
    let common = ["run", "--strict", "--target", &target, "--protocol", "resp"];
    let args: Vec<&str> = common.into_iter().chain(load.split(' ')).collect();
    let run =
        |more: &[&str]| Process::finish(&binaries::loadgen(), &[&args, more].concat(), secs(60));
    let trusting = run(&["--tls-ca", &ca]);
    assert_eq!(
        trusting.code,
        Some(0),
        "{}{}",
        trusting.stdout,
        trusting.stderr
    );
    assert!(
        trusting.stdout.contains("3 000 answers"),
        "{}",
        trusting.stdout
    );
    let stranger =
        Authority::create("stranger").issue(&Subject::client("x", &secure.node.plan.name()));
    let folder = stranger.write(&secure.node.plan.dir.join("stranger"));
    let stranger = run(&["--tls-ca", &folder.join("ca.pem").display().to_string()]);
    assert!(
        stranger.stderr.contains("UnknownIssuer"),
        "{}",
        stranger.stderr
    );
}

#[test]
fn a_client_may_have_to_show_a_certificate() {
    let secure = start(&format!("{OWN_CERTIFICATE}\nclient_ca = ca.pem"));
    let client = secure.client_certificate();
    let [key, cert] = ["key.pem", "cert.pem"].map(|name| client.join(name).display().to_string());
    let (redis, curl) = (
        ["--key", &key, "--cert", &cert, "PING"],
        ["--key", &key, "--cert", &cert, "-XPUT", "-dapple"],
    );
    if let Some(said) = secure.redis_cli(&redis) {
        assert_eq!(said.stdout, "PONG\n", "{}", said.stderr);
        let refused = secure.redis_cli(&["PING"]).expect("it was there");
        assert!(!refused.stdout.contains("PONG"), "{refused:?}");
        secure.node.wait_log(&["no TLS connection with a client"]);
        let stored = secure.curl(&curl).expect("CI has curl");
        assert!(stored.stdout.contains("stored"), "{stored:?}");
        let refused = secure.curl(&[]).expect("CI has curl");
        assert_ne!(refused.code, Some(0), "{refused:?}");
    }
}

/// A certificate for clients may come from another authority than the ring's. A program that renews
/// it only replaces the files.
#[test]
fn a_replaced_certificate_is_shown_to_new_clients() {
    let plan = Plan::local("tls").set("client_cert = site/cert.pem\nclient_key = site/key.pem");
    let (site, subject) = (plan.dir.join("site"), Subject::node("tls", &plan.name()));
    Authority::create("site").issue(&subject).write(&site);
    plan.write(&Authority::create("ring"));
    let mut node = plan.start();
    node.wait_ready();
    let (port, ca) = (node.plan.resp().port().to_string(), site.join("ca.pem"));
    let ca = ca.display().to_string();
    let ping = || {
        program(
            "redis-cli",
            &["-p", &port, "--tls", "--cacert", &ca, "PING"],
        )
    };
    let Some(said) = ping() else { return };
    assert_eq!(said.stdout, "PONG\n", "{}", said.stderr);
    Authority::create("new site").issue(&subject).write(&site);
    deadline::until("a client trusts the new certificate", secs(20), || {
        let said = ping().expect("it was there");
        (said.stdout == "PONG\n").then_some(())
    });
    node.wait_log(&["new certificates are in use"]);
    // A file that is wrong changes nothing.
    fs::write(site.join("cert.pem"), "junk").expect("the work folder is writable");
    node.wait_log(&["clients still get the old certificate", "client_cert"]);
    assert_eq!(ping().expect("it was there").stdout, "PONG\n");
}

/// Silent clients take no place from others, and neither do those that never finish TLS.
#[test]
fn thousands_of_clients_that_never_finish_tls_keep_nobody_out() {
    if !harness::open_files::are_available(4_000) {
        return;
    }
    let secure = start(OWN_CERTIFICATE);
    let address = secure.node.plan.resp();
    let strangers: Vec<_> = (0..3_000)
        .filter_map(|number| {
            let mut stream = TcpStream::connect(address).ok()?;
            // Half of them begin a handshake.
            let begun = if number % 2 == 0 {
                &[0x16, 3, 1, 2][..]
            } else {
                &[]
            };
            stream.write_all(begun).ok()?;
            Some(stream)
        })
        .collect();
    assert!(strangers.len() > 2_000);
    if let Some(said) = secure.redis_cli(&["SET", "fruit", "apple"]) {
        assert_eq!(said.stdout, "OK\n", "{}", said.stderr);
    }
    let _stalled = Vec::from_iter((0..1_000).map(|_| {
        let mut stream =
            TcpStream::connect(("127.0.0.1", secure.http)).expect("the kernel accepts it");
        stream.write_all(&[0x16]).expect("it is open");
        stream
    }));
    // With the usual grace for each of them, this client would wait for a minute.
    if let Some(said) = secure.curl(&["--max-time", "20"]) {
        assert_eq!(said.code, Some(0), "{said:?}");
    }
    // They are gone when the time for a handshake is over.
    deadline::until("the strangers are gone", secs(30), || {
        let metrics = http::get(secure.node.plan.admin(), "/metrics", secs(10)).ok()?;
        let mut lines = metrics.body.lines();
        let open = lines.find_map(|it| it.strip_prefix("chordite_api_connections_open "))?;
        (open.parse::<f64>().ok()? < 10.0).then_some(())
    });
}
