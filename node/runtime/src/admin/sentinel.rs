//! The discovery of Redis Sentinel. Every node is a sentinel, and names itself as the master while
//! it can serve or relay. Otherwise it reaches no node that can, so it names none.

use std::sync::Arc;

use files::config::Config;
use proto::peer::NodeName;
use redis_commands::channels::SWITCH_MASTER;
use redis_commands::{bulks, reply};

use super::{cluster, serving};
use crate::aside::rule;
use crate::cluster::{Host, SlotMap, own_host};
use crate::front::resp::question::Discovery;
use crate::node::Node;

/// Writes the reply to a subcommand. All but `MASTERS` have the name of a `service`.
pub(super) async fn write(
    node: &Arc<Node>,
    (part, service): (Discovery, &[u8]),
    is_resp3: bool,
    out: &mut Vec<u8>,
) {
    let config = &node.current().config;
    let service = services(config).find(|it| it.as_bytes() == service);
    let own = own_host(config, config.resp_address);
    match (part, service) {
        (Discovery::Address, Some(_)) if serving::is_usable(node).await => {
            reply::array(out, 2);
            let words = [own.address, own.port.to_string()];
            bulks::extend(out, words.iter().map(String::as_bytes));
        }
        (Discovery::Address, _) => out.extend(if is_resp3 { &b"_\r\n"[..] } else { b"*-1\r\n" }),
        (Discovery::MyId, _) => reply::bulk(out, own.id.as_bytes()),
        (Discovery::Masters, _) => {
            let master = Master::of(node, own).await;
            reply::array(out, services(config).count());
            services(config).for_each(|name| master.write(name, is_resp3, out));
        }
        (_, None) => reply::error(
            out,
            &format!("ERR No such master with that name: use {}", config.ring),
        ),
        (Discovery::Master, Some(name)) => Master::of(node, own).await.write(name, is_resp3, out),
        (Discovery::Replicas, Some(_)) => reply::array(out, 0),
        (Discovery::Sentinels, Some(_)) if serving::is_aside(node).await => {
            reply::error(out, &format!("NOREPLICAS {}", rule::REFUSAL));
        }
        (Discovery::Sentinels, Some(_)) => {
            let map = cluster::at_hand(node).await;
            reply::array(out, others(map.as_deref()).len());
            for host in others(map.as_deref()) {
                // Older versions of go-redis dial the name.
                let name = format!("{}:{}", host.address, host.port);
                write_instance((&name, "sentinel"), host, &[], is_resp3, out);
            }
        }
    }
}

/// Tells this node's subscribers of `+switch-master` to use it in place of a lost host. They may
/// wait for that host for ever otherwise.
pub(super) async fn announce(node: &Node, lost: &NodeName) {
    let config = &node.current().config;
    let Host { address, port, .. } = own_host(config, config.resp_address);
    for name in services(config) {
        // The port of the lost host is not known. Clients read only the new address.
        let text = format!("{name} {} {port} {address} {port}", lost.host());
        let told = node.run_all(move |it| {
            it.api
                .subscribers
                .announce(&it.shell, SWITCH_MASTER, text.as_bytes());
        });
        let _ = told.await;
    }
}

struct Master {
    host: Host,
    is_usable: bool,
    other_sentinels: usize,
}

impl Master {
    async fn of(node: &Arc<Node>, host: Host) -> Self {
        Self {
            host,
            other_sentinels: others(cluster::at_hand(node).await.as_deref()).len(),
            is_usable: serving::is_usable(node).await,
        }
    }

    fn write(&self, name: &str, is_resp3: bool, out: &mut Vec<u8>) {
        let flags = match self.is_usable {
            true => "master",
            false => "s_down,o_down,master",
        };
        let others = self.other_sentinels.to_string();
        let fields = [
            ["role-reported", "master"],
            ["config-epoch", "0"],
            ["num-slaves", "0"],
            ["num-other-sentinels", &others],
            ["quorum", "1"],
        ];
        write_instance((name, flags), &self.host, &fields, is_resp3, out);
    }
}

fn write_instance(
    (name, flags): (&str, &str),
    host: &Host,
    further: &[[&str; 2]],
    is_resp3: bool,
    out: &mut Vec<u8>,
) {
    let port = host.port.to_string();
    let fields = [
        ["name", name],
        ["ip", &host.address],
        ["port", &port],
        ["runid", &host.id],
        ["flags", flags],
    ];
    reply::map(out, fields.len() + further.len(), is_resp3);
    let words = fields.iter().chain(further).flatten();
    bulks::extend(out, words.map(|it| it.as_bytes()));
}

/// The other hosts. Nodes tell each other only their cluster ports, which answer `SENTINEL` too.
fn others(map: Option<&SlotMap>) -> &[Host] {
    map.map_or(&[], |it| &it.hosts[1..])
}

/// The names of the service: that of the ring, and the default of many clients.
fn services(config: &Config) -> impl Iterator<Item = &str> {
    let usual = Some("mymaster").filter(|it| *it != config.ring);
    [config.ring.as_str()].into_iter().chain(usual)
}
