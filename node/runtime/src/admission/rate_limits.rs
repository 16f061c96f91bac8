//! Limits for each client address: requests a second, and open connections. All shards share one
//! table. A connection looks its address up once, when it is accepted. After that each request
//! costs one atomic operation, and nothing if no limit is set.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr};
use std::num::NonZeroU32;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::{Duration, Instant};

use dashmap::DashMap;
use files::config::Config;
use governor::clock::{Clock as _, DefaultClock};
use governor::{DefaultDirectRateLimiter, Quota, RateLimiter};
use tokio::time::sleep;

use crate::limits::{RATE_ADDRESSES_MAX, RATE_LOG_PAUSE, RATE_SWEEP_PAUSE};

/// The limits of a node, and how much of them each address uses.
#[derive(Debug)]
pub(crate) struct RateLimits {
    rules: RwLock<Rules>,
    addresses: DashMap<Source, Arc<Usage>>,
    /// The entry that new addresses share while the table is full.
    shared: RwLock<Arc<Usage>>,
    start: Instant,
    refused_connections: AtomicU64,
    slowed_requests: AtomicU64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Rules {
    quota: Option<Quota>,
    connections_max: Option<NonZeroU32>,
}

/// The service that a client uses. Each has its own limits, so that a busy DHT API client does not
/// lock out the operator on the same host.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Service {
    Api,
    Resp,
    Native,
    Admin,
    Http,
}

/// An admitted connection. Dropping it makes room for another one of the same address.
#[derive(Debug)]
pub(crate) struct Client {
    limits: Arc<RateLimits>,
    usage: Arc<Usage>,
}

/// The client's address has reached its limit of connections.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Refused;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct LimitCounts {
    pub(crate) refused_connections: u64,
    /// Times that a client had to wait.
    pub(crate) slowed_requests: u64,
}

/// A service and a client's address: an IPv4 address, or the /64 network of an IPv6 address,
/// because each customer has at least a whole /64.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Source {
    service: Service,
    address: IpAddr,
}

/// The part of its limits that one source uses.
#[derive(Debug)]
struct Usage {
    /// `None` for the entry that new addresses share.
    source: Option<Source>,
    /// The limiter for requests, and how many may come at once.
    limiter: Option<(DefaultDirectRateLimiter, NonZeroU32)>,
    connections: AtomicU32,
    /// When the last connection ended, in milliseconds since the start.
    left_ms: AtomicU64,
    /// When the source was last named in the log, in milliseconds since the start; 0 if never.
    told_ms: AtomicU64,
}

impl RateLimits {
    pub(crate) fn new(config: &Config) -> Arc<Self> {
        let rules = Rules::of(config);
        Arc::new(Self {
            rules: RwLock::new(rules),
            addresses: DashMap::new(),
            shared: RwLock::new(Arc::new(Usage::new(None, rules.quota))),
            start: Instant::now(),
            refused_connections: AtomicU64::new(0),
            slowed_requests: AtomicU64::new(0),
        })
    }

    /// Admits a connection from `address`; `None` when no limit is set.
    pub(crate) fn admit(
        self: &Arc<Self>,
        service: Service,
        address: IpAddr,
    ) -> Result<Option<Client>, Refused> {
        let rules = self.rules();
        if rules.quota.is_none() && rules.connections_max.is_none() {
            return Ok(None);
        }
        let (usage, open) = self.enter(Source::new(service, address), rules.quota);
        let client = Client {
            limits: Arc::clone(self),
            usage,
        };
        if rules.connections_max.is_some_and(|max| open >= max.get()) {
            self.refused_connections.fetch_add(1, Ordering::Relaxed);
            self.tell(&client.usage, "connections_per_address", "refused");
            return Err(Refused);
        }
        Ok(Some(client))
    }

    /// Removes addresses that have no connection and whose allowance has refilled. Repeats this
    /// until the task is dropped.
    pub(crate) async fn run_sweeps(self: Arc<Self>) {
        loop {
            sleep(RATE_SWEEP_PAUSE).await;
            self.sweep(self.now_ms());
        }
    }

    pub(crate) fn limits_connections(&self) -> bool {
        self.rules().connections_max.is_some()
    }

    pub(crate) fn counts(&self) -> LimitCounts {
        LimitCounts {
            refused_connections: self.refused_connections.load(Ordering::Relaxed),
            slowed_requests: self.slowed_requests.load(Ordering::Relaxed),
        }
    }

