//! Decodes the messages of one shard, and remembers the members and groups that it has verified.
//!
//! Nearly all members in a message are known already. The decoder compares their names and ids where they
//! lie in the frame, so such a message needs no parser, no hash and no allocation.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::body::Body;
use super::{DecodeError, kind};
use crate::frame::Header;
use crate::id::Id;
use crate::message::{JoinAnswer, Message, NextHopAnswer};
use crate::peer::{NodeName, Peer, RingParams};
use crate::wire::ArchivedPeer;

/// Gives the same results as [`super::decode()`] .
#[derive(Debug)]
pub struct Decoder {
    /// An id is valid only under the parameters with which it was verified.
    params: RingParams,
    peers: RefCell<BTreeMap<Id, Peer>>,
    /// Lists of hosts, by their text in the messages about memberships.
    groups: RefCell<BTreeMap<Box<str>, Arc<[NodeName]>>>,
    /// The memory for the next list of members.
    list: RefCell<Vec<Peer>>,
}

impl Decoder {
    /// A decoder that knows no member yet.
    #[must_use]
    pub fn new(params: RingParams) -> Self {
        Self {
            params,
            peers: RefCell::default(),
            groups: RefCell::default(),
            list: RefCell::default(),
        }
    }

    /// Reads the body of a frame.
    pub fn decode<'a>(&self, header: &Header, body: &'a [u8]) -> Result<Message<'a>, DecodeError> {
        kind::read_body(&Body::new(&self.params, Some(self), header, body))
    }

    /// Takes back a message that has been handled, so that the next one can use the memory of its list.
    pub fn recycle(&self, message: Message<'_>) {
        let mut list = match message {
            Message::Neighbours(neighbours) => neighbours.successors,
            Message::Leave(leave) => leave.successors,
            Message::NextHop(step) => step.avoid,
            Message::JoinAnswer(JoinAnswer::Accepted {
                successors: list, ..
            })
            | Message::NextHopAnswer(NextHopAnswer::Closer(list))
            | Message::Nodes(list) => list,
            _ => return,
        };
        list.clear();
        self.list.replace(list);
    }

    pub(super) fn take_list(&self) -> Vec<Peer> {
        self.list.take()
    }

    /// The member in a message. All its fields have to match, or a known id would vouch for another name.
    pub(super) fn peer(
        &self,
        wire: &ArchivedPeer<'_>,
        verify: impl FnOnce() -> Result<Peer, DecodeError>,
    ) -> Result<Peer, DecodeError> {
        let mut peers = self.peers.borrow_mut();
        if let Some(known) = peers.get(&Id::from_bytes(wire.id))
            && known.vnode() == wire.vnode.to_native()
            && *known.name().as_str() == *wire.name
        {
            return Ok(known.clone());
        }
        let peer = verify()?;
        insert_bounded(&mut peers, peer.id(), peer.clone(), PEERS_MAX);
        Ok(peer)
    }

    pub(super) fn group(
        &self,
        text: &str,
        parse: impl FnOnce() -> Option<Arc<[NodeName]>>,
    ) -> Option<Arc<[NodeName]>> {
        let mut groups = self.groups.borrow_mut();
        if let Some(known) = groups.get(text) {
            return Some(Arc::clone(known));
        }
        let group = parse()?;
        insert_bounded(&mut groups, text.into(), Arc::clone(&group), GROUPS_MAX);
        Some(group)
    }
}

/// A full table loses the entry after the new one. That spreads the losses, and needs no record of use.
fn insert_bounded<K: Ord + Clone, V>(table: &mut BTreeMap<K, V>, key: K, value: V, len_max: usize) {
    if table.len() >= len_max {
        match table.range(&key..).next().map(|(next, _)| next.clone()) {
            Some(next) => drop(table.remove(&next)),
            None => drop(table.pop_first()),
        }
    }
    table.insert(key, value);
}

/// All members of 128 hosts with 32 virtual nodes. In a larger ring, a host hears of about as many.
const PEERS_MAX: usize = 4_096;
const GROUPS_MAX: usize = 512;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::encode;
    use crate::frame::HEADER_BYTES;
    use crate::message::{Neighbours, RequestId};

    const HEADER: Header = Header {
        kind: kind::NEIGHBOURS,
        flags: 0,
        request: RequestId(0),
        body_len: 0,
    };

    fn decoder() -> Decoder {
        Decoder::new(RingParams {
            ring: "known".into(),
            successors: 16,
            virtual_nodes_max: 64,
            value_max: 1,
        })
    }

    /// The body of an answer that names four members of the host with this port.
    fn neighbours(decoder: &Decoder, port: usize) -> Vec<u8> {
        let name = NodeName::parse(&format!("host:{port}")).unwrap();
        let peer = |vnode| Peer::derive(&decoder.params, &name, vnode).unwrap();
        let neighbours = Neighbours {
            member: peer(0),
            predecessor: Some(peer(1)),
            successors: vec![peer(2), peer(3)],
            cluster_port: 0,
        };
        let mut frame = Vec::new();
        encode(
            &mut frame,
            RequestId::default(),
            &Message::Neighbours(neighbours),
        );
        frame.split_off(HEADER_BYTES)
    }

    #[test]
    fn known_members_make_no_changed_message_valid() {
        let decoder = decoder();
        let body = neighbours(&decoder, 1);
        decoder.recycle(decoder.decode(&HEADER, &body).unwrap());
        for bit in 0..body.len() * 8 {
            let mut changed = body.clone();
            changed[bit / 8] ^= 1 << (bit % 8);
            let expected = crate::codec::decode(&decoder.params, &HEADER, &changed);
            assert_eq!(decoder.decode(&HEADER, &changed), expected, "bit {bit}");
        }
    }

    /// A member that is verified again gets a name of its own, so equal addresses also rule out a hash.
    #[test]
    fn a_message_about_known_members_takes_no_new_memory() {
        let decoder = decoder();
        let body = neighbours(&decoder, 1);
        let decode = || match decoder.decode(&HEADER, &body) {
            Ok(Message::Neighbours(neighbours)) => neighbours,
            other => panic!("{other:?}"),
        };
        let names = |it: &Neighbours| {
            let peers = it
                .successors
                .iter()
                .chain(&it.predecessor)
                .chain([&it.member]);
            Vec::from_iter(peers.map(|peer| peer.name().as_str().as_ptr()))
        };
        let (kept, mut handled) = (decode(), decode());
        handled.successors.reserve(100);
        decoder.recycle(Message::Neighbours(handled));
        let next = decode();
        assert_eq!((names(&next), &next), (names(&kept), &kept));
        assert!(next.successors.capacity() > 100);
    }

    #[test]
    fn the_table_of_members_is_bounded() {
        let decoder = decoder();
        for port in 1..PEERS_MAX / 3 {
            decoder
                .decode(&HEADER, &neighbours(&decoder, port))
                .unwrap();
        }
        assert_eq!(decoder.peers.borrow().len(), PEERS_MAX);
    }
}
