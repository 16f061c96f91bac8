//! The net of shards in memory cannot read a node's configuration, because the engine knows no files.
//! This test keeps its own settings true.

use engine::core::Builder;
use engine::testnet::{Plan, Reads};
use files::config::{Config, Flag};
use harness::deployed;
use proto::features;

#[test]
fn the_net_in_memory_has_the_settings_of_a_node() {
    let mut init = deployed::lines(3);
    init.extend(["data_dir=data", "bootstrap_expect=all"].map(String::from));
    let leased = [&init[..], &["reads=leased".into()]].concat();
    let confirmed = Plan {
        reads: Reads::Confirmed,
        ..Plan::new(3, 2)
    };
    for (plan, lines) in [
        (confirmed, init),
        (Plan::new(3, 2), leased),
        (Plan::without_init(3, 2), vec!["data_dir=none".into()]),
    ] {
        let lines = REQUIRED.into_iter().chain(lines.iter().map(String::as_str));
        let flags = Vec::from_iter(lines.map(|line| Flag::set(line).unwrap()));
        let node = Config::load(None, [], &flags).unwrap();
        let (net, hello) = (plan.builder((0, 0)), plan.hello(0));
        let choices = |builder: &Builder| {
            let routing = (
                builder.kademlia.is_some(),
                builder.has_proximity,
                builder.hosts_wanted,
            );
            let reads = (builder.has_local_reads, builder.leases);
            (
                routing,
                reads,
                builder.doubt_rules,
                builder.founding_rule,
                builder.eviction,
            )
        };
        assert_eq!(
            choices(&net),
            choices(&runtime::builder(net.config.clone(), &node))
        );
        // These bits only describe a node in reports.
        let described = features::PROXIMITY | features::CONFIRMED_READS | features::LEASED_READS;
        assert_eq!(hello.features, node.features() & !described);
        assert_eq!(hello.copies, node.copy_rules());
        assert_eq!(plan.sync, node.data_dir.is_some().then_some(node.fsync));
        assert_eq!(net.config.request_deadline, node.request_deadline);
        assert_eq!(net.config.copies.repair_delay, node.repair_delay);
    }
}

const REQUIRED: [&str; 5] = [
    "hostkey=key.pem",
    "hostcert=cert.pem",
    "ca_cert=ca.pem",
    "p2p_address=127.0.0.1:9000",
    "shards=2",
];
