//! A client of a ring for the command line: over HTTP, or with an identity over the native API. It
//! blocks, and sends one request at a time, each with a deadline.

mod dht;
mod kv;
mod native;
mod socket;

use std::borrow::Cow;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use files::exit::Exit;
use proto::key::Key;
use proto::message::{Failed, FailureCode, Route, Stored};
use proto::peer::NodeName;
use proto::version::Version;
use redis_commands::packed::Type;
use runtime::stored_line;

use super::collection;
use super::key::Keys;
use crate::admin::AdminArgs;
use crate::endpoint::{Endpoint, TlsArgs, Url};
use crate::failure::Failure;
use crate::print::count;
use crate::{duration, print};
use dht::DhtClient;
use kv::KvClient;
pub(crate) use native::NativeClient;

/// The node to talk to, the API and the time limit.
#[derive(Args, Clone, Debug)]
pub(crate) struct ClientArgs {
    /// The node's admin or DHT API address, `https://HOST[:PORT]` for its TLS port, or with
    /// --identity its name; on the node's own host, any of its addresses [default: 127.0.0.1:7601,
    /// with --identity 127.0.0.1:7501]
    #[arg(short = 'a', long = "node", visible_alias = "address", value_name = "HOST[:PORT]",
          value_parser = Url::parse)]
    address: Option<Url>,
    #[command(flatten)]
    tls: TlsArgs,
    /// Use the native API with the client identity in this folder (key.pem, cert.pem, ca.pem)
    #[arg(long, value_name = "DIR")]
    identity: Option<PathBuf>,
    /// Give up after this time (500ms, 10s, 1m)
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = duration::parse)]
    timeout: Duration,
}

#[derive(Debug)]
pub(crate) enum Client {
    /// Over HTTP, at the admin address or the TLS port.
    Kv(KvClient),
    Dht(DhtClient),
    /// Over the native API, with mutual TLS.
    Native(Box<NativeClient>),
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct NewValue<'a> {
    pub(crate) key: &'a Keys,
    /// Lifetime in seconds; 0 keeps the value until it is deleted.
    pub(crate) ttl_s: u32,
    /// At most `value_max` bytes.
    pub(crate) value: &'a [u8],
    /// The hash that the answer has to carry, if the protocol has one.
    pub(crate) sha256: Option<&'a str>,
}

#[derive(Debug)]
pub(crate) struct Got {
    /// A collection is in its packed form.
    pub(crate) value: Vec<u8>,
    pub(crate) of: Type,
    pub(crate) version: String,
    /// The time of its expiry, or `never`.
    pub(crate) expires: String,
    /// RPCs and timeouts of the lookup; HTTP does not report them.
    pub(crate) route: Option<String>,
}

#[derive(Debug)]
pub(crate) struct Written {
    /// The report for people, one line.
    pub(crate) said: String,
    pub(crate) version: String,
}

impl From<AdminArgs> for ClientArgs {
    fn from(node: AdminArgs) -> Self {
        Self {
            address: Some(node.address.url),
            tls: node.address.tls,
            identity: None,
            timeout: node.timeout,
        }
    }
}

impl ClientArgs {
    /// The node's HTTP server. With an identity and without TLS, `address` belongs to the native
    /// API, so this is the default admin address.
    pub(crate) fn admin(&self) -> AdminArgs {
        let url = self.address.clone().unwrap_or_default();
        let mut address = Endpoint {
            url,
            tls: self.tls.clone(),
        };
        if self.identity.is_some() && !address.has_tls() {
            address.url = Url::default();
        }
        AdminArgs {
            address,
            timeout: self.timeout,
        }
    }

    pub(crate) fn connect(&self) -> Result<Client, Failure> {
        let admin = self.admin();
        let Some(dir) = &self.identity else {
            return self.connect_http(admin);
        };
        let name = match &self.address {
            Some(url) if url.is_https => admin.name()?,
            Some(url) => url.or_port(known(DEFAULT_PEER).port()),
            None => known(DEFAULT_PEER),
        };
        let mut node = admin;
        if !node.address.has_tls() {
            node.address = name.clone().into();
        }
        let connect = |name: &NodeName| NativeClient::connect(name, dir, self.timeout);
        let client = connect(&name).or_else(|failure| match failure.exit {
            // The address may be another port of the node: ask there for the node's name.
            Exit::Network => connect(&node.name().map_err(|_| failure)?),
            _ => Err(failure),
        });
        Ok(Client::Native(Box::new(client?)))
    }

    /// Prefers HTTP: the DHT API cannot delete, and reports a failed read as an absent value.
    fn connect_http(&self, node: AdminArgs) -> Result<Client, Failure> {
        let Some(error) = node.obstacle()? else {
            return Ok(Client::Kv(KvClient(node)));
        };
        let api = match &self.address {
            _ if node.address.has_tls() => return Err(error.into()),
            Some(url) if error.is_other_port() => url.name.clone(),
            None if error.is_unreachable() => known(DEFAULT_API),
            _ => return Err(error.into()),
        };
        let client = DhtClient::connect(&api, self.timeout).map_err(|_| error)?;
        eprintln!(
            "warning: no admin server answers, so the DHT API at {api} is used: values without \
             --ttl get ttl_default, and a failed read looks like an absent value"
        );
        Ok(Client::Dht(client))
    }
}

