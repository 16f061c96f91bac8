//! A stranger repeats handshakes at the peer port of a young ring. The peers still get their links.

use std::net::SocketAddr;

use harness::binaries;
use harness::builder::RingBuilder;
use harness::deadline::{self, secs};
use harness::process::Process;
use harness::raw_tls::{Offer, RawTls};
use harness::ring::Ring;

use super::super::stock::{KEYS, during, pipe};
use super::{brief, write_and_read};

#[test]
fn peers_get_their_links_beside_a_stranger_without_a_certificate() {
    let mut ring = RingBuilder::new(3).dev();
    let port: SocketAddr = ring.nodes[0].p2p.as_str().parse().expect("an address");
    let handshakes = || {
        for _ in 0..HANDSHAKES {
            // The node refuses the stranger, sooner or later.
            let _ = RawTls::connect(port, &Offer::anonymous());
        }
    };
    during(handshakes, || serve_with_new_links(&mut ring));
}

#[test]
#[ignore = "long: a flood takes the whole machine"]
fn peers_get_their_links_beside_a_flood_of_handshakes() {
    let mut ring = RingBuilder::new(3).alone().dev();
    let port = ring.nodes[0].p2p.as_str();
    let args = ["flood", "hellos", "--target", port, "--seconds", "300"];
    let mut flood = Process::start(&binaries::bench(), &args);
    deadline::until("the flood has begun", secs(60), || {
        flood.stdout().contains("ready").then_some(())
    });
    serve_with_new_links(&mut ring);
    assert!(flood.status().is_none(), "{}", flood.stderr());
}

/// A young ring still lacks some links, and a node that restarts has to dial all of them.
fn serve_with_new_links(ring: &mut Ring) {
    serve(ring, "in the young ring");
    ring.stop(1);
    ring.restart(1);
    ring.wait_whole(&ring.all());
    serve(ring, "after a restart");
}

fn serve(ring: &Ring, when: &str) {
    for writer in ring.all() {
        let [writer, reader] = [writer, (writer + 1) % 3].map(|it| ring.nodes[it].resp);
        let errors = write_and_read(|it| pipe(writer, KEYS, it), |it| pipe(reader, KEYS, it));
        assert!(errors.is_empty(), "{when}: {}", brief(&errors));
    }
}

/// In a row, between the short pauses of the stranger.
const HANDSHAKES: usize = 20;
