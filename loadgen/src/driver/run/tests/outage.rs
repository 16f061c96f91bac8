//! Whole runs against RESP servers that die, come back or hand their slots over.

use std::ops::Range;

use super::resp::converse;
use super::*;
use crate::commands::churn::owners::{Life, Owners};
use crate::protocol::login::Credentials;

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
        let owners = Owners::new("test", &[], 1);
        owners.set(0, life);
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
