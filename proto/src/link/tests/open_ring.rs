//! Links in a ring with proofs of work.

use rcgen::{CertificateParams, KeyPair, PublicKeyData as _, SanType};

use super::*;
use crate::identity;
use crate::work::{Proof, Puzzle};

/// A node whose nonce solves the puzzle that `solved` makes of its key, and no other one.
fn node(name: &str, difficulty: u8, solved: impl Fn(&[u8]) -> Option<Puzzle>) -> Arc<LinkConfig> {
    let (hello, key) = (hello(name, Role::Node), KeyPair::generate().unwrap());
    let public = key.subject_public_key_info();
    let (own, other) = (Puzzle::new("test", &hello.name, &public), solved(&public));
    let fits = |it: &Proof| {
        own.is_solved_by(*it) == other.is_none()
            && other.iter().all(|other| other.is_solved_by(*it))
    };
    let proof = (0..)
        .map(|nonce| Proof { difficulty, nonce })
        .find(fits)
        .unwrap();
    let mut params = CertificateParams::new([hello.name.host().into()]).unwrap();
    let uris = [identity::uri("test", &hello.name, Role::Node), proof.uri()];
    params
        .subject_alt_names
        .extend(uris.map(|uri| SanType::URI(uri.try_into().unwrap())));
    let cert = params.self_signed(&key).unwrap().pem().into_bytes();
    let pems = LinkPems {
        key: key.serialize_pem().into(),
        ca_certs: vec![cert.clone()],
        cert_chain: cert,
    };
    LinkConfig::new(&pems, hello).unwrap()
}

#[test]
fn both_sides_learn_why_a_node_is_not_admitted() {
    let member = node(A, 2, |_| None);
    let puzzle =
        |ring, name, key: &[u8]| Some(Puzzle::new(ring, &NodeName::parse(name).unwrap(), key));
    let foreign = "for another ring, name or key";
    for (stranger, reason) in [
        (node(B, 1, |_| None), "too little work: difficulty 1, but 2"),
        (node(B, 2, |key| puzzle("other", B, key)), foreign),
        (node(B, 2, |key| puzzle("test", A, key)), foreign),
        (node(B, 2, |_| puzzle("test", B, b"other")), foreign),
        (
            config(&Authority::new(), B, Role::Node),
            "admission = authority",
        ),
    ] {
        for mut pair in [
            Pair::new(&stranger, &member, A),
            Pair::new(&member, &stranger, B),
        ] {
            for error in <[_; 2]>::from(pair.run(4096)) {
                let said = error.unwrap().to_string();
                assert!(said.contains(reason), "{said}");
            }
        }
    }
}

#[test]
fn a_member_cannot_make_others_accept_a_loss() {
    let mut pair = Pair::new(&node(A, 2, |_| None), &node(B, 2, |_| None), B).ready(4096);
    pair.dialler
        .write_frames(&[frame(1, &Message::GetDoubt), frame(2, &Message::AcceptLoss)].concat());
    assert!(
        pair.run(4096)
            .0
            .unwrap()
            .to_string()
            .contains("operators' commands")
    );
    assert_eq!(polled(&mut pair.acceptor), [frame(1, &Message::GetDoubt)]);
}
