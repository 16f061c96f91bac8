//! Tests of links that succeed: the handshake, frames both ways, bounds, and certificates of every
//! allowed kind.

use super::*;
use crate::features;
use crate::frame::FrameError;
use crate::identity::inspect_pem;
use crate::key::Key;
use crate::limits::{FRAME_BODY_BYTES_MAX, VALUE_BYTES_MAX};
use crate::message::Request;

#[test]
fn both_sides_learn_who_the_other_is_with_every_chunk_size() {
    let authority = Authority::new();
    let a = config(&authority, A, Role::Node);
    let b = config(&authority, B, Role::Node);
    for chunk in (1..64).chain([100, 1000, 5000, 100_000]) {
        let mut pair = Pair::new(&a, &b, B);
        pair.dialler.write_frames(&frame(1, &Message::Ping));
        pair.acceptor.write_frames(&frame(2, &Message::Ping));
        let mut pair = pair.ready(chunk);
        assert_eq!(pair.dialler.peer().unwrap().name.as_str(), B);
        assert_eq!(pair.acceptor.peer().unwrap().name.as_str(), A);
        assert_eq!(pair.acceptor.peer().unwrap().role, Role::Node);
        assert_eq!(pair.dialler.peer_hello(), Some(b.hello()));
        assert_eq!(polled(&mut pair.acceptor), [frame(1, &Message::Ping)]);
        assert_eq!(polled(&mut pair.dialler), [frame(2, &Message::Ping)]);
    }
}

#[test]
fn the_dialler_is_not_ready_before_the_acceptor_has_spoken() {
    let authority = Authority::new();
    let a = config(&authority, A, Role::Node);
    let b = config(&authority, B, Role::Node);
    let mut pair = Pair::new(&a, &b, B);
    pair.dialler.write_frames(&frame(1, &Message::Ping));
    let none = &mut None;
    carry(&mut pair.dialler, &mut pair.acceptor, 9999, none);
    carry(&mut pair.acceptor, &mut pair.dialler, 9999, none);
    assert!(!pair.dialler.tls.is_handshaking() && !pair.dialler.is_ready());
    carry(&mut pair.dialler, &mut pair.acceptor, 9999, none);
    assert!(pair.acceptor.is_ready() && !pair.dialler.is_ready());
    assert!(pair.acceptor.poll_frame().is_none(), "a frame before ready");
    assert!(!pair.dialler.outbox.is_empty());
}

#[test]
fn frames_of_all_sizes_arrive_in_order_with_every_chunking() {
    let authority = Authority::new();
    let a = config(&authority, A, Role::Node);
    let b = config(&authority, B, Role::Node);
    let key = Key::from_name("k");
    let value = vec![7; VALUE_BYTES_MAX];
    let put = |len| Request::put(key, 1, &value[..len]);
    let sent: Vec<_> = (0..)
        .zip([1, 16_000, 16_384, VALUE_BYTES_MAX, 100, 40_000, 3])
        .map(|(request, len)| frame(request, &Message::Request(put(len))))
        .collect();
    for chunk in [1, 7, 1000, 4096, 16_384, 1_000_000] {
        let mut pair = Pair::new(&a, &b, B).ready(5000);
        for one in &sent {
            pair.dialler.write_frames(one);
        }
        assert_eq!(pair.run(chunk), (None, None));
        assert_eq!(polled(&mut pair.acceptor), sent);
        assert_eq!(pair.acceptor.inbox.len(), 0);
    }
}

#[test]
fn small_frames_of_one_turn_share_a_record() {
    let authority = Authority::new();
    let a = config(&authority, A, Role::Node);
    let b = config(&authority, B, Role::Node);
    let mut pair = Pair::new(&a, &b, B).ready(5000);
    let get = Request::get(Key::from_name("k"));
    let get = frame(0, &Message::Request(get));
    for _ in 0..100 {
        pair.dialler.write_frames(&get);
    }
    let mut bytes = Vec::new();
    pair.dialler.transmit(&mut bytes);
    let overhead = bytes.len() - 100 * get.len();
    assert!(overhead < 30, "{overhead} bytes around one record");
}

