//! A mutual-TLS link: the handshake, and sealing and opening frames, singly and in batches.
//!
//! Identities come from the node's own certificate authority. Every opened record is checked for
//! its number of frames.

#![allow(clippy::unwrap_used, reason = "a panic is how a benchmark fails")]

use std::hint::black_box;
use std::path::Path;
use std::sync::Arc;

use criterion::{BatchSize, Criterion, Throughput};
use files::ca;
use files::ca::Subject;
use harness::certs::Pems;
use proto::codec;
use proto::copy_rules::CopyRules;
use proto::key::Key;
use proto::link::{Link, LinkConfig};
use proto::message::{Hello, Message, Request, RequestId, Role};
use proto::peer::{NodeName, RingParams};

fn main() {
    let mut criterion = Criterion::default().configure_from_args();
    let folder = tempfile::tempdir().unwrap();
    ca::init(&folder.path().join("ca")).unwrap();
    let a = config(folder.path(), "127.0.0.1:7501");
    let b = config(folder.path(), "127.0.0.1:7502");

    let mut group = criterion.benchmark_group("link");
    group.sample_size(20);
    group.bench_function("handshake_both_sides", |bencher| {
        bencher.iter(|| connect(&a, &b));
    });
    group.finish();
    for frames in [1, 16, 64] {
        seal_and_open(&mut criterion, &a, &b, frames);
    }
    criterion.final_summary();
}

fn seal_and_open(
    criterion: &mut Criterion,
    a: &Arc<LinkConfig>,
    b: &Arc<LinkConfig>,
    count: usize,
) {
    let (mut dialled, mut accepted) = connect(a, b);
    let mut frames = Vec::new();
    let get = Message::Request(Request::get(Key::from_name("key")));
    for _ in 0..count {
        codec::encode(&mut frames, RequestId(1), &get);
    }
    let mut ciphertext = Vec::new();
    let mut group = criterion.benchmark_group("link");
    group.throughput(Throughput::Elements(count as u64));
    group.bench_function(format!("seal_{count}_gets"), |bencher| {
        let (mut sealing, _opening) = connect(a, b);
        bencher.iter(|| {
            ciphertext.clear();
            sealing.write_frames(black_box(&frames));
            sealing.transmit(&mut ciphertext);
        });
    });
    // A record can be opened only once and only in order. So each iteration needs a new one, which
    // is sealed outside the measured time.
    let mut seal = || {
        let mut sealed = Vec::new();
        dialled.write_frames(&frames);
        dialled.transmit(&mut sealed);
        sealed
    };
    group.bench_function(format!("open_{count}_gets"), |bencher| {
        let open = |sealed: Vec<u8>| {
            accepted.receive(&sealed).unwrap();
            let mut opened = 0;
            while accepted.poll_frame().is_some() {
                opened += 1;
            }
            assert_eq!(opened, count);
        };
        bencher.iter_batched(&mut seal, open, BatchSize::SmallInput);
    });
    group.finish();
}

/// Connects two ends of a link until both are ready.
fn connect(a: &Arc<LinkConfig>, b: &Arc<LinkConfig>) -> (Link, Link) {
    let mut dialled = Link::dial(a, Some(&b.hello().name)).unwrap();
    let mut accepted = Link::accept(b);
    let mut bytes = Vec::new();
    while !dialled.is_ready() {
        bytes.clear();
        dialled.transmit(&mut bytes);
        accepted.receive(&bytes).unwrap();
        bytes.clear();
        accepted.transmit(&mut bytes);
        dialled.receive(&bytes).unwrap();
    }
    assert!(accepted.is_ready());
    (dialled, accepted)
}

fn config(folder: &Path, name: &str) -> Arc<LinkConfig> {
    let name = NodeName::parse(name).unwrap();
    let own = folder.join(name.as_str());
    let subject = Subject {
        name: name.clone(),
        role: Role::Node,
        ring: "bench".to_owned(),
        expires: ca::in_days(1),
    };
    ca::issue(&folder.join("ca"), &subject, &[], &own).unwrap();
    let pems = Pems::read(&own).for_link();
    let params = RingParams {
        ring: "bench".into(),
        successors: 16,
        virtual_nodes_max: 64,
        value_max: 65_495,
    };
    let hello = Hello {
        role: Role::Node,
        name,
        params,
        copies: CopyRules::default(),
        features: proto::features::REQUIRED,
    };
    LinkConfig::new(&pems, hello).unwrap()
}
