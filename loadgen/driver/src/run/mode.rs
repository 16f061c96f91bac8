//! Asks the ring for its routing and mode before a run.

use std::net::SocketAddr;
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

use http_client::Client;
use http_client::password::Bearer;
use reporting::RingMode;
use serde_json::Value;

use crate::plan::Plan;
use crate::protocol::dialect::{Setup, SetupError};
use crate::protocol::homes::Call;

/// The mode that the admin port of the plan tells, or else the first target that answers. It is
/// `None` if no target tells it.
pub(crate) fn ask(plan: &Plan, setup: &Arc<dyn Setup>) -> Result<Option<RingMode>, SetupError> {
    if let Some(admin) = plan.admin {
        return of_admin(admin).map_err(|error| SetupError(format!("--admin {admin}: {error}")));
    }
    let (tell, told) = mpsc::channel();
    let targets = Vec::from_iter(plan.targets.iter().take(TARGETS_MAX).cloned());
    let (tells_mode, setup) = (setup.tells_mode(), setup.clone());
    let ask = move || {
        let ask = |target| setup.mode(target, Call::dial(target).ok()?).ok();
        tell.send(targets.iter().find_map(ask).flatten())
    };
    // A silent target must not hold up the run, which reports such targets itself.
    let is_asked = tells_mode && thread::Builder::new().spawn(ask).is_ok();
    Ok(is_asked
        .then(|| told.recv_timeout(PATIENCE).ok()?)
        .flatten())
}

fn of_admin(admin: SocketAddr) -> Result<Option<RingMode>, Box<dyn std::error::Error>> {
    let client = Client::new(admin, PATIENCE).with_password(Bearer::from_environment()?);
    let answer = client.ask("GET", "/status", &[])?;
    if !answer.status().is_success() {
        return Err(format!("/status answers {}", answer.status()).into());
    }
    let status: Value = serde_json::from_slice(answer.body())?;
    let text = |value: &Value| {
        value
            .as_str()
            .map_or_else(|| value.to_string(), str::to_owned)
    };
    Ok(RingMode::from_settings(|name| status.get(name).map(text)))
}

const TARGETS_MAX: usize = 3;
const PATIENCE: Duration = Duration::from_secs(2);
