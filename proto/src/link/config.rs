//! The settings that all links of a node or client share: its TLS configurations and its Hello.

use std::sync::Arc;

use super::error::role_name;
use crate::copy_rules::CopyRules;
use crate::features;
use crate::frame::PROTOCOL_VERSION;
use crate::identity::{self, IdentityError};
use crate::limits::VALUE_BYTES_MAX;
use crate::message::{Hello, Role};
use crate::peer::RingParams;
use crate::tls::{Expiry, LinkPems, TlsSetup, Trust};

/// The settings that all links of a node or client share.
#[derive(Debug)]
pub struct LinkConfig {
    pub(super) tls: TlsSetup,
    pub(super) hello: Hello,
    /// The protocol version to send in Hello and Refuse, and to expect of peers. Only tests change
    /// it.
    pub(super) version: u8,
}

impl LinkConfig {
    /// Builds the TLS configurations. The ring, name and role in `hello` must be those of the
    /// certificate.
    pub fn new(pems: &LinkPems, hello: Hello) -> Result<Arc<Self>, IdentityError> {
        let tls = TlsSetup::new(pems)?;
        as_configured("ring", &tls.own.ring, &*hello.params.ring)?;
        as_configured("node", &tls.own.name, &hello.name)?;
        let role = role_name;
        as_configured("role", role(tls.own.role), role(hello.role))?;
        Ok(Arc::new(Self {
            tls,
            hello,
            version: PROTOCOL_VERSION,
        }))
    }

    /// Like `new`, for a client, whose Hello is made from its certificate. The ring's parameters in
    /// this Hello are defaults that no node compares; the client learns the real ones from
    /// `Link::peer_hello`.
    pub fn for_client(pems: &LinkPems) -> Result<Arc<Self>, IdentityError> {
        let own = identity::read_pem(&pems.cert_chain)?;
        let hello = Hello {
            role: own.role,
            name: own.name,
            params: RingParams {
                ring: own.ring.into(),
                successors: 16,
                virtual_nodes_max: 64,
                value_max: VALUE_BYTES_MAX as u32,
            },
            copies: CopyRules::default(),
            features: features::LONG_VALUES,
        };
        as_configured("role", role_name(hello.role), role_name(Role::Client))?;
        Self::new(pems, hello)
    }

    /// Checks that nodes with the same CA certificates accept our own certificate now: it is signed
    /// by one of these CAs, within its dates, and allowed for this use.
    pub fn check_own(&self) -> Result<(), IdentityError> {
        self.tls.check_own()
    }

    /// The earliest end of validity in our own certificate chain, the CA's certificate included.
    pub fn expiry(&self) -> Result<Expiry, IdentityError> {
        self.tls.expiry()
    }

    /// The certificates that peers may show.
    #[must_use]
    pub fn trust(&self) -> &Trust {
        &self.tls.clients
    }

    /// The work that peers have to show, if the ring is open.
    #[must_use]
    pub fn difficulty(&self) -> Option<u8> {
        self.tls.clients.difficulty
    }

    /// The Hello that this side sends.
    #[must_use]
    pub const fn hello(&self) -> &Hello {
        &self.hello
    }
}

fn as_configured<T: PartialEq<U> + ToString + ?Sized, U: ToString + ?Sized>(
    what: &'static str,
    certified: &T,
    configured: &U,
) -> Result<(), IdentityError> {
    if certified == configured {
        return Ok(());
    }
    Err(IdentityError::NotAsConfigured {
        what,
        certified: certified.to_string(),
        configured: configured.to_string(),
    })
}
