//! The decisions of the failure detector.

use proto::features;
use proto::message::RequestId;

use super::*;

const REACH_TIMEOUT: Duration = Duration::from_millis(500);

/// A shard with links to a peer and to a witness.
struct Rig {
    peers: Peers,
    peer: NodeName,
    witness: NodeName,
    now: Duration,
}

impl Rig {
    fn new() -> Self {
        let [own, peer, witness] = ["a:1", "b:1", "c:1"].map(|it| NodeName::parse(it).unwrap());
        let (mut peers, now) = (Peers::new(own, REACH_TIMEOUT), Duration::from_secs(1));
        for host in [&peer, &witness] {
            peers.handle_hello(host, features::REQUIRED, true, now);
            peers.handle_answer(host, true, now);
        }
        Self {
            peers,
            peer,
            witness,
            now,
        }
    }

    fn state(&self) -> PeerState {
        self.peers.table[&self.peer].state()
    }

    fn ask(&mut self) -> Path {
        self.peers.route(&self.peer, self.now)
    }

    /// Lets time pass, in which every timer fires `late_ms` late.
    fn wait(&mut self, ms: u64, late_ms: u64) -> Vec<PeersOutput> {
        let (end, late) = (self.now + millis(ms), millis(late_ms));
        while let Some(due) = self.peers.poll_timeout().filter(|due| *due + late <= end) {
            self.peers.handle_timeout(&[], due + late);
        }
        self.now = end;
        std::iter::from_fn(|| self.peers.poll_output()).collect()
    }

    fn testify(&mut self, finding: Finding) {
        let host = self.peer.clone();
        self.peers
            .handle_testimony(&self.witness, &Rumour { host, finding }, self.now);
    }
}

