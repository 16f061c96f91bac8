//! Carries out the measurements that the members of a host wish for their fingers. The candidates
//! of a finger are its owner and that owner's successors.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use super::choices::Wish;
use super::{Chord, ChordOutput};
use crate::message::{GetNeighbours, Message, RequestId, RequestIds};
use crate::peer::{NodeName, Peer};
use crate::proximity::{CANDIDATES_MAX, Proximity, ProximityOutput};

#[derive(Clone, Debug)]
pub(super) struct Surveyor {
    pub(super) proximity: Proximity<Purpose>,
    ids: RequestIds,
    /// The last request for the successors of each finger's owner, until it is answered.
    lists: BTreeMap<Finger, (RequestId, Peer)>,
    /// The round trips of chosen fingers, for the router.
    pub(super) round_trips: VecDeque<(NodeName, Duration)>,
}

/// A virtual node, and the index of one of its fingers.
type Finger = (usize, u16);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Purpose {
    Survey(Finger),
    Check(Finger),
}

impl Surveyor {
    /// `id` is any request id of the ring.
    pub(super) fn new(id: RequestId, members: usize) -> Self {
        let ids = |instance| RequestIds::new(id.shard(), id.tag(), instance);
        Self {
            proximity: Proximity::new(ids(PROBE), members),
            ids: ids(LIST),
            lists: BTreeMap::new(),
            round_trips: VecDeque::new(),
        }
    }

    /// Handles an answer. Those to the requests of members have no effect.
    pub(super) fn handle_answer(
        &mut self,
        members: &[Chord],
        (id, from): (RequestId, &NodeName),
        message: &Message<'_>,
        now: Duration,
    ) {
        match (id.instance(), message) {
            (PROBE, Message::Pong) => drop(self.proximity.handle_answer(id, from, now)),
            (LIST, Message::Neighbours(said)) => {
                let asked = self
                    .lists
                    .iter()
                    .find(|(_, it)| it.0 == id && it.1.name() == from);
                let finger = asked.map(|(finger, _)| *finger);
                let Some((finger, (_, owner))) = finger.and_then(|it| self.lists.remove_entry(&it))
                else {
                    return;
                };
                let listed = [&owner].into_iter().chain(&said.successors);
                let inside = listed.filter(|it| members[finger.0].may_be_finger(finger.1, it));
                let candidates = Vec::from_iter(inside.take(CANDIDATES_MAX).cloned());
                self.proximity
                    .search(Purpose::Survey(finger), candidates, now);
            }
            _ => {}
        }
    }

    /// Begins the measurements that members wish, and gives them the results.
    pub(super) fn settle(
        &mut self,
        members: &mut [Chord],
        outputs: &mut VecDeque<ChordOutput>,
        now: Duration,
    ) {
        for (vnode, member) in members.iter_mut().enumerate() {
            for wish in member.fingers.take_wishes() {
                outputs.extend(self.begin(vnode, wish, now));
            }
        }
        while let Some(output) = self.proximity.poll_output() {
            match output {
                ProximityOutput::Ping(to, request) => {
                    let message = Message::Ping;
                    outputs.push_back(ChordOutput::Ask {
                        to,
                        request,
                        message,
                    });
                }
                ProximityOutput::Done(Purpose::Survey((vnode, index)), results) => {
                    members[vnode].finger_surveyed(index, results, now);
                }
                ProximityOutput::Done(Purpose::Check((vnode, index)), results) => {
                    self.end_check(&mut members[vnode], index, results, now);
                }
            }
        }
    }

    fn begin(&mut self, vnode: usize, wish: Wish, now: Duration) -> Option<ChordOutput> {
        match wish {
            Wish::Check(index, chosen) => {
                self.proximity
                    .check(Purpose::Check((vnode, index)), chosen, now);
                None
            }
            Wish::Survey(index, _) if self.proximity.is_flat(now) => {
                self.proximity
                    .search(Purpose::Survey((vnode, index)), Vec::new(), now);
                None
            }
            Wish::Survey(index, owner) => {
                let (to, request) = (owner.name().clone(), self.ids.issue());
                let message = Message::GetNeighbours(GetNeighbours {
                    vnode: owner.vnode(),
                });
                self.lists.insert((vnode, index), (request, owner));
                Some(ChordOutput::Ask {
                    to,
                    request,
                    message,
                })
            }
        }
    }

    fn end_check(
        &mut self,
        member: &mut Chord,
        index: u16,
        mut results: Vec<(Peer, Option<Duration>)>,
        now: Duration,
    ) {
        match results.pop() {
            Some((chosen, Some(round_trip))) => {
                self.round_trips.truncate(ROUND_TRIPS_MAX - 1);
                self.round_trips
                    .push_front((chosen.name().clone(), round_trip));
            }
            Some((chosen, None)) => member.drop_fingers(chosen.name(), now),
            // Probing has stopped, so the finger returns to its owner.
            None => member.finger_surveyed(index, results, now),
        }
    }
}

/// The instances in the request ids. Those above belong to the founding, those below to members.
const PROBE: u16 = u16::MAX - 2;
const LIST: u16 = u16::MAX - 3;
const ROUND_TRIPS_MAX: usize = 16;
