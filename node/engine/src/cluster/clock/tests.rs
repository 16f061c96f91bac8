//! Several hosts with seeded clocks and delays.

use proto::message::health::ClockState::{Comparing, Right, Unconfirmed, Wrong};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::*;

struct Host {
    name: NodeName,
    /// Shard 0 and another shard.
    shards: [RingClock; 2],
    mono: Duration,
    suspended: Duration,
    /// The error of its wall clock.
    ahead_ms: i64,
    is_cut_off: bool,
}

/// A question, or with a reading its answer.
struct Packet {
    due_ms: u64,
    asker: usize,
    peer: usize,
    number: u32,
    reading: Option<ClockReading>,
}

struct Net {
    hosts: Vec<Host>,
    packets: Vec<Packet>,
    true_ms: u64,
    delay_ms_max: u64,
    seed: u64,
}

impl Net {
    fn roll(&mut self, end: u64) -> u64 {
        self.seed = xxh3_64_with_seed(b"clock", self.seed);
        self.seed % end
    }

    /// Starts hosts together whose clocks have about these errors.
    fn start(&mut self, errors_ms: &[i64]) {
        for error_ms in errors_ms {
            let host = Host {
                name: NodeName::parse(&format!("host:{}", self.hosts.len() + 1)).unwrap(),
                shards: [true, false].map(RingClock::new),
                mono: Duration::ZERO,
                // The numbers of the questions wrap during the test.
                suspended: Duration::from_millis((1 << 32) - self.roll(20_000)),
                ahead_ms: error_ms + self.roll(200).cast_signed(),
                is_cut_off: false,
            };
            self.hosts.push(host);
            self.read(self.hosts.len() - 1);
        }
        let names: Vec<_> = self.hosts.iter().map(|it| it.name.clone()).collect();
        for host in &mut self.hosts {
            host.shards[0].handle_hosts(names.iter().filter(|it| **it != host.name), host.mono);
        }
    }

    fn read(&mut self, host: usize) -> Now {
        let host = &mut self.hosts[host];
        let now = Now {
            mono: host.mono,
            wall_ms: self.true_ms,
        }
        .shifted(host.ahead_ms);
        for shard in &mut host.shards {
            shard.handle_reading(now, host.mono + host.suspended);
        }
        host.shards[0].corrected(now)
    }

    fn send(&mut self, mut packet: Packet) {
        packet.due_ms = self.true_ms + self.roll(self.delay_ms_max);
        if !self.hosts[packet.asker].is_cut_off && !self.hosts[packet.peer].is_cut_off {
            self.packets.push(packet);
        }
    }

    fn step(&mut self) {
        self.true_ms += STEP_MS;
        for asker in 0..self.hosts.len() {
            self.hosts[asker].mono += Duration::from_millis(STEP_MS);
            let now = self.read(asker).mono;
            let [first, other] = &mut self.hosts[asker].shards;
            first.handle_timeout(now);
            if let Some(verdict) = first.poll_verdict() {
                other.handle_verdict(verdict, now);
            }
            while let Some((to, number)) = self.hosts[asker].shards[0].poll_ask(now) {
                let peer = usize::from(to.port()) - 1;
                self.send(Packet {
                    due_ms: 0,
                    asker,
                    peer,
                    number,
                    reading: None,
                });
            }
        }
        while let Some(at) = self.packets.iter().position(|it| it.due_ms <= self.true_ms) {
            let mut packet = self.packets.remove(at);
            if let Some(reading) = packet.reading {
                let from = self.hosts[packet.peer].name.clone();
                let host = &mut self.hosts[packet.asker];
                host.shards[0].handle_answer(&from, packet.number, reading, host.mono);
            } else {
                let now = self.read(packet.peer);
                packet.reading = Some(self.hosts[packet.peer].shards[0].reading(now));
                self.send(packet);
            }
        }
    }

    fn pass(&mut self, ms: u64) {
        (0..ms / STEP_MS).for_each(|_| self.step());
    }

