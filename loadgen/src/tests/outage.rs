//! Whole runs against RESP servers that die, come back or hand their slots over.

use std::ops::Range;

use driver::plan::credentials::Credentials;
use driver::plan::owners::{Life, Owners};

use super::resp::{converse, nodes};
use super::*;

/// With a login, a server can make a dial fail without giving up its port.
fn writes(arguments: &str) -> Plan {
    let mut plan = plan(&format!("--protocol resp -w 0 --puts 1 {arguments}"));
    plan.credentials = Credentials::new(&plan.protocol, None, Some(b"pw".into())).unwrap();
    plan
}

fn carry_out(plan: Plan) -> Summary {
    run(plan, &Arc::default()).unwrap().summary
}

/// Closes the connection on the commands with these numbers. Logins count as commands.
fn failing_server(down: Range<u64>) -> String {
    let commands = Arc::new(AtomicU64::new(0));
    serve(move |stream| {
        converse(stream, |_| {
            let number = commands.fetch_add(1, Ordering::Relaxed);
            (!down.contains(&number)).then(|| "+OK".to_owned())
        });
    })
}

#[test]
fn dials_to_a_node_that_churn_has_ended_are_counted_apart() {
    for (life, wanted) in [(Life::Changing, (3, 0)), (Life::Up(None), (0, 3))] {
        let mut plan = writes(&format!("-t {} -c 1 -n 50", failing_server(10..14)));
        let name = proto::peer::NodeName::parse(&plan.targets[0].name).unwrap();
        let owners = Owners::new("test", &[(name, 1)]);
        owners.set(0, life, false);
        plan.owners = Some(owners.into());
        let summary = carry_out(plan);
        assert_eq!(
            (
                summary.counts.dials_to_ended,
                summary.error_count("connect")
            ),
            wanted
        );
    }
}

#[test]
fn a_counted_run_ends_with_the_reason_when_its_only_target_dies() {
    side_by_side(["", "--rate 1k"], |pace| {
        let target = failing_server(10..u64::MAX);
        let plan = writes(&format!(
            "-t {target} -c 1 -n 1000000 --deadline 500ms {pace}"
        ));
        let why = carry_out(plan).failure.unwrap();
        assert!(why.contains("gave up") && why.contains(&target), "{why}");
    });
}

#[test]
fn a_counted_run_ends_when_its_only_target_is_silent() {
    let target = serve(|mut stream| while let Ok(1..) = stream.read(&mut [0; 1_000]) {});
    let summary = summary(&format!("-t {target} -w 0 -n 1000000 --deadline 100ms"));
    assert!(summary.failure.unwrap().contains("silent"));
}

#[test]
fn an_outage_is_named_and_not_blamed_on_the_generator() {
    let target = failing_server(10..14);
    // The outage delays requests by 300 ms.
    let plan = writes(&format!(
        "-t {target} -c 1 --depth 1 -n 100 --rate 1k --lag-max 150ms"
    ));
    let Outcome { summary, latency } = run(plan, &Arc::default()).unwrap();
    assert_eq!((summary.outages.len(), &summary.failure), (1, &None));
    let text = table::render(&summary, &latency, &Review::default());
    assert!(text.contains(&format!("OUTAGE: {target} was")), "{text}");
    assert!(!text.contains("the generator limited"), "{text}");
}

#[test]
fn a_target_that_never_completes_a_login_is_named() {
    let silent = serve(|mut stream| while let Ok(1..) = stream.read(&mut [0; 1_000]) {});
    let targets = format!("{},{silent}", failing_server(0..0));
    let load = "-c 2 --rate 100 --duration 300ms --deadline 100ms --keep";
    let summary = carry_out(writes(&format!("-t {targets} {load}")));
    assert!(
        summary.outages.iter().any(|it| it.target == silent),
        "{summary:?}"
    );
}

#[test]
fn the_send_lag_is_judged_again_after_an_outage() {
    let target = failing_server(10..12);
    let mut plan = writes(&format!("-t {target} -c 1 -n 1k --rate 1k"));
    plan.lag_max = Duration::ZERO;
    let summary = carry_out(plan);
    assert_eq!(summary.outages.len(), 1);
    assert!((10..summary.counts.completed).contains(&summary.send_lag.count));
    assert!(summary.bottleneck.reasons.concat().contains("ms late"));
}

#[test]
fn requests_that_an_outage_leaves_unsent_are_not_blamed_on_the_generator() {
    let target = failing_server(10..u64::MAX);
    let summary = carry_out(writes(&format!("-t {target} -c 1 --duration 1s --rate 1k")));
    assert!(summary.counts.unsent > 0);
    assert!(!summary.bottleneck.reasons.concat().contains("never sent"));
}

/// Serves all slots for ten writes, then names a new owner and gives writes the answer `after`.
fn retiring_server(after: fn(new_owner: &str) -> Option<String>) -> String {
    let new_owner = serve(|stream| {
        let host = stream.local_addr().unwrap().to_string();
        converse(stream, |words| match &words[0][..] {
            b"CLUSTER" => Some(nodes(&host)),
            _ => Some("+OK".to_owned()),
        });
    });
    let sets = Arc::new(AtomicU64::new(0));
    serve(move |stream| {
        let host = stream.local_addr().unwrap().to_string();
        converse(stream, |words| match &words[0][..] {
            b"CLUSTER" if sets.load(Ordering::Relaxed) < 10 => Some(nodes(&host)),
            b"CLUSTER" => Some(nodes(&new_owner)),
            b"SET" if sets.fetch_add(1, Ordering::Relaxed) >= 10 => after(&new_owner),
            _ => Some("+OK".to_owned()),
        });
    })
}

#[test]
fn direct_requests_follow_moved_to_a_new_host() {
    for pace in ["", "--rate 2k", "--preload --keys 50"] {
        let target = retiring_server(|new_owner| Some(format!("-MOVED 1 {new_owner}")));
        let summary = carry_out(writes(&format!(
            "-t {target} --direct --threads 2 -n 200 {pace}"
        )));
        let counts = summary.counts;
        assert_eq!((counts.intended, counts.completed), (200, 200), "{pace}");
        assert!(summary.send_lag.count < 200, "a repeat has no send lag");
        assert_eq!(summary.errors, [], "{pace}");
        assert_eq!(counts.redirected == 0, summary.workload.preload, "{pace}");
    }
}

#[test]
fn a_broken_connection_renews_the_slot_map() {
    let target = retiring_server(|_| None);
    let summary = carry_out(writes(&format!("-t {target} --direct -c 1 -n 1k")));
    assert!(summary.counts.completed > 10, "{summary:?}");
    assert_eq!(summary.failure, None);
}
