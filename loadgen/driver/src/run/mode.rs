//! Asks the ring for its routing and its promises before a run.

use std::net::SocketAddr;
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

use http_client::Client;
use http_client::password::Bearer;
use reporting::RingMode;
use serde_json::Value;

use crate::plan::{Plan, Protocol};
use crate::protocol::dialect::{Promises, Setup, SetupError};
use crate::protocol::homes::Call;

/// The promises that the admin port of the plan tells, or else the first target that answers.
pub(crate) fn ask(plan: &Plan, setup: &Arc<dyn Setup>) -> Result<Promises, SetupError> {
    if let Some(admin) = plan.admin {
        return of_admin(admin, plan)
            .map_err(|error| SetupError(format!("--admin {admin}: {error}")));
    }
    let (tell, told) = mpsc::channel();
    let targets = Vec::from_iter(plan.present_targets().take(TARGETS_MAX).cloned());
    let (tells_mode, setup) = (setup.tells_mode(), setup.clone());
    let ask = move || {
        let ask = |target| setup.mode(target, Call::dial(target).ok()?).ok();
        tell.send(targets.iter().find_map(ask))
    };
    // A silent target must not hold up the run, which reports such targets itself.
    let is_asked = tells_mode && thread::Builder::new().spawn(ask).is_ok();
    Ok(is_asked
        .then(|| told.recv_timeout(PATIENCE).ok()?)
        .flatten()
        .unwrap_or_default())
}

/// Whether all targets say that they have evicted nothing.
pub(crate) fn deny_eviction(plan: &Plan, setup: &dyn Setup) -> bool {
    let ask = |target| setup.mode(target, Call::dial_within(target, PATIENCE)?);
    plan.targets
        .iter()
        .all(|target| ask(target).is_ok_and(|it| it.denies_eviction))
}

fn of_admin(admin: SocketAddr, plan: &Plan) -> Result<Promises, Box<dyn std::error::Error>> {
    let client = Client::new(admin, PATIENCE).with_password(Bearer::from_environment()?);
    let answer = client
        .with_clear(plan.in_clear)
        .ask("GET", "/status", &[])?;
    if !answer.status().is_success() {
        return Err(format!("/status answers {}", answer.status()).into());
    }
    let status: Value = serde_json::from_slice(answer.body())?;
    let text = |value: &Value| {
        value
            .as_str()
            .map_or_else(|| value.to_string(), str::to_owned)
    };
    let kept_for_s = match status["eviction"] == "allkeys-lru" {
        true => Some(0),
        false => status["ttl_default_s"]
            .as_u64()
            .filter(|_| plan.protocol == Protocol::Dht),
    };
    Ok(Promises {
        denies_eviction: false,
        mode: RingMode::from_settings(|name| status.get(name).map(text)),
        kept_for: kept_for_s.map(Duration::from_secs),
    })
}

const TARGETS_MAX: usize = 3;
const PATIENCE: Duration = Duration::from_secs(2);
