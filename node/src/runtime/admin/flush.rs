//! `FLUSHDB`, for nodes that `chordite dev` has started: removes all values of the ring.
//!
//! Every node deletes the keys that it owns, as if a client had asked for it, so that copies and
//! logs learn of it. Clients of Redis Cluster send the command to every node themselves. For other
//! clients this node does so.

use std::sync::Arc;

use axum::http::StatusCode;
use futures_util::future::try_join_all;
use proto::key::Key;
use proto::message::Request;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::{Refusal, cluster, doubt, kv};
use crate::engine::operators::member::explain_doubt;
use crate::engine::store::ScanCursor;
use crate::runtime::cluster::Host;
use crate::runtime::limits::ADMIN_DEADLINE;
use crate::runtime::node::control::Call;
use crate::runtime::node::{NoAnswer, Node};

/// Removes the values of this node, and unless the client asks each node, those of all others. The
/// error is a reply for the client.
pub(super) async fn run(node: &Arc<Node>, is_cluster: bool) -> Result<(), String> {
    if !node.current().config.is_dev {
        let why = "ERR only nodes that `chordite dev` has started can remove all values at once";
        return Err(why.into());
    }
    if !is_cluster {
        let late = |error: NoAnswer| format!("TRYAGAIN {error}");
        let mut hosts = super::hosts(node).await.map_err(late)?;
        doubt::add_to(node, &mut hosts).await;
        let mut states = hosts.iter().filter_map(|member| member.host.as_ref());
        if let Some(host) = states.find(|host| host.slots_in_doubt > 0) {
            return Err(format!(
                "NOREPLICAS {}",
                explain_doubt(host.slots_in_doubt, &host.awaited)
            ));
        }
        let map = cluster::current(node).await.map_err(late)?;
        // The first host is this one.
        try_join_all(map.hosts.iter().skip(1).map(ask)).await?;
    }
    let removed = remove_own(node).await;
    removed.map_err(|Refusal(_, why)| format!("TRYAGAIN some values are left: {why}"))
}

/// Lets another node remove its values.
async fn ask(Host { address, port, .. }: &Host) -> Result<(), String> {
    let exchange = async {
        let mut stream = BufReader::new(TcpStream::connect((address.as_str(), *port)).await?);
        stream.write_all(b"FLUSHDB\r\n").await?;
        let mut answer = String::new();
        stream.read_line(&mut answer).await?;
        std::io::Result::Ok(answer)
    };
    let why = match timeout(ADMIN_DEADLINE, exchange).await {
        Ok(Ok(answer)) if answer.starts_with('+') => return Ok(()),
        Ok(Ok(answer)) => answer.trim_end().to_owned(),
        Ok(Err(error)) => error.to_string(),
        Err(_) => NoAnswer::Late.to_string(),
    };
    Err(format!(
        "TRYAGAIN the node at {address}:{port} has not removed all its values: {why}"
    ))
}

/// Deletes all keys that this node owns.
async fn remove_own(node: &Node) -> Result<(), Refusal> {
    for core in 0..node.cores.len() {
        let mut next = Some(ScanCursor::at(0));
        while let Some(from) = next {
            let page = node.ask(core, |reply| Call::Keys(from, reply)).await?;
            let delete = |key: Key| kv::ask(node, Request::delete(key));
            try_join_all(page.keys.into_iter().map(delete)).await?;
            next = page.next;
        }
        let report = node.ask(core, Call::Report).await?;
        if report.doubt.in_doubt + report.copies.unserved > 0 {
            let why = "some slots are in doubt or not served yet";
            return Err(Refusal(StatusCode::SERVICE_UNAVAILABLE, why.into()));
        }
    }
    Ok(())
}
