//! Starts spare threads at random, and moves connections between the threads of a node. A real node does both by its
//! load, so any moment is possible.

use engine::core::Core;

use super::entries::is_native;
use super::host::{Input, Place, Seat, Stage};
use super::world::{Connection, World};

impl World {
    /// The number of a node's threads that run, or that its next process begins with.
    pub(super) fn threads_of(&self, node: usize) -> u8 {
        let process = self.hosts[node].process.as_ref();
        process.map_or(self.setup.shards_of(node), |it| it.seats.len() as u8)
    }

    /// The thread for a request that the kernel has given to `shard`. In a world with spare threads it may be one of these.
    pub(super) fn thread_for(&mut self, node: usize, shard: u8) -> u8 {
        if self.spare_threads == 0 {
            return shard;
        }
        if self.thread_dice.one_in(STARTS_ONE_IN) {
            self.start_thread(node);
        }
        let spare = self.setup.shards_of(node)
            + self.thread_dice.below(2 * u64::from(self.spare_threads)) as u8;
        match self.core(node, spare).is_some_and(Core::is_member) {
            true => spare,
            false => shard,
        }
    }

    /// Moves a connection without requests in progress to another thread, if its engine lets it go.
    pub(super) fn move_client(&mut self, connection: &mut Connection) {
        let (node, from) = (connection.node, connection.shard);
        let core = self.core(node, from);
        // Native links stay at the shard of their keys.
        if core.is_some_and(|it| it.may_release_clients(self.clocks(node)))
            && !is_native(connection.number)
        {
            let next = (from + 1) % self.setup.shards_of(node);
            connection.shard = self.thread_for(node, next);
            self.moves += u64::from(connection.shard != from);
        }
    }

    /// Starts the next spare thread of a node that serves, once the last one has got its first mail.
    fn start_thread(&mut self, node: usize) {
        let (thread, shards) = (self.threads_of(node), self.setup.shards_of(node));
        let Some(process) = &self.hosts[node].process else {
            return;
        };
        let may_start = process.stage == Stage::Serving
            && thread < shards + self.spare_threads
            && (process.seats.iter()).all(|it| it.core.is_member() && it.thread.watch.is_none());
        if !may_start || self.is_paused(node) {
            return;
        }
        let (first, seed) = (Place::new(node, 0, process.boot), self.thread_dice.roll());
        let (leases, generations) = (process.leases, process.generations.clone());
        let core = self
            .builder(node, thread, seed, (leases, generations))
            .build();
        let seat = Seat::new(core, self.setup.nodes);
        let process = self.hosts[node].process.as_mut();
        process.expect("it serves").seats.push(seat);
        self.note(node, Some(thread), || "starts as a spare thread");
        self.deliver(first, Input::Engine(Core::add_thread));
    }
}

/// One in so many requests starts a thread.
const STARTS_ONE_IN: u64 = 16;
