//! The client sides of the protocols.

pub(crate) mod dht;
pub(crate) mod dialect;
pub(crate) mod echo;
pub(crate) mod error_kind;
pub(crate) mod homes;
pub(crate) mod login;
pub(crate) mod memcached;
pub(crate) mod native;
pub(crate) mod resp;
pub(crate) mod tls;