    pub(crate) fn renew(&self, config: &Config) {
        let rules = Rules::of(config);
        if rules == self.rules() {
            return;
        }
        *self.rules.write().unwrap_or_else(PoisonError::into_inner) = rules;
        let shared = Arc::new(Usage::new(None, rules.quota));
        *self.shared.write().unwrap_or_else(PoisonError::into_inner) = shared;
        self.addresses.clear();
    }

    fn rules(&self) -> Rules {
        *self.rules.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts a connection of `source` and returns how many there were before. Keeps the entry
    /// locked meanwhile, so that no sweep removes it.
    fn enter(&self, source: Source, quota: Option<Quota>) -> (Arc<Usage>, u32) {
        let counted = |usage: &Arc<Usage>| {
            let before = usage.connections.fetch_add(1, Ordering::Relaxed);
            (Arc::clone(usage), before)
        };
        if let Some(usage) = self.addresses.get(&source) {
            return counted(&usage);
        }
        if self.addresses.len() >= RATE_ADDRESSES_MAX {
            return counted(&self.shared.read().unwrap_or_else(PoisonError::into_inner));
        }
        let made = || Arc::new(Usage::new(Some(source), quota));
        counted(&self.addresses.entry(source).or_insert_with(made))
    }

    fn sweep(&self, now_ms: u64) {
        let refilled = self
            .rules()
            .quota
            .map(|quota| quota.burst_size_replenished_in());
        let rest = refilled.unwrap_or_default().max(RATE_LOG_PAUSE);
        let rest_ms = u64::try_from(rest.as_millis()).unwrap_or(u64::MAX);
        self.addresses.retain(|_, usage| {
            let left_ms = usage.left_ms.load(Ordering::Relaxed);
            usage.connections.load(Ordering::Relaxed) > 0
                || now_ms.saturating_sub(left_ms) < rest_ms
        });
    }

    /// Logs at most one line a minute for each source.
    fn tell(&self, usage: &Usage, setting: &'static str, what: &'static str) {
        let (now_ms, told_ms) = (self.now_ms(), usage.told_ms.load(Ordering::Relaxed));
        let is_recent = Duration::from_millis(now_ms.saturating_sub(told_ms)) < RATE_LOG_PAUSE;
        if told_ms > 0 && is_recent {
            return;
        }
        let (order, now_ms) = (Ordering::Relaxed, now_ms.max(1));
        let is_first = usage
            .told_ms
            .compare_exchange(told_ms, now_ms, order, order);
        if is_first.is_ok() {
            match &usage.source {
                Some(source) => tracing::warn!("{source} is {what}: {setting} is reached"),
                None => tracing::warn!(
                    "new addresses are {what}: {setting} is reached, which they share while \
                     {RATE_ADDRESSES_MAX} other addresses are known"
                ),
            }
        }
    }

    fn now_ms(&self) -> u64 {
        u64::try_from(self.start.elapsed().as_millis()).unwrap_or(u64::MAX)
    }
}

impl Rules {
    fn of(config: &Config) -> Self {
        let quota = config.requests_per_second.map(|rate| {
            let burst = config.burst_size.unwrap_or(rate);
            Quota::per_second(rate).allow_burst(burst)
        });
        Self {
            quota,
            connections_max: config.connections_per_address,
        }
    }
}

impl Client {
    /// Takes `requests` from the allowance of the client's address: all of them, or none if they
    /// are too many. More than `burst_size` count as `burst_size`. The error says how long the
    /// client has to wait.
    pub(crate) fn take(&self, requests: u32) -> Result<(), Duration> {
        let Some((limiter, burst)) = &self.usage.limiter else {
            return Ok(());
        };
        let Some(requests) = NonZeroU32::new(requests.min(burst.get())) else {
            return Ok(());
        };
        match limiter.check_n(requests) {
            Ok(Err(not_until)) => {
                self.limits.slowed_requests.fetch_add(1, Ordering::Relaxed);
                self.limits
                    .tell(&self.usage, "requests_per_second", "slowed");
                Err(not_until.wait_time_from(DefaultClock::default().now()))
            }
            Ok(Ok(())) | Err(_) => Ok(()),
        }
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        let now_ms = self.limits.now_ms();
        self.usage.left_ms.store(now_ms, Ordering::Relaxed);
        self.usage.connections.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Usage {
    fn new(source: Option<Source>, quota: Option<Quota>) -> Self {
        Self {
            source,
            limiter: quota.map(|quota| (RateLimiter::direct(quota), quota.burst_size())),
            connections: AtomicU32::new(0),
            left_ms: AtomicU64::new(0),
            told_ms: AtomicU64::new(0),
        }
    }
}

impl Source {
    fn new(service: Service, address: IpAddr) -> Self {
        let address = match address.to_canonical() {
            IpAddr::V6(address) => {
                IpAddr::V6(Ipv6Addr::from_bits(address.to_bits() & NETWORK_MASK))
            }
            address @ IpAddr::V4(_) => address,
        };
        Self { service, address }
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let service = match self.service {
            Service::Api => "DHT API client",
            Service::Resp => "Redis protocol",
            Service::Native => "native client",
            Service::Admin => "admin client",
            Service::Http => "HTTP client",
        };
        let bits = if self.address.is_ipv6() { "/64" } else { "" };
        write!(f, "{service} {}{bits}", self.address)
    }
}

const NETWORK_MASK: u128 = !0 << 64;

#[cfg(test)]
mod tests {
    use super::*;

    fn limits(rate: u32, burst: u32, connections: u32) -> Arc<RateLimits> {
        RateLimits::new(&Config {
            requests_per_second: NonZeroU32::new(rate),
            burst_size: NonZeroU32::new(burst),
            connections_per_address: NonZeroU32::new(connections),
            ..Config::defaults()
        })
    }

    fn admit(limits: &Arc<RateLimits>, address: &str) -> Result<Option<Client>, Refused> {
        limits.admit(Service::Api, address.parse().unwrap())
    }

    #[test]
    fn without_limits_nothing_is_kept() {
        let limits = limits(0, 0, 0);
        assert!(admit(&limits, "10.0.0.1").unwrap().is_none());
        assert_eq!(limits.counts(), LimitCounts::default());
    }

    #[test]
    fn connections_of_one_address_share_its_allowance() {
        let limits = limits(1, 10, 0);
        let first = admit(&limits, "10.0.0.1").unwrap().unwrap();
        let second = admit(&limits, "::ffff:10.0.0.1").unwrap().unwrap();
        assert_eq!(first.take(6), Ok(()));
        assert_eq!(second.take(4), Ok(()));
        let wait = second.take(2).unwrap_err();
        let range = Duration::from_millis(1500)..=Duration::from_secs(2);
        assert!(range.contains(&wait), "{wait:?}");
        assert_eq!(limits.counts().slowed_requests, 1);
        // More than `burst_size` counts as `burst_size`.
        let other = admit(&limits, "10.0.0.2").unwrap().unwrap();
        assert_eq!((other.take(1000), other.take(0)), (Ok(()), Ok(())));
        assert!(other.take(1).is_err());
        for service in [Service::Native, Service::Admin] {
            let client = limits.admit(service, "10.0.0.1".parse().unwrap());
            assert_eq!(client.unwrap().unwrap().take(10), Ok(()));
        }
    }

    #[test]
    fn connections_are_counted_by_address_and_given_back() {
        let limits = limits(0, 0, 2);
        let first = admit(&limits, "2001:db8::1").unwrap();
        let _second = admit(&limits, "2001:db8::ffff:1").unwrap();
        assert_eq!(admit(&limits, "2001:db8::2").unwrap_err(), Refused);
        assert!(admit(&limits, "2001:db8:0:1::1").is_ok());
        drop(first);
        let third = admit(&limits, "2001:db8::2").unwrap().unwrap();
        assert_eq!(third.take(1_000_000), Ok(()), "requests are not limited");
        assert_eq!(limits.counts().refused_connections, 1);
        let source = third.usage.source.unwrap().to_string();
        assert_eq!(source, "DHT API client 2001:db8::/64");
    }

    #[test]
    fn the_table_is_bounded_and_swept_of_those_at_rest() {
        let limits = limits(1, 120, 0);
        let address = |number: usize| {
            let number = u32::try_from(number).unwrap();
            IpAddr::from(number.to_be_bytes())
        };
        let admit = |number| {
            limits
                .admit(Service::Api, address(number))
                .unwrap()
                .unwrap()
        };
        let stays = admit(0);
        for number in 1..RATE_ADDRESSES_MAX {
            admit(number);
        }
        let late = [admit(RATE_ADDRESSES_MAX), admit(RATE_ADDRESSES_MAX + 1)];
        assert_eq!(late[0].take(120), Ok(()));
        assert!(late[1].take(1).is_err(), "newcomers share what is left");
        assert_eq!(limits.addresses.len(), RATE_ADDRESSES_MAX);
        let now_ms = limits.now_ms();
        limits.sweep(now_ms + 60_000);
        assert_eq!(limits.addresses.len(), RATE_ADDRESSES_MAX);
        limits.sweep(now_ms + 120_000);
        assert_eq!(limits.addresses.len(), 1);
        assert_eq!(stays.take(1), Ok(()));
    }
}