#[test]
fn sealed_frames_wait_for_the_handshake_and_for_queued_frames() {
    let authority = Authority::new();
    let a = config(&authority, A, Role::Node);
    let b = config(&authority, B, Role::Node);
    let frames = [0, 1, 2, 3].map(|request| frame(request, &Message::Ping));
    let mut pair = Pair::new(&a, &b, B);
    pair.dialler.seal_frames(&frames[0]);
    let mut pair = pair.ready(5000);
    pair.dialler.seal_frames(&frames[1]);
    pair.dialler.write_frames(&frames[2]);
    pair.dialler.seal_frames(&frames[3]);
    pair.dialler.close();
    pair.dialler.seal_frames(&frames[0]);
    assert_eq!(pair.run(5000), (None, None));
    assert_eq!(polled(&mut pair.acceptor), frames);
}

#[test]
fn a_client_may_ask_and_nodes_with_other_parameters_serve_it() {
    let authority = Authority::new();
    let client = "10.9.8.7:1";
    let wish = Wish::new(client, Role::Client);
    let mut hello = hello(client, Role::Client);
    hello.params.successors = 3;
    let a = LinkConfig::new(&authority.issue(&wish), hello).unwrap();
    let b = config(&authority, B, Role::Node);
    let mut pair = Pair::new(&a, &b, B).ready(5000);
    assert_eq!(pair.acceptor.peer().unwrap().role, Role::Client);
    assert_eq!(pair.dialler.peer_hello().unwrap().params, params());
    let get = Request::get(Key::from_name("k"));
    let get = frame(3, &Message::Request(get));
    pair.dialler.write_frames(&get);
    assert_eq!(pair.run(5000), (None, None));
    assert_eq!(polled(&mut pair.acceptor), [get]);
}

#[test]
fn a_client_needs_nothing_but_its_files() {
    let authority = Authority::new();
    let pems = authority.issue(&Wish::new("10.9.8.7:1", Role::Client));
    let a = LinkConfig::for_client(&pems).unwrap();
    let b = config(&authority, B, Role::Node);
    let pair = Pair::new(&a, &b, B).ready(5000);
    assert_eq!(pair.acceptor.peer().unwrap().name.as_str(), "10.9.8.7:1");
    let node = authority.issue(&Wish::new(A, Role::Node));
    let error = LinkConfig::for_client(&node).unwrap_err().to_string();
    assert_eq!(
        error,
        "the certificate is for role node, but client is configured"
    );
}

#[test]
fn intermediate_and_several_authorities_are_accepted() {
    let (old, new) = (Authority::new(), Authority::new());
    let below = new.intermediate();
    let both = vec![old.pem.clone().into_bytes(), new.pem.clone().into_bytes()];
    let mut first = old.issue(&Wish::new(A, Role::Node));
    first.ca_certs.clone_from(&both);
    let mut second = below.issue(&Wish::new(B, Role::Node));
    second.cert_chain.extend(below.pem.as_bytes());
    second.ca_certs = vec![both.concat()];
    let a = LinkConfig::new(&first, hello(A, Role::Node)).unwrap();
    let b = LinkConfig::new(&second, hello(B, Role::Node)).unwrap();
    assert_eq!((a.check_own(), b.check_own()), (Ok(()), Ok(())));
    Pair::new(&a, &b, B).ready(5000);
    Pair::new(&b, &a, A).ready(5000);
}

#[test]
fn dns_and_ipv6_names_are_dialled() {
    let authority = Authority::new();
    let a = config(&authority, "[::1]:7501", Role::Node);
    let b = config(&authority, "node-1.example.org:7502", Role::Node);
    Pair::new(&a, &b, "node-1.example.org:7502").ready(5000);
    Pair::new(&b, &a, "[::1]:7501").ready(5000);
}

