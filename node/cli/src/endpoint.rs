//! The HTTP server that a command talks to: its address, and the files for TLS.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::{env, fmt};

use clap::Args;
use files::ca::{CA_CERT_FILE, CERT_FILE, KEY_FILE};
use files::exit::Exit;
use http_client::Tls;
use http_client::password::InClear;
use proto::peer::NodeName;

use super::failure::Failure;

#[derive(Args, Clone, Debug)]
pub(crate) struct Endpoint {
    /// The node's admin address, or `https://HOST[:PORT]` for its TLS port; on the node's own host,
    /// any of its addresses. Without TLS, the password goes to another machine only after `http://`
    #[arg(id = "address", short = 'a', long = "node", visible_alias = "admin",
          value_name = "HOST[:PORT]", default_value = DEFAULT, value_parser = Url::parse)]
    pub(crate) url: Url,
    #[command(flatten)]
    pub(crate) tls: TlsArgs,
}

/// `HOST[:PORT]`, with or without a scheme.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Url {
    pub(crate) name: NodeName,
    pub(crate) is_https: bool,
    /// Only a written `http://` lets the password cross a network in the clear.
    pub(crate) in_clear: InClear,
    /// Without one, `name` has the usual port of the scheme.
    has_port: bool,
    /// The address of `name` at which the node has answered.
    pub(crate) found_at: Option<SocketAddr>,
}

#[derive(Args, Clone, Debug, Default)]
pub(crate) struct TlsArgs {
    /// Use TLS, and trust the authorities in this PEM file [default for https: the file in
    /// CHORDITE_TLS_CA]. The password comes from CHORDITE_PASSWORD
    #[arg(long, value_name = "FILE")]
    tls_ca: Option<PathBuf>,
    /// Use TLS with the client identity in this folder (key.pem, cert.pem, ca.pem), for a node with
    /// client_ca
    #[arg(long, value_name = "DIR")]
    tls_identity: Option<PathBuf>,
    /// The files are read once, because they may be pipes.
    #[arg(skip)]
    loaded: Arc<OnceLock<Result<Tls, Failure>>>,
}

impl Endpoint {
    /// The variable alone does not turn TLS on, so that the admin address stays usable beside it.
    pub(crate) const fn has_tls(&self) -> bool {
        self.url.is_https || self.tls.tls_ca.is_some() || self.tls.tls_identity.is_some()
    }

    pub(crate) fn name(&self) -> NodeName {
        match self.has_tls() {
            true => self.url.or_port(TLS_PORT),
            false => self.url.name.clone(),
        }
    }

    pub(crate) fn tls(&self) -> Result<Option<Tls>, Failure> {
        let load = || self.tls.loaded.get_or_init(|| self.tls.load()).clone();
        self.has_tls().then(load).transpose()
    }
}

impl From<NodeName> for Endpoint {
    fn from(name: NodeName) -> Self {
        let (is_https, tls) = (false, TlsArgs::default());
        let url = Url {
            name,
            is_https,
            in_clear: InClear::ThisMachine,
            has_port: true,
            found_at: None,
        };
        Self { url, tls }
    }
}

impl PartialEq for Endpoint {
    fn eq(&self, other: &Self) -> bool {
        (self.name(), self.url.is_https) == (other.name(), other.url.is_https)
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.has_tls() { "https://" } else { "" };
        write!(f, "{scheme}{}", self.name())
    }
}

impl Url {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let (scheme, rest) = text.split_once("://").unwrap_or(("http", text));
        let is_https = scheme.eq_ignore_ascii_case("https");
        let rest = rest.strip_suffix('/').unwrap_or(rest);
        if !is_https && !scheme.eq_ignore_ascii_case("http") || rest.contains(['/', '?', '@']) {
            return Err("give HOST:PORT or https://HOST[:PORT], without a path or a user".into());
        }
        let has_port = rest.contains(':') && !rest.ends_with(']');
        if rest.bytes().all(|it| it.is_ascii_digit()) {
            return Err("give HOST or HOST:PORT, such as 127.0.0.1:7601".into());
        }
        let name = match (has_port, is_https) {
            (true, _) => NodeName::parse(rest),
            (false, true) => NodeName::parse(&format!("{rest}:{TLS_PORT}")),
            (false, false) => NodeName::parse(&format!("{rest}:{ADMIN_PORT}")),
        };
        let name = name.map_err(|error| error.to_string())?;
        Ok(Self {
            name,
            is_https,
            in_clear: InClear::asked(!is_https && text.contains("://")),
            has_port,
            found_at: None,
        })
    }

    /// The address, with this port if none was given.
    pub(crate) fn or_port(&self, port: u16) -> NodeName {
        let (host, _) = self.name.as_str().rsplit_once(':').unwrap_or_default();
        let other = NodeName::parse(&format!("{host}:{port}")).ok();
        other
            .filter(|_| !self.has_port)
            .unwrap_or_else(|| self.name.clone())
    }
}

impl Default for Url {
    fn default() -> Self {
        Self::parse(DEFAULT).expect("the default names a node")
    }
}

impl TlsArgs {
    fn load(&self) -> Result<Tls, Failure> {
        let identity = self.tls_identity.as_ref();
        let variable = env::var_os(CA_VARIABLE).filter(|it| !it.is_empty());
        let ca = self.tls_ca.clone().or(variable.map(PathBuf::from));
        let Some(ca) = ca.or(identity.map(|dir| dir.join(CA_CERT_FILE))) else {
            return Err(Failure::usage(format!(
                "https needs the ca.pem of the ring: name it in --tls-ca or {CA_VARIABLE}"
            )));
        };
        let own = identity.map(|dir| [CERT_FILE, KEY_FILE].map(|file| dir.join(file)));
        Tls::read(&ca, own.as_ref())
            .map_err(|error| Failure::new(Exit::Certificates, format!("cannot use TLS: {error}")))
    }
}

/// The default of the setting `admin_address`.
const DEFAULT: &str = "127.0.0.1:7601";
const ADMIN_PORT: u16 = 7601;

/// The port of `http_address` in the bundles of `init`.
const TLS_PORT: u16 = 7801;

const CA_VARIABLE: &str = "CHORDITE_TLS_CA";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_without_a_port_gets_the_usual_one() {
        let names =
            |text| Url::parse(text).map(|it| [it.name.to_string(), it.or_port(1).to_string()]);
        assert_eq!(names("db1").unwrap(), ["db1:7601", "db1:1"]);
        assert_eq!(names("[::1]").unwrap(), ["[::1]:7601", "[::1]:1"]);
        assert_eq!(names("https://db1").unwrap(), ["db1:7801", "db1:1"]);
        assert_eq!(names("db1:9").unwrap(), ["db1:9", "db1:9"]);
        assert!(names("7601").is_err() && names("").is_err());
    }
}
