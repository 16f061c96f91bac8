//! Well-behaved applications stay within the limits that stop floods. `cargo bench --bench footprint` bounds
//! the memory that they take.

mod bulk;
mod files;
mod full_copies;
mod full_ring;
mod handshakes;
mod large_tags;
mod pools;
mod shared_memory;
mod shared_rates;
mod subscribers;
mod waiting;

use std::net::SocketAddr;

use harness::builder::RingBuilder;
use harness::deadline::secs;
use harness::hosts::Hosts;
use harness::resp::Client;
use harness::{endpoint, open_files, ports};

#[test]
fn pools_and_bursts_are_served() {
    // A node gives half of its files to clients, and each client needs two.
    if !open_files::are_available(1_000) {
        return;
    }
    let (hosts, https) = start(&["buffers_max = 32MiB"]);
    pools::idle_redis_clients_give_their_buffers_back(&hosts, 200);
    pools::idle_native_clients_give_their_buffers_back(&hosts, 20);
    pools::all_https_requests_are_answered(https, 200);
    subscribers::all_get_a_burst(&hosts, 200, 100);
    subscribers::a_burst_of_long_messages_closes_no_reader(&hosts, 20, 40);
    handshakes::no_client_waits_for_an_acknowledgement(&hosts, https);
    handshakes::warnings_of_rustls_are_limited(&hosts, 20);
}

#[test]
#[ignore = "long: thousands of connections"]
fn pools_and_bursts_of_ten_times_the_size_are_served() {
    if !open_files::are_available(12_000) {
        return;
    }
    let (hosts, _) = start_alone(&["buffers_max = 32MiB"]);
    pools::idle_redis_clients_give_their_buffers_back(&hosts, 2_000);
    pools::idle_native_clients_give_their_buffers_back(&hosts, 200);
    handshakes::warnings_of_rustls_are_limited(&hosts, 200);
    subscribers::a_burst_of_long_messages_closes_no_reader(&hosts, 200, 40);
    subscribers::a_burst_of_long_messages_closes_no_reader(&hosts, 20, 200);
    drop(hosts);
    let (hosts, _) = start_alone(&[]);
    // The sockets take a whole burst, and the kernel drops packets when they exceed `tcp_mem`. So each has at most 1 GB.
    for (subscribers, messages) in [(1_000, 100), (200, 1_000), (4_000, 50)] {
        subscribers::all_get_a_burst(&hosts, subscribers, messages);
    }
}

/// Node.js sends the first message of all handshakes before it continues any. That has to fit into the deadline of 5 s.
#[test]
#[ignore = "long: thousands of connections"]
fn an_https_pool_of_ten_times_the_size_is_served() {
    if !open_files::are_available(8_000) {
        return;
    }
    let (_hosts, https) = start_alone(&["buffers_max = 32MiB"]);
    pools::all_https_requests_are_answered(https, 2_000);
}

#[test]
fn idle_clients_give_their_buffers_back_with_epoll_and_without_tls() {
    let hosts = RingBuilder::new(1).set(&["io_driver = epoll"]).start();
    pools::idle_redis_clients_give_their_buffers_back(&hosts, 20);
}

fn start(settings: &[&str]) -> (Hosts, SocketAddr) {
    start_with_https(RingBuilder::new(3).set(settings).busy())
}

/// Thousands of clients need the whole machine: if they wait seconds for a core, the node takes them for stalled.
fn start_alone(settings: &[&str]) -> (Hosts, SocketAddr) {
    start_with_https(RingBuilder::new(3).set(settings).alone())
}

/// The ring of `init`, and the HTTPS port of its first host.
fn start_with_https(ring: RingBuilder) -> (Hosts, SocketAddr) {
    let mut hosts = ring.set(&endpoint::tls_settings()).plan();
    let https = SocketAddr::from(([127, 0, 0, 1], ports::reserve(1)));
    hosts.plans[0]
        .settings
        .push(format!("http_address = {https}"));
    hosts.start(0..3);
    hosts.wait_in_sync();
    (hosts, https)
}

fn client(hosts: &Hosts, host: usize) -> Client {
    Client::at(hosts.endpoint(host), secs(60))
}

/// The authority of the certificate that clients see.
fn authority() -> String {
    let certificate = endpoint::tls_settings()[0].trim_start_matches("client_cert=");
    certificate.replace("cert.pem", "ca.pem")
}