#[test]
fn a_dialler_without_a_wish_takes_any_node_of_the_ring() {
    let authority = Authority::new();
    let a = config(&authority, A, Role::Node);
    let b = config(&authority, B, Role::Node);
    let pair = Pair {
        dialler: Link::dial(&a, None).unwrap(),
        acceptor: Link::accept(&b),
    };
    let pair = pair.ready(5000);
    assert_eq!(pair.dialler.peer().unwrap().name.as_str(), B);
}

#[test]
fn a_farewell_is_no_error_and_a_broken_connection_is_one() {
    let authority = Authority::new();
    let a = config(&authority, A, Role::Node);
    let b = config(&authority, B, Role::Node);
    let mut pair = Pair::new(&a, &b, B).ready(5000);
    pair.dialler.write_frames(&frame(1, &Message::Ping));
    pair.dialler.close();
    assert_eq!(pair.run(5000), (None, None));
    assert_eq!(polled(&mut pair.acceptor), [frame(1, &Message::Ping)]);
    assert!(pair.acceptor.peer_has_closed());
    assert_eq!(pair.acceptor.receive_end(), Ok(()));
    pair.dialler.write_frames(&frame(2, &Message::Ping));
    codec::encode(pair.dialler.outbox(), RequestId(3), &Message::Ping);
    let mut sent = Vec::new();
    pair.dialler.transmit(&mut sent);
    assert_eq!(sent, [], "a closed link still sends");

    let mut pair = Pair::new(&a, &b, B).ready(5000);
    assert_eq!(pair.acceptor.receive_end(), Err(LinkError::BrokenOff));

    let mut pair = Pair::new(&a, &b, B);
    assert_eq!(pair.dialler.receive_end(), Err(LinkError::ClosedEarly));
}

#[test]
fn a_body_above_the_limit_is_refused_before_it_is_buffered() {
    let authority = Authority::new();
    let a = config(&authority, A, Role::Node);
    let b = config(&authority, B, Role::Node);
    let mut pair = Pair::new(&a, &b, B).ready(5000);
    let mut header = frame(1, &Message::Ping);
    let got = u32::try_from(FRAME_BODY_BYTES_MAX).unwrap() + 1;
    header[4..8].copy_from_slice(&got.to_le_bytes());
    pair.dialler.write_frames(&header);
    let (dialler, acceptor) = pair.run(5000);
    let max = FRAME_BODY_BYTES_MAX;
    let too_long = LinkError::Frame(FrameError::TooLong { got, max });
    assert_eq!(acceptor, Some(too_long));
    assert!(dialler.unwrap().to_string().contains("above the limit"));
}

#[test]
fn the_facts_of_a_certificate_are_shown() {
    let authority = Authority::new();
    let pems = authority.issue(&Wish::new(A, Role::Client));
    let facts = inspect_pem(&pems.cert_chain).unwrap().remove(0);
    assert_eq!(facts.uris, ["chordite://test/127.0.0.1:7501?role=client"]);
    assert_eq!(facts.hosts, ["127.0.0.1"]);
    assert!(facts.client_auth && !facts.server_auth && !facts.is_ca);
    assert!(facts.not_before_s == 1_577_836_800 && facts.not_after_s > facts.not_before_s);
    assert!(inspect_pem(authority.pem.as_bytes()).unwrap()[0].is_ca);
}

