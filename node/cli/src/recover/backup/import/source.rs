//! The servers that an import reads: the one in the URL, or all primaries of its cluster.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use files::exit::Exit;
use redis::{
    Client, ClientTlsConfig, Connection, ConnectionAddr, ConnectionInfo, ErrorKind,
    IntoConnectionInfo as _, RedisError, TlsCertificates, cmd,
};

use crate::failure::Failure;
use crate::start::bundle;

#[derive(Args, Debug)]
pub(super) struct SourceArgs {
    /// `redis://[USER:PASSWORD@]HOST[:PORT][/DATABASE]`, or `rediss://` for TLS. Without a database it
    /// copies all. The password may be in `REDISCLI_AUTH` instead
    #[arg(value_name = "URL")]
    source: String,
    /// The certificate of the source's authority, if the system does not know it
    #[arg(long, value_name = "FILE")]
    source_ca: Option<PathBuf>,
    /// A client certificate for the source
    #[arg(long, value_name = "FILE", requires = "source_key")]
    source_cert: Option<PathBuf>,
    /// The key of that certificate
    #[arg(long, value_name = "FILE", requires = "source_cert")]
    source_key: Option<PathBuf>,
}

pub(super) struct Server {
    client: Client,
    pub(super) databases: Vec<Database>,
}

pub(super) struct Database {
    pub(super) number: u32,
    pub(super) keys: u64,
    /// Whether some of its hashes have fields with lifetimes of their own.
    pub(super) has_field_expiries: bool,
}

impl SourceArgs {
    pub(super) fn servers(&self) -> Result<Vec<Server>, Failure> {
        // The message must not repeat the URL, which may have a password.
        let wrong = |_| {
            Failure::usage(
                "the source must be a URL such as redis://HOST:6379; write special characters of a password as %XX",
            )
        };
        let mut info = self.source.as_str().into_connection_info().map_err(wrong)?;
        let password = || {
            std::env::var("REDISCLI_AUTH")
                .ok()
                .filter(|it| !it.is_empty())
        };
        info.redis.password = info.redis.password.or_else(password);
        let has_database = redis::parse_redis_url(&self.source)
            .is_some_and(|it| it.path().len() > 1 && it.has_host());
        let only = has_database.then_some(std::mem::take(&mut info.redis.db));
        let first = self.server(info.clone())?;
        let mut servers = Vec::new();
        for (host, port) in first.primaries()? {
            let mut info = info.clone();
            if let ConnectionAddr::Tcp(own_host, own_port)
            | ConnectionAddr::TcpTls {
                host: own_host,
                port: own_port,
                ..
            } = &mut info.addr
            {
                *own_port = port;
                if !host.is_empty() {
                    *own_host = host;
                }
            }
            servers.push(self.server(info)?);
        }
        if servers.is_empty() {
            servers.push(first);
        }
        for server in &mut servers {
            let listed = server.info("keyspace")?;
            let all = listed.lines().filter_map(Database::parse);
            server.databases = all
                .filter(|it| only.is_none_or(|only| only == i64::from(it.number)))
                .collect();
        }
        Ok(servers)
    }

    fn server(&self, info: ConnectionInfo) -> Result<Server, Failure> {
        let read = |file: &Option<PathBuf>| {
            let text = file.as_deref().map(bundle::read).transpose();
            text.map(|it| it.map(String::into_bytes))
        };
        let own = read(&self.source_cert)?.zip(read(&self.source_key)?);
        let certificates = TlsCertificates {
            client_tls: own.map(|(client_cert, client_key)| ClientTlsConfig {
                client_cert,
                client_key,
            }),
            root_cert: read(&self.source_ca)?,
        };
        let client = match (&certificates.client_tls, &certificates.root_cert) {
            (None, None) => Client::open(info),
            _ => Client::build_with_tls(info, certificates),
        };
        let unusable = |error| {
            Failure::usage(format!(
                "the source's certificates need PEM files and a URL with rediss://: {error}"
            ))
        };
        Ok(Server {
            client: client.map_err(unusable)?,
            databases: Vec::new(),
        })
    }
}

impl Server {
    pub(super) fn connect(&self) -> Result<Connection, Failure> {
        let connect = || {
            let connection = self.client.get_connection_with_timeout(CONNECT_TIME_MAX)?;
            connection.set_read_timeout(Some(REPLY_TIME_MAX))?;
            connection.set_write_timeout(Some(REPLY_TIME_MAX))?;
            Ok(connection)
        };
        connect().map_err(|error| self.failed(&error))
    }

    pub(super) fn failed(&self, error: &RedisError) -> Failure {
        let hint = match (error.kind(), error.code()) {
            (ErrorKind::AuthenticationFailed, _) | (_, Some("NOAUTH")) => {
                "; put its password into the URL or into REDISCLI_AUTH"
            }
            (ErrorKind::IoError, _) if error.to_string().contains("certificate") => {
                "; name its authority with --source-ca, and a client certificate with --source-cert"
            }
            (ErrorKind::IoError, _) => "; check its address, and whether it needs rediss://",
            _ => "",
        };
        let address = &self.client.get_connection_info().addr;
        Failure::new(
            Exit::Network,
            format!("cannot read the source {address}: {error}{hint}"),
        )
    }

    fn info(&self, section: &str) -> Result<String, Failure> {
        cmd("INFO")
            .arg(section)
            .query(&mut self.connect()?)
            .map_err(|error| self.failed(&error))
    }

    /// The hosts and ports of the nodes with slots; none if the server is in no cluster.
    fn primaries(&self) -> Result<Vec<(String, u16)>, Failure> {
        if !self.info("cluster")?.contains("cluster_enabled:1") {
            return Ok(Vec::new());
        }
        let ranges: Vec<Vec<redis::Value>> = cmd("CLUSTER")
            .arg("SLOTS")
            .query(&mut self.connect()?)
            .map_err(|error| self.failed(&error))?;
        let primary = |range: &Vec<redis::Value>| {
            let [host, port, ..] = range.get(2)?.as_sequence()? else {
                return None;
            };
            let host: Option<String> = redis::from_redis_value(host).ok()?;
            Some((
                host.unwrap_or_default(),
                redis::from_redis_value(port).ok()?,
            ))
        };
        let all: Option<std::collections::BTreeSet<_>> = ranges.iter().map(primary).collect();
        let unknown = || {
            Failure::new(
                Exit::Network,
                "cannot parse the source's answer to CLUSTER SLOTS",
            )
        };
        Ok(all.ok_or_else(unknown)?.into_iter().collect())
    }
}

impl Database {
    /// Reads a line such as `db0:keys=5,expires=1,subexpiry=0`.
    fn parse(line: &str) -> Option<Self> {
        let (number, fields) = line.trim().strip_prefix("db")?.split_once(':')?;
        let field = |name: &str| {
            fields
                .split(',')
                .find_map(|it| it.strip_prefix(name)?.parse::<u64>().ok())
        };
        Some(Self {
            number: number.parse().ok()?,
            keys: field("keys=")?,
            has_field_expiries: field("subexpiry=").or_else(|| field("keys_with_volatile_items="))
                > Some(0),
        })
    }
}

const CONNECT_TIME_MAX: Duration = Duration::from_secs(10);
const REPLY_TIME_MAX: Duration = Duration::from_secs(60);