    /// Lets time pass, in which every shard that has a time uses one with this error.
    #[track_caller]
    fn keep(&mut self, ms: u64, error_ms: i64) {
        for _ in 0..ms / STEP_MS {
            self.step();
            for host in &self.hosts {
                for shard in host.shards.iter().filter(|it| it.state() != Comparing) {
                    let used_ms = host.ahead_ms + shard.correction_ms();
                    assert!(used_ms.abs_diff(error_ms) < 500, "{}: {shard:?}", host.name);
                }
            }
        }
    }

    fn states(&self) -> Vec<ClockState> {
        self.hosts.iter().map(|it| it.shards[1].state()).collect()
    }
}

/// Runs a story on rings of hosts with right clocks, with an error in either direction.
fn each_seed(hosts: usize, story: fn(&mut Net, i64)) {
    for seed in 0..40 {
        println!("seed {seed}");
        let mut net = Net {
            hosts: Vec::new(),
            packets: Vec::new(),
            true_ms: 1_800_000_000_000,
            delay_ms_max: 100,
            seed,
        };
        net.start(&vec![0; hosts]);
        let ms = 1_000 + net.roll(3_000);
        net.keep(ms, 0);
        story(
            &mut net,
            [5_000, -5_000, 10_800_000, -10_800_000][seed as usize % 4],
        );
    }
}

#[test]
fn jumps_of_a_minority_are_noticed_at_once_and_never_followed() {
    each_seed(5, |net, error_ms| {
        for (jump_ms, state) in [(error_ms, Wrong), (-error_ms, Right)] {
            net.hosts[1].ahead_ms += jump_ms;
            net.hosts[3].ahead_ms += jump_ms;
            for ms in [STEP_MS, 20_000] {
                net.keep(ms, 0);
                assert_eq!(net.states()[1] == Wrong, state == Wrong);
            }
            assert_eq!(net.states(), [Right, state, Right, state, Right]);
        }
    });
}

#[test]
fn of_two_hosts_the_one_that_jumps_is_wrong_until_the_other_one_jumps_too() {
    each_seed(2, |net, error_ms| {
        net.hosts[0].ahead_ms += error_ms;
        net.keep(30_000, 0);
        assert_eq!(net.states(), [Wrong, Right]);
        net.hosts[1].ahead_ms += error_ms;
        net.pass(2_000);
        net.keep(5_000, error_ms);
        assert_eq!(net.states(), [Right; 2]);
    });
}

#[test]
fn the_ring_follows_when_most_clocks_are_set() {
    each_seed(5, |net, error_ms| {
        for host in 0..3 {
            net.keep(3_000, 0);
            net.hosts[host].ahead_ms += error_ms;
        }
        net.pass(2_000);
        net.keep(5_000, error_ms);
        assert_eq!(net.states(), [Right, Right, Right, Wrong, Wrong]);
    });
}

#[test]
fn a_host_that_starts_with_a_wrong_clock_never_uses_it() {
    each_seed(0, |net, error_ms| {
        net.start(&[error_ms, 0, 0]);
        net.keep(2_000, 0);
        net.start(&[error_ms]);
        net.keep(2_000, 0);
        assert_eq!(net.states(), [Wrong, Right, Right, Wrong]);
    });
}

#[test]
fn a_founder_goes_by_the_clocks_of_the_hosts_that_wait_to_join() {
    let (mut clock, now) = (RingClock::new(true), Now::at_ms(100_000));
    clock.handle_reading(now.shifted(60_000), now.mono);
    for peer in ["host:1", "host:2"] {
        clock.handle_link(&NodeName::parse(peer).unwrap());
        let (peer, number) = clock.poll_ask(now.mono).unwrap();
        let reading = ClockReading {
            host_ms: now.wall_ms,
            ring_ms: now.wall_ms,
            state: Comparing,
        };
        clock.handle_answer(&peer, number, reading, now.mono);
    }
    assert_eq!(clock.state(), Comparing);
    clock.handle_hosts([].into_iter(), now.mono);
    assert_eq!((clock.state(), clock.correction_ms()), (Wrong, -60_000));
}