const fn millis(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

#[test]
fn a_peer_that_answers_in_time_causes_no_message() {
    let mut rig = Rig::new();
    rig.ask();
    rig.peers.handle_answer(&rig.peer, false, rig.now);
    assert_eq!(rig.wait(60_000, 0), []);
    assert_eq!(rig.peers.poll_timeout(), None);
}

#[test]
fn a_silent_peer_is_pinged_then_suspected_then_down_until_it_answers() {
    let mut rig = Rig::new();
    rig.ask();
    assert_eq!(rig.wait(200, 0), [PeersOutput::Ping(rig.peer.clone())]);
    rig.wait(500, 0);
    assert_eq!(rig.state(), PeerState::Suspect);
    rig.wait(100, 0);
    assert_eq!((rig.ask(), rig.peers.given_up()), (Path::Down, 1));
    rig.peers.handle_answer(&rig.peer, true, rig.now);
    assert_eq!((rig.state(), rig.ask()), (PeerState::Alive, Path::Direct));
}

#[test]
fn a_shard_that_is_late_itself_gives_its_peers_more_time() {
    let mut rig = Rig::new();
    rig.ask();
    rig.wait(5_000, 300);
    assert_eq!((rig.state(), rig.peers.given_up()), (PeerState::Alive, 0));
    assert!(rig.peers.lateness(rig.now) > millis(100));
    rig.wait(60_000, 300);
    assert_eq!(rig.peers.given_up(), 1, "its timeout has a limit");
}

#[test]
fn a_refused_dial_is_judged_as_soon_as_the_witness_has_answered() {
    let mut rig = Rig::new();
    rig.peers.handle_unreachable(&rig.peer, false, rig.now);
    assert_eq!(rig.ask(), Path::Failing);
    rig.testify(Finding::Unreached);
    let (host, is_dead) = (rig.peer.clone(), true);
    assert!(
        rig.wait(0, 0)
            .contains(&PeersOutput::Down { host, is_dead })
    );
}

#[test]
fn a_witness_carries_the_frames_until_the_own_link_works_again() {
    let mut rig = Rig::new();
    rig.ask();
    rig.wait(300, 0);
    rig.testify(Finding::Reached(features::REQUIRED));
    assert_eq!(rig.ask(), Path::Direct, "the peer may only be slow");
    rig.wait(500, 0);
    assert_eq!(rig.ask(), Path::Direct, "the witness had to wait too");
    rig.wait(200, 0);
    assert_eq!((rig.state(), rig.peers.given_up()), (PeerState::Relayed, 0));
    assert!(rig.peers.handle_answer(&rig.peer, true, rig.now));
    assert_eq!(rig.ask(), Path::Direct);
}

#[test]
fn no_witness_carries_frames_in_an_open_ring_or_for_a_refused_peer() {
    for is_open in [false, true] {
        let mut rig = Rig::new();
        match is_open {
            true => rig.peers.is_open = true,
            false => rig.peers.handle_refusal(&rig.peer, rig.now),
        }
        rig.peers.handle_unreachable(&rig.peer, false, rig.now);
        rig.testify(Finding::Reached(features::REQUIRED));
        rig.wait(5_000, 0);
        assert_eq!(rig.state(), PeerState::Down);
    }
}

#[test]
fn a_peer_that_is_down_is_probed_once_a_second_and_forgotten_when_unused() {
    let mut rig = Rig::new();
    rig.ask();
    rig.wait(5_000, 0);
    let ping = PeersOutput::Ping(rig.peer.clone());
    assert_eq!(
        rig.wait(3_000, 0).iter().filter(|it| **it == ping).count(),
        3
    );
    rig.wait(10_000, 0);
    assert!(!rig.peers.is_down(&rig.peer));
    assert_eq!(rig.peers.poll_timeout(), None);
    assert!(rig.peers.states().all(|(host, _)| *host != rig.peer));
    rig.ask();
    assert_eq!(rig.state(), PeerState::Suspect, "it has not answered");
}

/// Regression: an owner answered lookups over its stuck link while their origin had a tunnel.
#[test]
fn the_tunnel_of_a_peer_shortens_the_wait_for_the_own_link() {
    let mut rig = Rig::new();
    rig.peers.handle_tunnel(&rig.peer, rig.now);
    rig.wait(300, 0);
    assert_eq!(rig.ask(), Path::Direct);
    rig.testify(Finding::Reached(features::REQUIRED));
    rig.wait(300, 0);
    assert_eq!(rig.state(), PeerState::Relayed);
}

#[test]
fn writes_in_a_replaced_tunnel_stop_waiting_when_it_ends_soon() {
    for (wait_ms, may_owe) in [(100, true), (60_000, false)] {
        let mut rig = Rig::new();
        rig.peers.handle_unreachable(&rig.peer, false, rig.now);
        rig.testify(Finding::Reached(features::REQUIRED));
        let Path::Tunnel(via) = rig.ask() else {
            panic!("the witness has reached the peer");
        };
        rig.peers.handle_answer(&rig.peer, true, rig.now);
        rig.wait(wait_ms, 0);
        rig.peers.handle_closed(&via, rig.now);
        let stranded = PeersOutput::Stranded(rig.peer.clone());
        assert_eq!(rig.wait(0, 0).contains(&stranded), may_owe);
        assert_eq!(rig.ask(), Path::Direct);
    }
}

/// Regression: after a pause of a second, the next silence of the peer cost three seconds.
#[test]
fn only_repeated_late_answers_give_a_peer_much_more_time() {
    let mut rig = Rig::new();
    let is_given_up_within_1_3_s = |rig: &mut Rig| {
        rig.ask();
        rig.wait(1_300, 0);
        let is_down = rig.peers.is_down(&rig.peer);
        rig.peers.handle_answer(&rig.peer, true, rig.now);
        is_down
    };
    let verdicts = [(); 4].map(|()| is_given_up_within_1_3_s(&mut rig));
    assert_eq!(verdicts, [true, true, false, false]);
}

/// Regression: the news came after `Up`. The roster then forgot the peer, its streams stayed closed, and
/// the slots with transactions never got in sync.
#[test]
fn the_news_of_dropped_frames_comes_before_the_peer_is_up() {
    let mut rig = Rig::new();
    rig.peers.handle_unreachable(&rig.peer, false, rig.now);
    rig.testify(Finding::Down);
    assert_eq!([rig.ask(), rig.ask()], [Path::Down, Path::Down]);
    rig.peers
        .handle_hello(&rig.peer, features::REQUIRED, true, rig.now);
    rig.peers.handle_answer(&rig.peer, true, rig.now);
    rig.ask();
    let outputs = rig.wait(200, 0);
    let is_dropped = |it: &PeersOutput| matches!(it, PeersOutput::Dropped(_));
    let up = outputs
        .iter()
        .position(|it| matches!(it, PeersOutput::Up { .. }));
    let (before, after) = outputs.split_at(up.unwrap());
    assert_eq!(before.iter().filter(|it| is_dropped(it)).count(), 2);
    assert!(!after.iter().any(is_dropped), "{after:?}");
}

#[test]
fn only_its_host_announces_a_probation() {
    let [own, other, linked] = ["a:1", "b:1", "c:1"].map(|it| NodeName::parse(it).unwrap());
    let (now, left) = (Duration::ZERO, Duration::from_secs(9));
    let about = |host: &NodeName| Rumour {
        host: host.clone(),
        finding: Finding::OnProbation(left),
    };
    let mut peers = Peers::new(own.clone(), left);
    peers.handle_hello(&linked, features::REQUIRED, true, now);
    peers.announce_probation(left, |_| true);
    let reply = ReplyTo {
        shard: 0,
        link: 1,
        request: RequestId(0),
    };
    for host in [&other, &linked] {
        peers.handle_rumour(&linked, Some(reply), about(host), now);
    }
    let expected = [
        PeersOutput::Tell(linked.clone(), about(&own)),
        PeersOutput::TellShards(about(&linked)),
        PeersOutput::OnProbation(linked, left),
    ];
    assert_eq!(peers.outputs, expected);
}

#[test]
fn a_peer_that_is_shut_out_is_expected_back_for_a_while_once_a_witness_has_reached_it() {
    let mut rig = Rig::new();
    let state = |rig: &mut Rig| {
        (
            rig.peers.shuts_out(&rig.peer, rig.now),
            rig.peers.is_returning(&rig.peer, rig.now),
        )
    };
    rig.ask();
    rig.wait(1_000, 0);
    assert_eq!(state(&mut rig), (false, false));
    rig.wait(600, 0);
    assert_eq!(state(&mut rig), (true, false));
    let (host, finding) = (rig.peer.clone(), Finding::Reached(features::REQUIRED));
    rig.peers
        .handle_rumour(&rig.witness, None, Rumour { host, finding }, rig.now);
    assert_eq!(state(&mut rig), (true, true));
    rig.wait(600, 0);
    assert_eq!(state(&mut rig), (true, false));
}
