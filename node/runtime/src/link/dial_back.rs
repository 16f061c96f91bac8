//! In an open ring any host can make a certificate for any name. So a node that dials us is trusted
//! only if it has the key that we find when we dial its name.
//!
//! Two nodes that check each other do not wait for each other: a link is up for its dialler with the
//! other side's Hello, and only the frames after that wait.

use std::rc::Rc;

use proto::peer::NodeName;

use super::Links;
use super::session::PeerLink;

/// Refuses an accepted link unless its peer is the node at `name`.
pub(super) async fn verify(links: &Rc<Links>, accepted: &PeerLink, name: &NodeName) {
    let own = links.own_link(name);
    if let Some(own) = &own {
        own.settled.opened().await;
    }
    match own.filter(|own| own.is_up()) {
        Some(own) if own.has_key_of(accepted) => {}
        Some(_) => accepted.refuse(&format!(
            "{name} is another node's name: a different key answers there"
        )),
        None => accepted.refuse(&format!(
            "the name {name} is not confirmed: no member answers there"
        )),
    }
}