#[test]
fn a_second_host_that_disagrees_waits_for_a_third_one() {
    each_seed(0, |net, error_ms| {
        net.start(&[error_ms]);
        net.start(&[0]);
        net.pass(6_000);
        assert_eq!(net.states(), [Unconfirmed, Comparing]);
        net.start(&[0]);
        net.pass(2_000);
        net.keep(5_000, 0);
        assert_eq!(net.states(), [Wrong, Right, Right]);
    });
}

/// Regression: the later hosts answered the claims of the first one while it still used its own clock.
#[test]
fn starting_hosts_wait_until_an_outvoted_one_has_taken_their_time() {
    each_seed(0, |net, error_ms| {
        net.start(&[error_ms]);
        net.pass(3_000);
        net.start(&[0, 0]);
        for _ in 0..4_000 / STEP_MS {
            net.step();
            let states = net.states();
            assert!(
                states[0] == Wrong || states[1..] == [Comparing; 2],
                "{states:?}"
            );
        }
        assert_eq!(net.states(), [Wrong, Right, Right]);
    });
}

#[test]
fn a_silent_host_and_a_wrong_clock_delay_a_start_by_only_one_poll() {
    each_seed(0, |net, error_ms| {
        net.start(&[0, 0, 0, error_ms, 0]);
        net.hosts[4].is_cut_off = true;
        net.pass(2_000);
        assert_eq!(net.states()[..4], [Right, Right, Right, Wrong]);
    });
}

#[test]
fn without_a_third_host_the_second_one_follows_the_first() {
    each_seed(1, |net, error_ms| {
        net.start(&[error_ms]);
        net.keep(15_000, 0);
        assert_eq!(net.states(), [Unconfirmed, Wrong]);
    });
}

#[test]
fn two_hosts_that_meet_with_different_times_take_the_earlier_one() {
    each_seed(1, |net, error_ms| {
        net.hosts[0].is_cut_off = true;
        net.start(&[error_ms]);
        net.pass(5_000);
        net.hosts[0].is_cut_off = false;
        net.pass(2_000);
        net.keep(5_000, error_ms.min(0));
    });
}

#[test]
fn a_lone_host_follows_a_jump_after_a_while() {
    each_seed(1, |net, error_ms| {
        net.hosts[0].ahead_ms += error_ms;
        net.keep(9_000, 0);
        assert_eq!(net.states(), [Wrong]);
        net.pass(2_000);
        net.keep(1_000, error_ms);
        assert_eq!(net.states(), [Unconfirmed]);
    });
}

#[test]
fn a_host_that_is_cut_off_keeps_the_time_for_minutes() {
    each_seed(2, |net, error_ms| {
        net.hosts[0].is_cut_off = true;
        net.hosts[0].ahead_ms += error_ms;
        net.keep(590_000, 0);
        net.pass(20_000);
        assert_eq!(net.hosts[0].shards[1].correction_ms(), 0);
    });
}

#[test]
fn a_suspension_is_no_jump_and_peers_confirm_a_pause_that_the_uptime_missed() {
    each_seed(3, |net, error_ms| {
        for (counting, wait_ms) in [(3, 0), (2, 500)] {
            net.true_ms += error_ms.unsigned_abs();
            for host in &mut net.hosts[..counting] {
                host.suspended += Duration::from_millis(error_ms.unsigned_abs());
            }
            net.pass(wait_ms);
            net.keep(5_000, 0);
            assert_eq!(net.states(), [Right; 3]);
        }
    });
}

#[test]
fn a_clock_that_creeps_away_is_noticed() {
    each_seed(3, |net, error_ms| {
        for _ in 0..30 {
            net.hosts[2].ahead_ms += error_ms.signum() * 100;
            net.pass(500);
        }
        net.keep(2_000, 0);
        assert_eq!(net.states(), [Right, Right, Wrong]);
    });
}

#[test]
fn slow_answers_make_no_clock_wrong() {
    each_seed(5, |net, _| {
        net.delay_ms_max = 15_000;
        net.keep(60_000, 0);
        assert_eq!(net.states(), [Right; 5]);
    });
}

const STEP_MS: u64 = 50;
