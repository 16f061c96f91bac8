//! The kinds of ring that meet the faults: the columns of their table.

use std::net::SocketAddr;

use harness::builder::RingBuilder;
use harness::endpoint::{self, Endpoint};

use super::stock::Stock;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Mode {
    /// The ring of `chordite init`, on hosts with two cores. It has 32 virtual nodes a host, a synced
    /// log and TLS for clients, ranks and confirmed reads.
    Init,
    /// A ring that names `minority = serve`.
    Serve,
}

impl Mode {
    pub(super) fn ring(self, hosts: usize) -> RingBuilder {
        self.ring_with(hosts, &[])
    }

    /// The `shortcuts` are settings that save time. The ring of `init` takes none.
    pub(super) fn ring_with(self, hosts: usize, shortcuts: &[&str]) -> RingBuilder {
        match self {
            Self::Init => RingBuilder::new(hosts)
                .set(&["shards=2"])
                .set(&endpoint::tls_settings()),
            Self::Serve => RingBuilder::without_init(hosts).set(shortcuts),
        }
    }

    pub(super) fn endpoint(self, address: SocketAddr) -> Endpoint {
        Endpoint {
            address,
            has_tls: self == Self::Init,
        }
    }

    /// Fills a ring of three hosts or more.
    pub(super) fn stock(self, endpoint: Endpoint) -> Stock {
        let mut stock = Stock::fill(endpoint);
        stock.may_lag = self == Self::Serve;
        stock
    }
}
