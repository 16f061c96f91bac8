//! Brings back an earlier image of a host's disks, as an operator who restores a snapshot and runs
//! `chordite wal distrust`.
//!
//! One host is cut off while the ring writes on. Then a second host returns with its image, and a
//! third is cut off in place of the first. Where these three are a group, a majority now lacks
//! acknowledged writes. Only one host is restored at a time, so all promises still apply.

use std::mem;
use std::time::Duration;

use engine::core::Core;
use proto::chord::Seconding;
use proto::message::level::FormatLevel;
use proto::roster::Remembered;

use super::drive::Drive;
use super::faults::Undo;
use super::run::{Run, Todo};
use super::swarm::{Act, Variant};
use crate::disk::DiskImage;

#[derive(Default)]
pub(super) struct Restores {
    planned: Option<Snapshot>,
    /// Whether a host was restored since the ring was last sound.
    is_in_repair: bool,
    /// The operator leaves out `chordite wal distrust`.
    is_undeclared: bool,
}

/// The data folder of a host, and the plan for its return.
struct Snapshot {
    node: usize,
    images: Vec<DiskImage>,
    manifest: (FormatLevel, FormatLevel, FormatLevel, bool, Seconding),
    peers: Option<Remembered>,
    returns_at: Duration,
    /// The host that is cut off from then on.
    cut_off: usize,
}

impl Run {
    pub(super) fn look_at_restore(&mut self) {
        if self.swarm.variant() != Variant::Restored {
            return;
        }
        // As `node/runtime/src/node/store_watch.rs` removes the note.
        for host in &mut self.world.hosts {
            if let Some(process) = host.process.as_ref().filter(|it| !it.is_paused) {
                host.is_distrusted &= !process.seats.iter().all(|it| it.core.has_distrusted());
            }
        }
        let now = self.world.now();
        if let Some(snapshot) = self.restores.planned.take_if(|it| it.returns_at <= now) {
            if !self.is_liveness {
                self.restore(snapshot);
            }
        } else if self.restores.planned.is_none() && self.is_sound() {
            if mem::take(&mut self.restores.is_in_repair) && !self.has_lost_disks() {
                self.history.disks_lost -= 1;
                self.promises.disks_retired -= 1;
            }
            // The clients rest until the ledger is open, which a slow founding delays.
            if !self.is_liveness && !self.clients.are_resting {
                self.restores.planned = Some(self.take_snapshot());
            }
        }
    }

    fn take_snapshot(&mut self) -> Snapshot {
        let mut nodes = Vec::from_iter(0..self.nodes.len());
        let [node, lagging, cut_off] =
            [(); 3].map(|()| nodes.swap_remove(self.dice.index(nodes.len())));
        let time = self.around(Duration::from_secs(2));
        self.isolate(lagging, time);
        let (host, roster) = (
            &self.world.hosts[node],
            self.world.core(node, 0).and_then(Core::roster),
        );
        Snapshot {
            node,
            images: host.drives.iter().map(Drive::image).collect(),
            manifest: (
                host.level,
                host.rank_level,
                host.delta_level,
                host.is_founder,
                host.seconding,
            ),
            peers: roster.map(|it| it.remembered().clone()),
            returns_at: self.world.now() + time,
            cut_off,
        }
    }

    fn restore(&mut self, snapshot: Snapshot) {
        let node = snapshot.node;
        self.act(Act::Kill, node);
        let dropped = self.nodes[node].dropped.clone();
        let founding = self.world.hosts[node].founding;
        self.lose_disks(node);
        // The image may have dropped writes, and a last batch that is not attested.
        (self.nodes[node].dropped, self.nodes[node].was_at_rest) = (dropped, false);
        self.promises.disks_retired += 1;
        self.restores.is_in_repair = true;
        self.world
            .note(node, None, || "gets an earlier image of its disks");
        let host = &mut self.world.hosts[node];
        for (drive, image) in host.drives.iter_mut().zip(snapshot.images) {
            drive.restore(image, self.dice.roll());
        }
        (
            host.level,
            host.rank_level,
            host.delta_level,
            host.is_founder,
            host.seconding,
        ) = snapshot.manifest;
        host.founding = founding;
        (host.restored_peers, host.is_distrusted) = (snapshot.peers, !self.restores.is_undeclared);
        self.plan(Duration::ZERO, Todo::Start(node));
        let time = self.around(Duration::from_secs(4));
        self.isolate(snapshot.cut_off, time);
    }

    fn isolate(&mut self, node: usize, time: Duration) {
        let others = Vec::from_iter((0..self.nodes.len()).filter(|it| *it != node));
        for &other in &others {
            self.world.partition(node, other);
        }
        self.plan(time, Todo::Undo(Undo::Partition(vec![node], others)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::nodes::swarm::Swarm;

    #[test]
    fn a_restore_loses_acknowledged_writes_unless_it_is_declared() {
        let verdict = |seed, is_undeclared| {
            let mut run = Run::of(Swarm::new(seed));
            run.restores.is_undeclared = is_undeclared;
            run.run()
        };
        let shows_loss =
            |why: String| why.contains("write order is broken") || why.contains("not linearizable");
        let seed = (900_000_000..900_000_040).find(|it| verdict(*it, true).is_err_and(shows_loss));
        assert_eq!(
            verdict(seed.expect("some seed loses a write"), false),
            Ok(())
        );
    }
}
