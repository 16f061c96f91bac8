//! Tells a client of Redis Cluster that its map is old.
//!
//! A node passes on any command on keys, so an old map only costs time there, and `MOVED` is a hint. But a
//! client sends SCAN or FLUSHDB to the hosts in its map, and misses the slots of any other host. The node
//! cannot see that map. It *doubts* it from the moment that it loses slots, or gets a key of another host.

use std::time::Duration;

use proto::slot::Slot;

use super::{Cluster, Host, RENEWED_EVERY};

/// What a node knows about the map of one connection's client.
#[derive(Clone, Debug, Default)]
pub(crate) struct Redirects {
    /// While the map is in doubt: a bit for each slot of this host that the client has used since.
    doubt: Option<u128>,
    /// Earlier losses of slots are older than the connection, or already count in `doubt`.
    checked_at: Duration,
    /// Whether more commands had arrived behind the last one.
    is_in_pipeline: bool,
    /// Whether that pipeline has had a command on keys.
    has_had_keys: bool,
    /// The slot of a redirected write, and the error. The client sends the write again after all that it has sent
    /// meanwhile, so these commands get the same error, or they would overtake it.
    moved: Option<(Slot, String)>,
    /// The earliest time of the next redirection.
    next: Duration,
    /// Only for redis-rs and go-redis: when the client last renewed its map. They do that soon
    /// only after `MOVED`. A dead host cannot send this answer, so the others have to.
    renewed_at: Option<Duration>,
}

/// A command on keys, and the present state of the ring.
#[derive(Clone, Copy)]
pub(crate) struct Case {
    pub(crate) slot: Slot,
    pub(crate) resend: Resend,
    /// Whether this host passes the command on. It also does so for its own slots, while it catches up or is on probation.
    pub(crate) is_elsewhere: bool,
    /// Whether the ring names another host for the slot, and this one is not in the middle of a hand-over.
    pub(crate) is_foreign: bool,
    pub(crate) is_last: bool,
    pub(crate) ring_changed_at: Duration,
    pub(crate) now: Duration,
}

/// How a client may send a command again.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Resend {
    /// A plain read.
    Freely,
    /// A single write or a transaction: before the later commands on its slot.
    InOrder,
    /// Only together with other commands, or not now.
    Never,
}

impl Redirects {
    pub(crate) fn new(now: Duration) -> Self {
        Self {
            checked_at: now,
            ..Self::default()
        }
    }

    /// Notes the name of the client's library, which it tells when it connects.
    pub(crate) fn note_library(&mut self, name: &[u8], now: Duration) {
        self.renewed_at =
            (name.starts_with(b"redis-rs") || name.starts_with(b"go-redis")).then_some(now);
    }

    /// Call it before each command, with the time at which this host last lost slots.
    #[inline]
    pub(crate) fn begin_command(&mut self, lost_at: Duration, awaits_answers: bool, now: Duration) {
        if self.checked_at <= lost_at {
            (self.checked_at, self.doubt) = (now, Some(0));
        }
        // A read from the socket may end between two commands of a pipeline.
        self.is_in_pipeline |= awaits_answers;
        if !self.is_in_pipeline {
            self.has_had_keys = false;
            self.moved.take_if(|_| self.next <= now);
        }
    }

    /// Call it after [`Self::judge`], or instead.
    #[inline]
    pub(crate) const fn note_keys(&mut self) {
        self.has_had_keys = true;
    }

    /// Call it when a command no longer waits for its turn.
    #[inline]
    pub(crate) const fn end_command(&mut self, is_last: bool) {
        self.is_in_pipeline = !is_last;
    }

    /// The client gets a new map, or is told to get one. Returns whether its map was in doubt.
    ///
    /// One refusal has to do, because the client may ask any node for the new map.
    pub(crate) const fn end_doubt(&mut self) -> bool {
        self.doubt.take().is_some()
    }

    /// Whether a key that this host serves needs [`Self::judge`].
    #[inline]
    pub(crate) const fn is_wary(&self, is_last: bool) -> bool {
        self.doubt.is_some() || is_last && self.renewed_at.is_some()
    }

