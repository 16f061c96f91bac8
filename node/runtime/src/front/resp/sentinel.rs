//! `SENTINEL` and `ROLE`, with which plain clients find a node and check it.

use redis_commands::reply;

use super::question::{About, Discovery};
use super::server::unknown_part;
use super::{Done, Turn};

pub(super) fn sentinel(turn: &mut Turn<'_>) -> Done {
    let part = match (&turn.word(1).to_ascii_uppercase()[..], turn.words.len()) {
        (b"GET-MASTER-ADDR-BY-NAME" | b"GET-PRIMARY-ADDR-BY-NAME", 3) => Discovery::Address,
        (b"MASTERS" | b"PRIMARIES", 2) => Discovery::Masters,
        (b"MASTER" | b"PRIMARY", 3) => Discovery::Master,
        (b"REPLICAS" | b"SLAVES", 3) => Discovery::Replicas,
        (b"SENTINELS", 3) => Discovery::Sentinels,
        (b"MYID", 2) => Discovery::MyId,
        (other, _) => return Err(unknown_part("SENTINEL", other)),
    };
    turn.question(About::Sentinel(part, turn.word(2).to_vec()))
}

/// A node that has stepped aside shows itself as a replica without a master.
pub(super) fn role(turn: &mut Turn<'_>) -> Done {
    let is_aside = turn.connections.cluster.aside.is_on();
    turn.answer(|out| {
        if is_aside {
            reply::array(out, 5);
            reply::bulk(out, b"slave");
            reply::bulk(out, b"?");
            reply::integer(out, 0);
            reply::bulk(out, b"connect");
            reply::integer(out, -1);
        } else {
            reply::array(out, 3);
            reply::bulk(out, b"master");
            reply::integer(out, 0);
            reply::array(out, 0);
        }
    })
}
