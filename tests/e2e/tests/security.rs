//! Certificates, access rights, limits and hostile input.

mod admin_door;
mod admission;
mod at_rest;
mod certificate_end;
mod client_tls;
mod costly_handshakes;
mod fuzz_corpus;
mod hostile;
mod links_attack;
mod links_between;
mod links_refused;
mod lookup_floods;
mod passwords;
mod plain_network;
mod private_values;
mod rate_limits;
