//! Surveys of hosts whose first answer takes four round trips, as over a new link.

use super::*;
use crate::peer::RingParams;

type Results = Vec<(Peer, Option<Duration>)>;

fn peers(count: usize) -> Vec<Peer> {
    let params = RingParams {
        ring: "test".into(),
        successors: 1,
        virtual_nodes_max: 1,
        value_max: 1,
    };
    let name = |port| NodeName::parse(&format!("a:{port}")).unwrap();
    let peer = |port| Peer::derive(&params, &name(port), 0).unwrap();
    (1..=count).map(peer).collect()
}

/// Runs until nothing is due. Returns the surveys that have ended, and the most pings in flight.
fn run(
    proximity: &mut Proximity<usize>,
    now: &mut Duration,
    round_trip: impl Fn(&NodeName) -> Option<Duration>,
) -> (Vec<(usize, Results)>, usize) {
    let (mut done, mut most, mut linked) = (Vec::new(), 0, Vec::new());
    let mut answers = BTreeMap::new();
    loop {
        while let Some(output) = proximity.poll_output() {
            match output {
                ProximityOutput::Done(key, results) => done.push((key, results)),
                ProximityOutput::Ping(to, id) => {
                    let trips = if linked.contains(&to) { 1 } else { 4 };
                    linked.push(to.clone());
                    answers.extend(round_trip(&to).map(|it| ((*now + it * trips, id), to)));
                }
            }
        }
        most = most.max(answers.len());
        let arrival = answers.keys().next().map(|it| it.0);
        let Some(next) = arrival.into_iter().chain(proximity.poll_timeout()).min() else {
            return (done, most);
        };
        *now = next;
        if arrival == Some(next) {
            let ((_, id), from) = answers.pop_first().unwrap();
            assert!(proximity.handle_answer(id, &from, *now));
        }
        proximity.handle_timeout(*now);
    }
}

fn ms_by_port(host: &NodeName) -> u64 {
    host.as_str()[2..].parse().unwrap()
}

#[test]
fn a_survey_measures_without_the_handshake_and_within_its_bounds() {
    let (mut proximity, mut now) = (Proximity::new(RequestIds::new(0, 0, 0), 1), Duration::ZERO);
    let peers = peers(48);
    for (key, part) in peers.chunks(16).enumerate() {
        proximity.survey(key, part.to_vec(), now);
    }
    let round_trip = |host: &NodeName| {
        let ms = ms_by_port(host);
        (ms != 7).then(|| Duration::from_millis(10 * ms))
    };
    let (mut done, most) = run(&mut proximity, &mut now, round_trip);
    done.sort_by_key(|it| it.0);
    let results = done.into_iter().flat_map(|it| it.1);
    assert!(results.eq(peers.iter().map(|it| (it.clone(), round_trip(it.name())))));
    assert_eq!((most, proximity.probes()), (PROBES_MAX, 48));
    assert!(now >= 47 * PROBE_PAUSE);

    proximity.survey(3, peers[40..].to_vec(), now);
    assert!(matches!(
        proximity.poll_output(),
        Some(ProximityOutput::Done(3, _))
    ));
    assert_eq!(proximity.probes(), 48, "the results are shared");
    proximity.survey(4, peers[6..7].to_vec(), now + PROBE_PAUSE);
    assert_eq!(proximity.probes(), 49, "a silent host is probed again");
}

#[test]
fn probing_stops_for_an_hour_if_all_hosts_are_equally_far() {
    let (mut proximity, mut now) = (Proximity::new(RequestIds::new(0, 0, 0), 1), Duration::ZERO);
    let round_trip = |host: &NodeName| match ms_by_port(host) {
        3 => Some(Duration::from_millis(9)),
        port => Some(Duration::from_micros(200 + 10 * port)),
    };
    for _ in 0..2 {
        let before = proximity.probes();
        for (key, part) in peers(160).chunks(16).enumerate() {
            proximity.survey(key, part.to_vec(), now);
        }
        let (done, _) = run(&mut proximity, &mut now, round_trip);
        assert_eq!((done.len(), proximity.probes() - before), (10, 16));
        assert!(proximity.is_flat(now));
        now += LIFETIME;
    }
}

#[test]
fn a_search_ends_at_a_candidate_among_the_nearest_eighth() {
    let (mut proximity, mut now) = (Proximity::new(RequestIds::new(0, 0, 0), 1), Duration::ZERO);
    let round_trip = |host: &NodeName| Some(Duration::from_millis(ms_by_port(host) % 20 + 1));
    let peers = peers(32);
    proximity.survey(0, peers[..16].to_vec(), now);
    run(&mut proximity, &mut now, round_trip);
    proximity.search(1, peers[16..].to_vec(), now);
    let (done, _) = run(&mut proximity, &mut now, round_trip);
    assert!(done[0].1.iter().map(|it| &it.0).eq(&peers[16..20]));
}
