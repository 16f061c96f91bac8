//! The client sides of the protocols. They encode and parse, and do no I/O.

pub(crate) mod dht;
pub(crate) mod dialect;
pub(crate) mod echo;
pub(crate) mod homes;
pub(crate) mod login;
pub(crate) mod memcached;
pub(crate) mod native;
pub(crate) mod resp;
pub(crate) mod tls;
