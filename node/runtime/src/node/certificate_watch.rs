//! Loads the node's certificates again when they are replaced on disk. Also warns in the log when
//! one expires within 30 days: at the start and then once a day.

use std::sync::Arc;
use std::time::Duration;

use files::trust::{Expiry, Stamps};
use files::utc::{self, wall_clock};
use tokio::time::sleep;

use super::Node;

pub(super) async fn run(node: Arc<Node>) {
    let (mut notices, mut client_notices) = (Notices::default(), Notices::default());
    let mut last = node.current().identity.stamps.clone();
    let mut refused = None;
    loop {
        let current = node.current();
        notices.look(&current.identity.expiry, "not ready", wall_clock());
        if let Some(clients) = &current.identity.clients {
            client_notices.look(&clients.expiry, "clients refuse this node", wall_clock());
        }
        let stamps = Stamps::of(&current.config);
        // The files may still be being written: wait until two checks in a row find them unchanged.
        let is_due = stamps == last && node.is_serving();
        if is_due && stamps != current.identity.stamps && Some(&stamps) != refused.as_ref() {
            match node.renew_identity().await {
                Ok(Some(error)) => {
                    tracing::error!("clients still get the old certificate: {error}");
                }
                Ok(None) => {
                    let end = utc::show(node.current().identity.expiry.end().as_secs());
                    tracing::info!("new certificates are in use, valid until {end}");
                }
                Err(error) => {
                    tracing::error!(
                        "the new certificates are not used, the old ones stay: {error}"
                    );
                    refused = Some(stamps.clone());
                }
            }
        }
        last = stamps;
        // Read the wall clock regularly: it may be set at any time, and no timer notices that.
        let left = current.identity.expiry.end().saturating_sub(wall_clock());
        let left = if left.is_zero() { LOOK_PAUSE } else { left };
        sleep(left.min(LOOK_PAUSE)).await;
    }
}

/// Decides when to log the expiry of a certificate again.
#[derive(Default)]
struct Notices {
    /// The last line: the certificate's end, when the line was logged, and whether the end had
    /// passed.
    told: Option<(Duration, Duration, bool)>,
}

impl Notices {
    /// `effect` tells what happens when the end has passed.
    fn look(&mut self, expiry: &Expiry, effect: &str, now: Duration) {
        let has_passed = expiry.has_passed(now);
        let is_told = self.told.is_some_and(|(end, at, had_passed)| {
            end == expiry.end() && had_passed == has_passed && now.saturating_sub(at) < PAUSE
        });
        let Some(notice) = expiry.notice(now).filter(|_| !is_told) else {
            return;
        };
        if has_passed {
            tracing::error!("{effect}: {notice}");
        } else {
            tracing::warn!("{notice}");
        }
        self.told = Some((expiry.end(), now, has_passed));
    }
}

/// Time between two lines about the same expiry.
const PAUSE: Duration = Duration::from_secs(86_400);

/// Longest time between two checks of the clock and the files.
const LOOK_PAUSE: Duration = Duration::from_secs(2);