impl Client {
    pub(crate) fn ring(&self) -> Result<String, Failure> {
        let ring = match self {
            Self::Kv(kv) => kv.ring(),
            Self::Dht(_) => None,
            Self::Native(native) => Some(native.ring()),
        };
        ring.ok_or_else(|| {
            Failure::usage("this address does not tell the name of its ring: give --ring")
        })
    }

    /// Reads the newest value of a name; `None` when it is absent.
    pub(crate) fn get(&mut self, keys: &Keys) -> Result<Option<Got>, Failure> {
        // In this order, a value that another client's `put` moves meanwhile is still found.
        let former = keys.former.map_or(Ok(None), |key| self.read_key(&key))?;
        let found = former.into_iter().chain(self.read_key(&keys.current)?);
        Ok(found.max_by_key(|got| Version::parse(&got.version)))
    }

    /// Stores a value, and then deletes the one at the former key, which would come back when the
    /// new one ends. The DHT API cannot delete it.
    pub(crate) fn put(&mut self, new: &NewValue<'_>) -> Result<Written, Failure> {
        let written = self.put_current(new)?;
        if let Some(former) = &new.key.former
            && !matches!(self, Self::Dht(_))
        {
            self.delete_key(former).map_err(|failure| {
                let what = "the value is stored, but an older one may be left; put it again";
                Failure::new(failure.exit, format!("{what}: {}", failure.message))
            })?;
        }
        Ok(written)
    }

    /// Deletes the value of a name; `None` when it is absent.
    pub(crate) fn delete(&mut self, keys: &Keys) -> Result<Option<Written>, Failure> {
        // In this order, a failure in between does not uncover the former value.
        let former = keys.former.map_or(Ok(None), |key| self.delete_key(&key))?;
        Ok(self.delete_key(&keys.current)?.or(former))
    }

    fn read_key(&mut self, key: &Key) -> Result<Option<Got>, Failure> {
        match self {
            Self::Kv(kv) => kv.get(key),
            Self::Dht(dht) => dht.get(key),
            Self::Native(native) => native.get(key),
        }
    }

    fn put_current(&mut self, new: &NewValue<'_>) -> Result<Written, Failure> {
        match self {
            Self::Kv(kv) => kv.put(new),
            Self::Dht(dht) => dht.put(new),
            Self::Native(native) => {
                let stored = native.put(new)?;
                let said = stored_line(new.value.len(), &stored, new.ttl_s);
                Ok(Written::new(&said, &stored))
            }
        }
    }

    fn delete_key(&mut self, key: &Key) -> Result<Option<Written>, Failure> {
        match self {
            Self::Kv(kv) => kv.delete(key),
            Self::Dht(_) => Err(dht::cannot("delete")),
            Self::Native(native) => {
                let deleted = native.delete(key)?;
                Ok(deleted.map(|stored| Written::new("deleted", &stored)))
            }
        }
    }
}

impl Got {
    pub(crate) fn shown(&self) -> Cow<'_, [u8]> {
        match self.of {
            Type::String => print::value(&self.value),
            of => collection::lines(of, &self.value).into_bytes().into(),
        }
    }

    /// Version, expiry and route of the value, on one line.
    pub(crate) fn about(&self) -> String {
        let (version, expires) = (&self.version, &self.expires);
        let route = self.route.iter().map(|route| format!(", {route}"));
        let of = match self.of {
            Type::String => String::new(),
            of => format!("{}, ", of.name()),
        };
        format!("{of}version {version}, expires {expires}") + &route.collect::<String>()
    }
}

impl Written {
    fn new(what: &str, stored: &Stored) -> Self {
        let version = stored.version.to_string();
        let (hosts, route) = (count(stored.hosts, "host"), shown_route(&stored.route));
        Self {
            said: format!("{what}: version {version} on {hosts}, {route}"),
            version,
        }
    }
}

fn shown_route(route: &Route) -> String {
    let cached = if route.cached {
        ", owner from the arc cache"
    } else {
        ""
    };
    let (hops, timeouts) = (count(route.rpcs, "hop"), count(route.timeouts, "timeout"));
    format!("{hops}, {timeouts}{cached}")
}

fn refused(failed: &Failed) -> Failure {
    let exit = match failed.code {
        FailureCode::Invalid => Exit::Usage,
        FailureCode::Forbidden => Exit::Certificates,
        FailureCode::MemoryFull | FailureCode::StorageFull | FailureCode::StorageFailed => {
            Exit::Storage
        }
        FailureCode::Overloaded
        | FailureCode::NoRoute
        | FailureCode::NotMember
        | FailureCode::TooFewHosts
        | FailureCode::Unknown => Exit::Network,
    };
    Failure::new(exit, format!("the node says: {}", failed.reason))
}

fn known(address: &str) -> NodeName {
    NodeName::parse(address).expect("a default names a node")
}

const DEFAULT_API: &str = "127.0.0.1:7401";
const DEFAULT_PEER: &str = "127.0.0.1:7501";
