//! Links between hosts that are blank, or have the same founding or another one.

use std::cell::Cell;

use super::*;
use crate::features;
use crate::founding_id::{FoundingId, HostFounding, OtherFounding};

thread_local! {
    /// The hosts `A` and `B`.
    static HOSTS: [Cell<HostFounding>; 2] = const { [const { Cell::new(HostFounding::new(None, true)) }; 2] };
}

fn set_founding(host: usize, founding: FoundingId) {
    HOSTS.with(|hosts| hosts[host].set(HostFounding::new(Some(founding), true)));
}

fn founding(host: usize) -> Option<FoundingId> {
    HOSTS.with(|hosts| hosts[host].get().own())
}

/// `A` dials `B`, which announces these features.
fn pair(features: u64) -> Pair {
    let authority = Authority::new();
    let [a, b] = [(A, features::FOUNDING_ID), (B, features)].map(|(name, features)| {
        let (pems, hello) = (
            authority.issue(&Wish::new(name, Role::Node)),
            hello(name, Role::Node),
        );
        LinkConfig::new(
            &pems,
            Hello {
                features: hello.features | features,
                ..hello
            },
        )
        .unwrap()
    });
    let meet = |host: usize| -> Meet {
        Arc::new(move |told| {
            HOSTS.with(|hosts| {
                let mut own = hosts[host].get();
                own.meet(told).inspect(|_| hosts[host].set(own))
            })
        })
    };
    let Pair { dialler, acceptor } = Pair::new(&a, &b, B);
    Pair {
        dialler: dialler.with_founding(meet(0)),
        acceptor: acceptor.with_founding(meet(1)),
    }
}

fn ids() -> [FoundingId; 2] {
    [1, 2].map(|ms| FoundingId::draw(ms, 0))
}

#[test]
fn hosts_of_two_foundings_get_no_link_and_both_learn_the_remedy() {
    let [theirs, ours] = ids();
    set_founding(0, theirs);
    set_founding(1, ours);
    let (mut pair, error) = (pair(features::FOUNDING_ID), OtherFounding { ours, theirs });
    let reason = error.reversed().to_string();
    assert!(reason.len() <= REASON_BYTES_MAX);
    let errors = (Some(LinkError::Refused { reason }), Some(error.into()));
    assert_eq!(pair.run(100), errors);
    assert!(pair.dialler.peer().is_none() && pair.acceptor.peer().is_none());
}

#[test]
fn a_founder_tells_its_founding_on_a_link_from_its_blank_time() {
    let (mut pair, [drawn, _]) = (pair(features::FOUNDING_ID).ready(100), ids());
    set_founding(1, drawn);
    let ping = frame(7, &Message::Done);
    pair.acceptor.write_frames(&ping);
    assert_eq!(pair.run(100), (None, None));
    assert_eq!(
        (founding(0), polled(&mut pair.dialler)),
        (Some(drawn), vec![ping])
    );
}

/// Regression: the node panicked if one read had a frame and the second Hello.
#[test]
fn a_second_hello_may_arrive_between_other_frames() {
    for chunk in [1, 100, 5_000] {
        (0..2).for_each(|host| HOSTS.with(|it| it[host].set(HostFounding::new(None, true))));
        let (mut pair, [drawn, _]) = (pair(features::FOUNDING_ID).ready(100), ids());
        let frames = [7, 8].map(|id| frame(id, &Message::Done));
        pair.acceptor.seal_frames(&frames[0]);
        set_founding(1, drawn);
        pair.acceptor.seal_frames(&frames[1]);
        assert_eq!(pair.run(chunk), (None, None));
        assert_eq!(founding(0), Some(drawn));
        assert_eq!(polled(&mut pair.dialler), frames);
    }
}

#[test]
fn a_link_between_blank_hosts_carries_no_frame_once_they_have_joined_two_foundings() {
    let (mut pair, [theirs, ours]) = (pair(features::FOUNDING_ID).ready(100), ids());
    set_founding(0, theirs);
    set_founding(1, ours);
    pair.dialler.write_frames(&frame(7, &Message::Done));
    assert_eq!(pair.run(100).1, Some(OtherFounding { ours, theirs }.into()));
    assert!(polled(&mut pair.acceptor).is_empty());
}

#[test]
fn an_unaware_peer_gets_no_second_hello() {
    let (mut pair, [drawn, _]) = (pair(0).ready(100), ids());
    set_founding(0, drawn);
    pair.dialler.write_frames(&frame(7, &Message::Done));
    assert_eq!((pair.run(100), founding(1)), ((None, None), None));
}
