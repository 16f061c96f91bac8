//! Sources with a self-signed certificate, or with an `INFO` that omits their keys.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::thread;

use harness::builder::RingBuilder;
use harness::resp::bulk;
use harness::{skip, workdir};

use super::import;
use crate::expect::expect;
use crate::redis::{connect, run};

#[test]
fn a_self_signed_certificate_is_accepted_only_if_it_is_the_trusted_one() {
    let dir = workdir::create("self-signed").display().to_string();
    for name in ["own", "other"] {
        let args = format!(
            "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 -subj /CN=redis -keyout {dir}/{name}.key -out {dir}/{name}.pem"
        );
        let Some(made) = skip::program("openssl", &Vec::from_iter(args.split(' '))) else {
            return;
        };
        assert_eq!(made.code, Some(0), "{made:?}");
    }
    let node = RingBuilder::new(1)
        .set(&[
            &format!("client_cert = {dir}/own.pem"),
            &format!("client_key = {dir}/own.key"),
        ])
        .single();
    node.client().write(&harness::dht::key("fruit"), b"apple");
    let url = format!("rediss://{}/0", node.plan.resp());
    let copy = |name| {
        import(
            &url,
            node.plan.admin(),
            &[
                "--into-db",
                "1",
                "--source-ca",
                &format!("{dir}/{name}.pem"),
            ],
        )
    };
    expect(&copy("own"), 0, &["imported 1 key"]);
    expect(&copy("other"), 5, &["certificate"]);
}

/// Regression: "imported 0 keys", and exit code 0.
#[test]
fn a_key_that_info_does_not_list_is_copied() {
    let [source, target] = [(); 2].map(|()| RingBuilder::new(1).single());
    run(&mut connect(source.plan.resp()), "SET fruit apple");
    let (proxy, source_address) = (
        TcpListener::bind("127.0.0.1:0").unwrap(),
        source.plan.resp(),
    );
    let url = format!("redis://{}", proxy.local_addr().unwrap());
    thread::spawn(move || {
        for client in proxy.incoming().flatten() {
            thread::spawn(move || relay(&client, source_address));
        }
    });
    expect(
        &import(&url, target.plan.admin(), &[]),
        0,
        &["imported 1 key"],
    );
    assert_eq!(
        run(&mut connect(target.plan.resp()), "GET fruit"),
        "'apple'"
    );
}

/// Passes all commands on but `INFO`, which an import sends alone.
fn relay(mut client: &TcpStream, source: SocketAddr) -> io::Result<()> {
    let (source, mut commands) = (TcpStream::connect(source)?, BufReader::new(client));
    let (mut replies, mut back) = (source.try_clone()?, client.try_clone()?);
    thread::spawn(move || io::copy(&mut replies, &mut back));
    while let bytes @ [_, ..] = commands.fill_buf()? {
        match bytes.ends_with(b"INFO\r\n") {
            true => client.write_all(bulk("role:master\r\n# Keyspace\r\n").as_bytes())?,
            false => (&source).write_all(bytes)?,
        }
        let count = bytes.len();
        commands.consume(count);
    }
    source.shutdown(Shutdown::Both)
}
