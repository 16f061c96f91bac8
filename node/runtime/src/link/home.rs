//! Moves an accepted link to the shard that needs its frames. The kernel gives a connection to any
//! shard, but the records of a peer's shard all belong to one shard here. Without the move, each of
//! their frames would be mailed there, and each acknowledgement back. A native client names the shard of its keys.
//!
//! A link moves after the peer's Hello is verified, and before the engine learns of the link.

use std::net::{SocketAddr, TcpStream};
use std::rc::Rc;

use monoio::time;
use proto::features;
use proto::link::Link;
use proto::message::{Hello, Role};

use super::Links;
use crate::io::notify::{First, race};
use crate::limits::HANDSHAKE_DEADLINE;

/// The channels through which the shards of a node pass links to each other. They hold nothing: a link
/// counts towards the limit of its old shard until the new one takes it.
#[derive(Clone)]
pub(crate) struct Homes(Vec<(flume::Sender<Moving>, flume::Receiver<Moving>)>);

/// A link, and the shard that takes it back if its home is full.
type Moving = (TcpStream, SocketAddr, Link, Option<u8>);

impl Homes {
    pub(crate) fn new(shards: u8) -> Self {
        Self((0..shards).map(|_| flume::bounded(0)).collect())
    }

    /// The shard that a client wants, or the one that has all slots of the shard which has sent this Hello.
    pub(super) fn of(&self, hello: &Hello) -> Option<u8> {
        let shards = self.0.len() as u8;
        let fits =
            hello.role == Role::Client || features::shards(hello.features).is_multiple_of(shards);
        fits.then_some(features::dialling_shard(hello.features)? % shards)
    }
}

impl Links {
    /// Whether a client may open a link to each shard. Such links only save time, so they must not take the
    /// places of peers, or those of other clients at the same address.
    pub(super) fn offers_shard_links(&self) -> bool {
        !self.is_half_full() && !self.shell.admission.rate_limits.limits_connections()
    }

    fn is_half_full(&self) -> bool {
        self.accepted.borrow().len() >= self.shell.connections_max.accepted / 2
    }

    /// Closes the link if that shard is stuck, or if the node stops.
    pub(super) async fn send_home(&self, shard: u8, link: Moving) {
        let taken = self.homes.0[usize::from(shard)].0.send_async(link);
        race(
            time::timeout(HANDSHAKE_DEADLINE, taken),
            self.closing.opened(),
        )
        .await;
    }

    /// Takes links from other shards, until the node stops.
    pub(crate) async fn run_arrivals(self: Rc<Self>) {
        let arrivals = &self.homes.0[usize::from(self.shell.number)].1;
        while let First::Right(Ok((stream, from, machine, origin))) =
            race(self.closing.opened(), arrivals.recv_async()).await
        {
            let is_full = match machine.peer().map(|it| it.role) {
                // The clients of one hot key all want the same shard.
                Some(Role::Client) => self.is_half_full(),
                _ => self.accepted.borrow().len() >= self.shell.connections_max.accepted,
            };
            if let Some(origin) = origin.filter(|_| is_full) {
                // Each new dial would end here again, although other shards have room.
                let links = Rc::clone(&self);
                self.shell.spawn(async move {
                    links.send_home(origin, (stream, from, machine, None)).await;
                });
                continue;
            }
            // A reload may have missed the link on its way.
            if machine.is_trusted_by(&self.config.borrow()) {
                self.start_accepted(stream, from, machine);
            }
        }
    }
}