#[test]
fn an_identity_ends_with_the_first_certificate_that_it_needs() {
    let authority = Authority::new();
    let year = |year| rcgen::date_time_ymd(year, 1, 1).unix_timestamp();
    let ends = |pems: &LinkPems| {
        let expiry = LinkConfig::new(pems, hello(A, Role::Node))
            .unwrap()
            .expiry();
        expiry.map(|expiry| (expiry.what, expiry.end_s)).unwrap()
    };
    let mut wish = Wish::new(A, Role::Node);
    wish.years.1 = 2190;
    let mut pems = authority.issue(&wish);
    assert_eq!(ends(&pems), ("certificate", year(2190)));

    let short = authority.renewed(2100);
    let stranger = Authority::new().renewed(2099);
    pems.ca_certs = vec![format!("{stranger}{short}").into()];
    assert_eq!(ends(&pems), ("CA certificate", year(2100)));
    pems.ca_certs.push(authority.renewed(2150).into());
    assert_eq!(ends(&pems), ("CA certificate", year(2150)));

    // Webpki ignores the dates of a CA certificate, so an expired one breaks no link.
    pems.ca_certs = vec![authority.renewed(2021).into()];
    assert_eq!(ends(&pems), ("CA certificate", year(2021)));
    let links = LinkConfig::new(&pems, hello(A, Role::Node)).unwrap();
    assert_eq!(links.check_own(), Ok(()));
}

#[test]
fn only_the_dialler_names_its_shard() {
    let node = config(&Authority::new(), A, Role::Node);
    let shard = |link: &Link| features::dialling_shard(link.peer_hello().unwrap().features);
    for number in [0, 1, 254] {
        let mut pair = Pair::new(&node, &node, A);
        pair.dialler = pair.dialler.with_shard(number);
        let pair = pair.ready(5000);
        assert_eq!(
            (shard(&pair.acceptor), shard(&pair.dialler)),
            (Some(number), None)
        );
    }
}

#[test]
fn a_link_sends_while_a_record_has_arrived_in_part() {
    let node = config(&Authority::new(), A, Role::Node);
    let mut pair = Pair::new(&node, &node, A).ready(5000);
    let (ping, mut bytes) = (frame(1, &Message::Ping), Vec::new());
    pair.dialler.transmit_frames(&ping, &mut bytes);
    for byte in bytes {
        pair.acceptor.receive_in_place(&mut [byte]).unwrap();
        pair.acceptor.seal_frames(&ping);
        assert_eq!(pair.run(5000), (None, None));
        assert_eq!(polled(&mut pair.dialler).concat(), ping);
    }
    assert_eq!(polled(&mut pair.acceptor), [ping]);
}

/// Links never renew their keys, so the peer is a bare TLS client.
#[test]
fn a_link_goes_on_after_the_peer_has_renewed_its_keys() {
    use std::io::{Read as _, Write as _};

    let authority = Authority::new();
    let client = config(&authority, A, Role::Client).tls.client.clone();
    let mut tls = rustls::ClientConnection::new(client, "node".try_into().unwrap()).unwrap();
    let mut node = Link::accept(&config(&authority, B, Role::Node));
    let exchange = |tls: &mut rustls::ClientConnection, node: &mut Link, plaintext: &[u8]| {
        let (mut forth, mut back, mut answer) = (Vec::new(), Vec::new(), Vec::new());
        tls.writer().write_all(plaintext).unwrap();
        while tls.wants_write() {
            tls.write_tls(&mut forth).unwrap();
        }
        node.receive(&forth).unwrap();
        node.transmit(&mut back);
        let mut back = &back[..];
        while !back.is_empty() {
            tls.read_tls(&mut back).unwrap();
            tls.process_new_packets().unwrap();
            let _would_block = tls.reader().read_to_end(&mut answer);
        }
        answer
    };
    exchange(&mut tls, &mut node, &[]);
    let hello = frame(0, &Message::Hello(hello(A, Role::Client)));
    exchange(&mut tls, &mut node, &hello);
    let (ping, pong) = (frame(1, &Message::Ping), frame(1, &Message::Pong));
    for _ in 0..3 {
        tls.refresh_traffic_keys().unwrap();
        node.write_frames(&pong);
        assert_eq!(exchange(&mut tls, &mut node, &ping), pong);
        assert_eq!(polled(&mut node), std::slice::from_ref(&ping));
    }
}