    /// The error `MOVED` for a command, if it gets one, and whether the admin thread has to make a new map.
    pub(crate) fn judge(&mut self, case: Case, cluster: &Cluster) -> (Option<String>, bool) {
        let Case { slot, now, .. } = case;
        let was_in_doubt = self.doubt.is_some();
        let bit = u128::from(!case.is_elsewhere) << (u32::from(slot.number()) % u128::BITS);
        self.doubt = (self.doubt)
            .map(|own| if case.is_foreign { 0 } else { own | bit })
            .filter(|own| own.count_ones() < OWN_SLOTS_MIN);
        if let Some((moved, error)) = &self.moved {
            let is_meant = *moved == slot && case.is_foreign;
            return (is_meant.then(|| error.clone()), false);
        }
        let is_read = case.resend == Resend::Freely && case.is_last;
        let is_outdated = is_read && self.is_outdated(case.ring_changed_at, now);
        if now < self.next || !(case.is_foreign || is_read && case.is_elsewhere || is_outdated) {
            return (None, false);
        }
        let map = cluster.last();
        let needs_map = (map.as_ref()).is_none_or(|it| it.is_old(case.ring_changed_at, now));
        let useful = (map.as_ref()).filter(|it| it.is_useful(case.ring_changed_at, now));
        let host = useful.and_then(|it| it.host(slot));
        let is_adopted = map.as_ref().is_some_and(|it| it.adopted.contains(slot));
        if case.is_foreign && host != Some(0) && !is_adopted {
            self.doubt = Some(0);
        }
        // A program that connects for a single write is served, whichever library it has.
        let is_write = case.resend == Resend::InOrder && !self.has_had_keys && was_in_doubt;
        // The map may name the dead host, too. This one passes on any request.
        let host = match is_outdated {
            true => Some(0),
            false => host.filter(|host| *host > 0),
        };
        let Some((map, host)) = map.zip(host) else {
            self.next = now + MAP_PAUSE;
            return (None, needs_map);
        };
        if !is_read && !is_write {
            return (None, false);
        }
        let Host { address, port, .. } = &map.hosts[host];
        let error = format!("MOVED {} {address}:{port}", slot.number());
        self.next = now + PAUSE;
        self.renewed_at = self.renewed_at.and(Some(now));
        self.moved = is_write.then(|| (slot, error.clone()));
        (Some(error), needs_map)
    }

    /// Whether the client is redirected even for a key of this host, so that it renews its map. The
    /// maps of the hosts may still be from before the last change of the ring for a second.
    fn is_outdated(&self, ring_changed_at: Duration, now: Duration) -> bool {
        let is_outdated = |at| (at..now).contains(&(ring_changed_at + RENEWED_EVERY));
        self.renewed_at.is_some_and(is_outdated)
    }
}

/// So many different slots of this host, and none of another, show that the client has a new map. With a map
/// that lacks one of n hosts, about every n-th slot is another host's, on each of its n − 1 connections.
const OWN_SLOTS_MIN: u32 = 16;

/// The pause between two redirections on one connection.
const PAUSE: Duration = Duration::from_secs(1);

/// The pause until a connection looks for the new map that it has asked for.
const MAP_PAUSE: Duration = Duration::from_millis(20);

#[cfg(test)]
mod tests {
    use super::super::tests::{map, member};
    use super::*;

    const MOVED: Option<&str> = Some("MOVED 8192 127.0.0.1:7702");

    fn of_two_hosts() -> Cluster {
        let cluster = Cluster::default();
        cluster.renew(map(&[
            member("40", "127.0.0.1:7501", 0),
            member("f0", "127.0.0.1:7502", 7702),
        ]));
        cluster
    }

    /// A single command. The slots from 0x2000 on are those of the other host.
    fn case(resend: Resend, slot: u16, ms: u64) -> Case {
        Case {
            slot: Slot::new(slot),
            resend,
            is_elsewhere: slot >= 0x2000,
            is_foreign: slot >= 0x2000,
            is_last: true,
            ring_changed_at: Duration::ZERO,
            now: Duration::from_millis(ms),
        }
    }

    fn send(redirects: &mut Redirects, cluster: &Cluster, case: Case) -> Option<String> {
        redirects.begin_command(Duration::ZERO, false, case.now);
        let (error, _) = redirects.judge(case, cluster);
        redirects.note_keys();
        redirects.end_command(case.is_last);
        error
    }

