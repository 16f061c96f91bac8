//! A client of a ring for the command line: over HTTP, or with an identity over the native API. It
//! blocks, and sends one request at a time, each with a deadline.

mod dht;
mod kv;
mod native;
mod socket;

use std::borrow::Cow;
use std::path::{Path, PathBuf};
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
    /// The node's admin address, `https://HOST[:PORT]` for its TLS port, or with
    /// --identity its name; on the node's own host, any of its addresses [default: 127.0.0.1:7601,
    /// with --identity 127.0.0.1:7501]. Without TLS, the password goes to another machine only after `http://`
    #[arg(short = 'a', long = "node", visible_alias = "address", value_name = "HOST[:PORT]",
          value_parser = Url::parse)]
    address: Option<Url>,
    #[command(flatten)]
    tls: TlsArgs,
    /// Use the native API with the client identity in this folder (key.pem, cert.pem, ca.pem)
    #[arg(long, value_name = "DIR")]
    identity: Option<PathBuf>,
    /// Use the DHT API at --node [default: 127.0.0.1:7401]. It cannot delete, values without --ttl get
    /// ttl_default, and a failed read looks like an absent value
    #[arg(long, conflicts_with_all = ["identity", "tls_ca", "tls_identity"])]
    dht_api: bool,
    /// Also use the key that a name above 32 bytes had in format 1, its SHA-256, in a new ring. That is
    /// for values from a backup of a ring that once had format 1
    #[arg(long)]
    format_1_keys: bool,
    /// Give up after this time (500ms, 10s, 1m)
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = duration::parse)]
    timeout: Duration,
}

#[derive(Debug)]
pub(crate) struct Client {
    api: Api,
    /// Whether the user has asked for the former keys of long names. Otherwise the node decides.
    has_former_keys: bool,
}

#[derive(Debug)]
enum Api {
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
            dht_api: false,
            format_1_keys: false,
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
        let api = match &self.identity {
            Some(dir) => self.connect_native(dir)?,
            None if self.dht_api => self.connect_dht()?,
            None => self.connect_http()?,
        };
        Ok(Client {
            api,
            has_former_keys: self.format_1_keys,
        })
    }

    fn connect_native(&self, dir: &Path) -> Result<Api, Failure> {
        let admin = self.admin();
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
        Ok(Api::Native(Box::new(client?)))
    }

    fn connect_http(&self) -> Result<Api, Failure> {
        let node = self.admin();
        match node.obstacle()? {
            None => Ok(Api::Kv(KvClient(node))),
            Some(error) if error.is_other_port() && !node.address.has_tls() => {
                Err(Failure::from(error).and("a port of the DHT API needs --dht-api"))
            }
            Some(error) => Err(error.into()),
        }
    }

    fn connect_dht(&self) -> Result<Api, Failure> {
        let name = match &self.address {
            Some(url) if url.is_https => return Err(dht::cannot("use TLS")),
            Some(url) => url.or_port(known(DEFAULT_API).port()),
            None => known(DEFAULT_API),
        };
        DhtClient::connect(&name, self.timeout).map(Api::Dht)
    }
}

impl Client {
    pub(crate) fn ring(&self) -> Result<String, Failure> {
        let ring = match &self.api {
            Api::Kv(kv) => kv.ring(),
            Api::Dht(_) => None,
            Api::Native(native) => Some(native.ring()),
        };
        ring.ok_or_else(|| {
            Failure::usage("this address does not tell the name of its ring: give --ring")
        })
    }

    /// Reads the newest value of a name; `None` when it is absent.
    pub(crate) fn get(&mut self, keys: &Keys) -> Result<Option<Got>, Failure> {
        // In this order, a value that another client's `put` moves meanwhile is still found.
        let former = self.former(keys).map_or(Ok(None), |it| self.read(it))?;
        let found = former
            .into_iter()
            .chain(self.read(Record::At(keys.current))?);
        Ok(found.max_by_key(|got| Version::parse(&got.version)))
    }

    /// Stores a value, and then deletes the one at the former key, which would come back when the
    /// new one ends. The DHT API cannot delete it.
    pub(crate) fn put(&mut self, new: &NewValue<'_>) -> Result<Written, Failure> {
        let written = self.put_current(new)?;
        if let Some(former) = self.former(new.key)
            && !matches!(self.api, Api::Dht(_))
        {
            self.remove(former).map_err(|failure| {
                let what = "the value is stored, but an older one may be left; put it again";
                Failure::new(failure.exit, format!("{what}: {}", failure.message))
            })?;
        }
        Ok(written)
    }

    /// Deletes the value of a name; `None` when it is absent.
    pub(crate) fn delete(&mut self, keys: &Keys) -> Result<Option<Written>, Failure> {
        // In this order, a failure in between does not uncover the former value.
        let former = self.former(keys).map_or(Ok(None), |it| self.remove(it))?;
        Ok(self.remove(Record::At(keys.current))?.or(former))
    }

    /// The record that a long name may have from format 1. In any other ring, its key belongs to another value.
    fn former(&self, keys: &Keys) -> Option<Record> {
        let key = keys.former?;
        match &self.api {
            _ if self.has_former_keys => Some(Record::At(key)),
            Api::Kv(_) => Some(Record::OfFormat1(key)),
            Api::Native(native) => native.may_have_format_1().then_some(Record::At(key)),
            // Other clients of the DHT API often use hashes as keys, and it tells nothing about the ring.
            Api::Dht(_) => None,
        }
    }

    fn read(&mut self, record: Record) -> Result<Option<Got>, Failure> {
        match &mut self.api {
            Api::Kv(kv) => kv.get(record),
            Api::Dht(dht) => dht.get(&record.key()),
            Api::Native(native) => native.get(&record.key()),
        }
    }

    fn put_current(&mut self, new: &NewValue<'_>) -> Result<Written, Failure> {
        match &mut self.api {
            Api::Kv(kv) => kv.put(new),
            Api::Dht(dht) => dht.put(new),
            Api::Native(native) => {
                let stored = native.put(new)?;
                let said = stored_line(new.value.len(), &stored, new.ttl_s);
                Ok(Written::new(&said, &stored))
            }
        }
    }

    fn remove(&mut self, record: Record) -> Result<Option<Written>, Failure> {
        match &mut self.api {
            Api::Kv(kv) => kv.delete(record),
            Api::Dht(_) => Err(dht::cannot("delete")),
            Api::Native(native) => {
                let deleted = native.delete(&record.key())?;
                Ok(deleted.map(|stored| Written::new("deleted", &stored)))
            }
        }
    }
}

/// The record that a read or a delete means.
#[derive(Clone, Copy)]
enum Record {
    At(Key),
    /// It counts as absent in a ring that has never had format 1. Only the HTTP API can ask that.
    OfFormat1(Key),
}

impl Record {
    const fn key(self) -> Key {
        let (Self::At(key) | Self::OfFormat1(key)) = self;
        key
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
