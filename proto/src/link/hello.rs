//! Checks the identity of the peer, by its verified certificate and its Hello.

use rustls::CommonState;

use super::error::role_name;
use super::{LinkError, Side, server_name};
use crate::features;
use crate::founding_id::Told;
use crate::identity::{self, CertIdentity};
use crate::message::{Hello, Role};
use crate::tls::{ALPN, is_for_host};

/// Reads the identity from the peer's verified certificate. It must be of our ring. If we dialled,
/// it must be a node's, and that of the node we dialled.
pub(super) fn certified(
    tls: &CommonState,
    side: &Side,
    ours: &Hello,
    difficulty: Option<u8>,
) -> Result<CertIdentity, LinkError> {
    if tls.alpn_protocol() != Some(ALPN) {
        return Err(LinkError::OtherProtocol);
    }
    let chain = tls.peer_certificates().unwrap_or_default();
    let leaf = chain.first().ok_or(LinkError::NoCertificate)?;
    let theirs = identity::read(leaf).map_err(LinkError::Identity)?;
    if *theirs.ring != *ours.params.ring {
        return Err(other_ring(ours, &theirs.ring));
    }
    difficulty.map_or(Ok(()), |it| crate::work::check(leaf, it))?;
    let Side::Dialled(dialled) = side else {
        return Ok(theirs);
    };
    let got = theirs.name.clone();
    if theirs.role != Role::Node {
        return Err(LinkError::NotANode { got });
    }
    if let Some(dialled) = dialled
        && (*dialled != theirs.name || !is_for_host(leaf, &server_name(dialled)?))
    {
        let dialled = dialled.clone();
        return Err(LinkError::WrongNode { dialled, got });
    }
    Ok(theirs)
}

/// Checks that the peer's Hello agrees with its certificate and with our own Hello. The name of the
/// ring must always be the same, its parameters only between nodes.
pub(super) fn check(
    ours: &Hello,
    theirs: &Hello,
    told: Told,
    cert: &CertIdentity,
) -> Result<(), LinkError> {
    if theirs.name != cert.name || theirs.role != cert.role {
        return Err(LinkError::HelloMismatch {
            said: format!("{} {}", role_name(theirs.role), theirs.name),
            certified: format!("{} {}", role_name(cert.role), cert.name),
        });
    }
    if theirs.params.ring != ours.params.ring {
        return Err(other_ring(ours, &theirs.params.ring));
    }
    if theirs.role == Role::Client || ours.role == Role::Client {
        return Ok(());
    }
    if theirs.features & features::REQUIRED != features::REQUIRED {
        return Err(LinkError::OldNode);
    }
    let (our, their) = (&ours.params, &theirs.params);
    let (own, other) = (our.virtual_nodes_max, their.virtual_nodes_max);
    for (what, ours, theirs) in [
        ("successors", our.successors.into(), their.successors.into()),
        ("virtual_nodes_max", own.into(), other.into()),
        ("value_max", our.value_max, their.value_max),
    ] {
        if ours != theirs {
            return Err(LinkError::OtherParams { what, ours, theirs });
        }
    }
    let routing = |hello: &Hello| match hello.features & features::KADEMLIA {
        0 => "chord",
        _ => "kademlia",
    };
    if routing(ours) != routing(theirs) {
        return Err(LinkError::OtherRouting {
            ours: routing(ours),
            theirs: routing(theirs),
        });
    }
    let [ours, theirs] = [ours, theirs].map(|hello| match hello.features & features::MAJORITY {
        0 => "serve",
        _ => "refuse",
    });
    if ours != theirs {
        return Err(LinkError::OtherMinority {
            is_peer_blank: told == Told::Blank,
            ours,
            theirs,
        });
    }
    Ok(())
}

fn other_ring(ours: &Hello, theirs: &str) -> LinkError {
    LinkError::OtherRing {
        ours: ours.params.ring.to_string(),
        theirs: theirs.to_owned(),
    }
}
