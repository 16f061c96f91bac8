//! The servers that a scenario measures.

pub(crate) mod admin;
pub(crate) mod etcd;
pub(crate) mod login;
pub(crate) mod ring;
pub(crate) mod rival;
pub(crate) mod subject;
pub(crate) mod valkey;
pub(crate) mod volumes;

use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};

/// Different addresses that are free now. If another program takes one first, the server refuses to start.
fn free_addresses(count: usize) -> io::Result<Vec<SocketAddr>> {
    let listeners = (0..count).map(|_| TcpListener::bind((Ipv4Addr::LOCALHOST, 0)));
    let listeners: Vec<_> = listeners.collect::<io::Result<_>>()?;
    listeners.iter().map(TcpListener::local_addr).collect()
}