    #[test]
    fn a_reader_is_redirected_at_most_once_a_second() {
        let (cluster, mut redirects) = (of_two_hosts(), Redirects::default());
        let mut judge = |cluster, ms| redirects.judge(case(Resend::Freely, 0x2000, ms), cluster);
        let without_map = Cluster::default();
        assert_eq!(judge(&without_map, 0), (None, true));
        assert_eq!(judge(&without_map, 19), (None, false));
        for ms in [20, 1_020, 9_000] {
            assert_eq!(judge(&cluster, ms), (MOVED.map(Into::into), ms > 1_000));
            assert_eq!(judge(&cluster, ms + 999), (None, false));
        }
        assert_eq!(judge(&cluster, 10_000), (None, true));
    }

    #[test]
    fn a_map_from_before_a_change_of_the_ring_redirects_no_client() {
        let read = Case {
            ring_changed_at: Duration::from_millis(5),
            ..case(Resend::Freely, 0x2000, 10)
        };
        let judged = Redirects::default().judge(read, &of_two_hosts());
        assert_eq!(judged, (None, true));
    }

    #[test]
    fn no_command_overtakes_a_redirected_write() {
        let (cluster, mut redirects) = (of_two_hosts(), Redirects::new(Duration::from_nanos(1)));
        let mut send = |resend, slot, ms, is_last| {
            let case = Case {
                is_last,
                ..case(resend, slot, ms)
            };
            send(&mut redirects, &cluster, case)
        };
        assert_eq!(send(Resend::Never, 0x2001, 0, false), None);
        assert_eq!(send(Resend::InOrder, 0x2000, 0, true), None);
        assert_eq!(send(Resend::InOrder, 0x2000, 1, true).as_deref(), MOVED);
        assert_eq!(send(Resend::InOrder, 0x2001, 2, false), None);
        // The pipeline outlasts the pause.
        assert_eq!(send(Resend::Never, 0x2000, 3, false).as_deref(), MOVED);
        assert_eq!(send(Resend::InOrder, 0x2001, 2_000, false), None);
        assert_eq!(send(Resend::Freely, 0x2000, 2_000, true).as_deref(), MOVED);
        assert_eq!(send(Resend::Never, 0x2000, 2_001, true), None);
    }

    #[test]
    fn a_map_is_in_doubt_after_a_loss_or_a_foreign_key_until_many_keys_are_right() {
        let (cluster, at) = (of_two_hosts(), Duration::from_millis);
        let is_in_doubt = |lost_ms, slots: &[u16]| {
            let mut redirects = Redirects::new(at(10));
            for slot in slots {
                redirects.begin_command(at(lost_ms), false, at(30));
                send(&mut redirects, &cluster, case(Resend::InOrder, *slot, 30));
            }
            redirects.begin_command(at(lost_ms), false, at(40));
            let was_in_doubt = redirects.end_doubt();
            redirects.begin_command(at(lost_ms), false, at(50));
            assert!(!redirects.end_doubt());
            was_in_doubt
        };
        let many = Vec::from_iter(0..16);
        assert!(!is_in_doubt(5, &[]) && !is_in_doubt(5, &[7]));
        assert!(is_in_doubt(20, &[]) && is_in_doubt(20, &[7; 100]));
        assert!(!is_in_doubt(20, &many));
        assert!(is_in_doubt(5, &[&many[..], &[0x2000]].concat()));
        assert!(!is_in_doubt(5, &[&[0x2000], &many[..]].concat()));
    }

    #[test]
    fn only_slow_libraries_are_redirected_to_this_host_and_once_for_a_change_of_the_ring() {
        let (cluster, mut redirects) = (of_two_hosts(), Redirects::default());
        let at = Duration::from_millis;
        redirects.note_library(b"redis-py", at(0));
        assert!(!redirects.is_outdated(at(100), at(2_000)));
        redirects.note_library(b"go-redis(,go1.24)", at(0));
        assert!(redirects.is_outdated(at(100), at(2_000)));
        redirects.note_library(b"redis-rs", at(0));
        assert!(
            !redirects.is_outdated(at(100), at(1_000)),
            "maps may be old"
        );
        let read = Case {
            ring_changed_at: at(100),
            ..case(Resend::Freely, 5, 2_000)
        };
        let without_map = Case {
            now: at(1_500),
            ..read
        };
        assert_eq!(
            redirects.judge(without_map, &Cluster::default()),
            (None, true)
        );
        let error = send(&mut redirects, &cluster, read);
        assert_eq!(error.as_deref(), Some("MOVED 5 127.0.0.1:7701"));
        assert!(!redirects.is_outdated(at(100), at(9_000)));
    }
}
