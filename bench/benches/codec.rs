//! Encoding and decoding of messages: Get, Put and Value with 64 bytes and 1 KiB.
//!
//! Before a message is timed, the bench checks that it survives a round trip.

#![allow(clippy::unwrap_used, reason = "a panic is how a benchmark fails")]

use std::hint::black_box;

use criterion::Criterion;
use proto::codec;
use proto::frame::Frame;
use proto::key::Key;
use proto::message::{Answer, Message, Request, RequestId, Route, Value};
use proto::peer::RingParams;
use proto::version::Version;

fn main() {
    let mut criterion = Criterion::default().configure_from_args();
    let key = Key::from_name("key");
    let get = Message::Request(Request::get(key));
    both_ways(&mut criterion, "get", &get);
    for bytes in [64, 1024] {
        let value = &vec![0xa5; bytes][..];
        let put = Message::Request(Request::put(key, 60, value));
        both_ways(&mut criterion, &format!("put_{bytes}"), &put);
        let version = Version {
            stamp: 7,
            source: 9,
        };
        let answer = Message::Answer(Answer::Value(Value {
            version,
            expiry_ms: 1,
            route: Route::default(),
            value,
        }));
        both_ways(&mut criterion, &format!("value_{bytes}"), &answer);
    }
    criterion.final_summary();
}

fn both_ways(criterion: &mut Criterion, name: &str, message: &Message<'_>) {
    let params = RingParams {
        ring: "bench".into(),
        successors: 16,
        virtual_nodes_max: 64,
        value_max: 65_495,
    };
    let mut encoded = Vec::new();
    codec::encode(&mut encoded, RequestId(1), message);
    let frame = Frame::split(&encoded).unwrap().unwrap();
    let decode = |frame: Frame<'_>| codec::decode(&params, &frame.header, frame.body).is_ok();
    let decoded = codec::decode(&params, &frame.header, frame.body);
    assert_eq!(decoded.as_ref(), Ok(message));

    let mut group = criterion.benchmark_group("codec");
    let mut out = Vec::with_capacity(encoded.len());
    group.bench_function(format!("encode_{name}"), |bencher| {
        bencher.iter(|| {
            out.clear();
            codec::encode(&mut out, RequestId(1), black_box(message));
        });
    });
    group.bench_function(format!("decode_{name}"), |bencher| {
        bencher.iter(|| decode(Frame::split(black_box(&encoded)).unwrap().unwrap()));
    });
    group.finish();
}
