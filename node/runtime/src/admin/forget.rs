//! `POST /forget`: the ring stops showing a host as down, and replaces its copies without `repair_delay`.

use std::sync::Arc;

use axum::extract::State;
use axum::http::StatusCode;
use data::peers;
use proto::peer::NodeName;
use serde::Deserialize;

use super::survey::Survey;
use super::{Query, Refusal, bad};
use crate::node::{Node, roster};

#[derive(Deserialize)]
pub(super) struct ForgetQuery {
    /// `HOST` or `HOST:PORT`.
    host: String,
}

pub(super) async fn post(
    State(node): State<Arc<Node>>,
    Query(query): Query<ForgetQuery>,
) -> Result<String, Refusal> {
    let host = find(&Survey::take(&node).await?, query.host.trim())?;
    let said = format!(
        "{host} is forgotten; its copies still count towards majorities until other hosts replace them"
    );
    tracing::info!("{said}");
    node.input(move |core, now| core.forget(&host, now)).await?;
    Survey::take(&node).await?;
    roster::store(&node).await.map_err(|error| {
        let why = format!(
            "the host is forgotten, but {} was not saved: {error}",
            peers::FILE
        );
        Refusal(StatusCode::INSUFFICIENT_STORAGE, why)
    })?;
    Ok(said + "\n")
}

/// The host that the operator means. One that is gone already counts, so the command can be repeated.
fn find(survey: &Survey, text: &str) -> Result<NodeName, Refusal> {
    let spellings = |port| {
        [
            text.to_owned(),
            format!("{text}:{port}"),
            format!("[{text}]:{port}"),
        ]
    };
    let is_meant = |name: &NodeName| {
        spellings(name.port())
            .iter()
            .any(|it| NodeName::parse(it).as_ref() == Ok(name))
    };
    let running = Vec::from_iter(
        survey
            .hosts()
            .keys()
            .filter_map(|it| NodeName::parse(it).ok()),
    );
    let down = Vec::from_iter(survey.down().into_iter().filter(|it| !running.contains(it)));
    let mut gone = survey.reports.values().flat_map(|it| it.gone.keys());
    let why = match Vec::from_iter(down.iter().filter(|it| is_meant(it)))[..] {
        [host] => return Ok((*host).clone()),
        [first, ..] => {
            return Err(bad(&format!(
                "several nodes of {text} are down: add the port, as in {first}"
            )));
        }
        [] if running.iter().any(is_meant) => {
            format!("{text} is in the ring: to retire it, run `chordite leave` there")
        }
        [] => match gone.find(|it| is_meant(it)) {
            Some(host) => return Ok(host.clone()),
            None => format!("{text:?} is not among the hosts that are down: see `chordite ring`"),
        },
    };
    Err(Refusal(StatusCode::CONFLICT, why))
}
