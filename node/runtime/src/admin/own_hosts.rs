//! The host names under which the admin server answers. A web page in an operator's browser can
//! point its own name at this node's address and then read the answers (DNS rebinding). Its
//! requests carry that name, so the server refuses names that are not the node's. It accepts every
//! IP address: the attack does not work with those.

use std::net::IpAddr;

use axum::http::header::HOST;
use axum::http::{HeaderMap, Version};
use files::config::Config;

/// The names under which a node answers HTTP requests.
#[derive(Clone, Debug)]
pub struct OwnHosts(Vec<String>);

impl OwnHosts {
    /// The names of this machine and those in `config`.
    #[must_use]
    pub fn of(config: &Config) -> Self {
        let machine = rustix::system::uname();
        let machine = machine.nodename().to_string_lossy().into_owned();
        let own = [
            "localhost".to_owned(),
            machine,
            config.advertise.host().into(),
        ];
        let named = config.admin_names.iter().map(|name| name.host().to_owned());
        let named = named.chain(config.admin_hosts.iter().cloned());
        Self(own.into_iter().chain(named).collect())
    }

    /// The first name in the `Host` headers that is not the node's. A request without `Host` does
    /// not come from a browser.
    #[must_use]
    pub fn stranger(&self, headers: &HeaderMap) -> Option<String> {
        let named = headers.get_all(HOST).into_iter();
        let named = named.map(|host| String::from_utf8_lossy(host.as_bytes()).into_owned());
        named.into_iter().find(|host| !self.has(host))
    }

    fn has(&self, authority: &str) -> bool {
        let host = match authority.rsplit_once(':') {
            Some((host, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => host,
            _ => authority,
        };
        let bare = host
            .strip_prefix('[')
            .and_then(|host| host.strip_suffix(']'));
        if bare.unwrap_or(host).parse::<IpAddr>().is_ok() {
            return true;
        }
        let host = host.strip_suffix('.').unwrap_or(host);
        self.0.iter().any(|own| own.eq_ignore_ascii_case(host))
    }
}

/// Checks that a request names one host, as RFC 9112 demands in section 3.2. Otherwise a proxy and the node could take
/// it for different hosts. HTTP/1.0 may name none.
pub fn check_host_count(version: Version, headers: &HeaderMap) -> Result<(), &'static str> {
    match headers.get_all(HOST).iter().count() {
        0 if version >= Version::HTTP_11 => Err("a request of HTTP/1.1 needs a `Host` header"),
        0 | 1 => Ok(()),
        _ => Err("a request has at most one `Host` header"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_names_and_addresses_are_known_with_any_port() {
        let hosts = OwnHosts(vec!["localhost".into(), "node1.example.org".into()]);
        for host in [
            "localhost",
            "LOCALHOST:7601",
            "localhost.:1",
            "node1.example.org",
            "127.0.0.1:7601",
            "192.0.2.1",
            "[::1]:7601",
            "[2001:db8::1]",
        ] {
            assert!(hosts.has(host), "{host}");
        }
        for host in [
            "",
            ":7601",
            "evil.example",
            "evil.example:7601",
            "node1.example.org.evil.example",
            "localhost:7601.evil.example",
            "127.0.0.1.evil.example",
            "127.0.0.1@evil.example",
            "2130706433",
        ] {
            assert!(!hosts.has(host), "{host}");
        }
    }
}
