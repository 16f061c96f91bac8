//! The rule for a node that is aside: **it refuses each request, or ends the stream, unless the answer is about itself.**
//!
//! This module lists the answers about the node itself, so a new command or page is refused until it is added here.
//!
//! | asked | refused by |
//! |---|---|
//! | a key, in any protocol | the engine, which names the missing hosts. The DHT API has no errors, and closes the connection |
//! | a lookup | the engine: `node/engine/src/gateway/majority.rs` |
//! | any other command of Redis, and subscriptions | `front::resp::dismissal` |
//! | any other page | `admin::serving::guard` |
//! | a watch | its next read of the key |

use axum::http::{Method, Uri};

/// Whether a command of Redis concerns only the connection or the node. `CLUSTER` and `SENTINEL` then describe a node
/// without slots, because client libraries move on at these answers, and some give up at an error.
pub(crate) fn is_own_command(name: &str, part: &[u8]) -> bool {
    const NAMES: &str = "asking auth client cluster command config discard echo exec hello host: info multi ping \
        post punsubscribe quit readonly readwrite reset role script select sentinel slowlog sunsubscribe time \
        unsubscribe unwatch";
    let counts_keys = name == "cluster" && part.eq_ignore_ascii_case(b"COUNTKEYSINSLOT");
    NAMES.split(' ').any(|it| it == name) && !counts_keys
}

/// Whether a page concerns only the node, or is left to the engine. `/ring` shows which hosts the node reaches. With
/// `/found` and `/accept-loss` an operator lets it go on without the others, and `/leave` has its own checks.
pub(crate) fn admits_page(method: &Method, uri: &Uri) -> bool {
    const NAMES: &str =
        "accept-loss found leave livez log-level metrics openapi.json readyz reload ring status";
    let mut parameters = uri.query().unwrap_or_default().split('&');
    match uri.path().split('/').nth(1).unwrap_or_default() {
        "" | "kv" => true,
        "backup" => method != Method::POST && parameters.any(|it| it.starts_with("copies=")),
        name => NAMES.split(' ').any(|it| it == name),
    }
}

/// The reason of each refusal.
pub(crate) const REFUSAL: &str = "this node reaches no majority, so its slots are in doubt, and nothing was \
    changed: use another node, or see `chordite ring`";
