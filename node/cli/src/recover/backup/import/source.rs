//! The address, the login and the certificates of an import's source.

use std::io;
use std::net::{SocketAddr, TcpStream, ToSocketAddrs as _};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use http_client::password::InClear;
use redis::{ConnectionAddr, ConnectionInfo, IntoConnectionInfo as _, cmd};
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, StreamOwned};

use super::connection::{Connection, Refusal, Stream, broken};
use super::tls::{self, Socket};
use crate::failure::Failure;

#[derive(Args, Debug)]
pub(super) struct SourceArgs {
    /// `redis://[USER:PASSWORD@]HOST[:PORT][/DATABASE]`, or `rediss://` for TLS. Without a database it
    /// copies all. The password may be in `CHORDITE_SOURCE_PASSWORD` instead
    #[arg(value_name = "URL")]
    source: String,
    /// Send the source's password without TLS to another machine too
    #[arg(long)]
    source_password_in_clear: bool,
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

/// One server of the source.
#[derive(Clone)]
pub(super) struct Server {
    info: ConnectionInfo,
    tls: Option<Arc<ClientConfig>>,
    in_clear: InClear,
    /// The only database to copy, if the URL names one.
    pub(super) database: Option<u32>,
}

impl SourceArgs {
    /// The server in the URL.
    pub(super) fn server(&self) -> Result<Server, Failure> {
        // The message must not repeat the URL, which may have a password.
        let wrong = || {
            Failure::usage(
                "the source must be a URL such as redis://HOST:6379; write special characters of a password as %XX",
            )
        };
        let mut info = self
            .source
            .as_str()
            .into_connection_info()
            .map_err(|_| wrong())?;
        // `REDISCLI_AUTH` often has the password of the ring, which the source must not learn.
        let password = std::env::var("CHORDITE_SOURCE_PASSWORD")
            .ok()
            .filter(|it| !it.is_empty());
        info.redis.password = info.redis.password.or(password);
        let has_path = redis::parse_redis_url(&self.source)
            .is_some_and(|it| it.path().len() > 1 && it.has_host());
        let database = u32::try_from(info.redis.db).map_err(|_| wrong())?;
        let tls = match &info.addr {
            ConnectionAddr::TcpTls { host, .. } => Some(Arc::new(tls::config(
                host.clone().try_into().map_err(|_| wrong())?,
                self.source_ca.as_deref(),
                self.source_cert.as_deref().zip(self.source_key.as_deref()),
            )?)),
            _ if self.source_ca.is_none() && self.source_cert.is_none() => None,
            _ => {
                return Err(Failure::usage(
                    "the source's certificates need a URL with rediss://",
                ));
            }
        };
        Ok(Server {
            info,
            tls,
            in_clear: InClear::asked(self.source_password_in_clear),
            database: (has_path || database != 0).then_some(database),
        })
    }
}

impl Server {
    /// Another server with the same login. An empty host is that of this one.
    pub(super) fn at(&self, host: &str, port: u16) -> Self {
        let host = match (&self.info.addr, host) {
            (ConnectionAddr::Tcp(own, _) | ConnectionAddr::TcpTls { host: own, .. }, "") => own,
            (ConnectionAddr::Unix(_), "") => "localhost",
            _ => host,
        };
        let mut other = self.clone();
        other.info.addr = ConnectionAddr::Tcp(host.into(), port);
        other
    }

    pub(super) fn address(&self) -> String {
        self.info.addr.to_string()
    }

    pub(super) fn connect(&self) -> Result<Connection, Failure> {
        let (stream, plain_peer) = self
            .dial()
            .map_err(|error| broken(&self.address(), &error))?;
        let mut connection = Connection::new(self.address(), stream);
        if let Some(password) = &self.info.redis.password {
            if let Some(Err(withheld)) = plain_peer.map(|it| self.in_clear.check(it)) {
                return Err(Failure::usage(format!(
                    "the source {}: {withheld}; use rediss://, or --source-password-in-clear if you trust the network",
                    self.address()
                )));
            }
            log_in(
                &mut connection,
                self.info.redis.username.as_deref(),
                password,
            )?;
        }
        Ok(connection)
    }

    /// Also returns the peer's address if the stream is TCP without TLS.
    fn dial(&self) -> io::Result<(Box<dyn Stream>, Option<SocketAddr>)> {
        let (host, port) = match &self.info.addr {
            ConnectionAddr::Tcp(host, port) | ConnectionAddr::TcpTls { host, port, .. } => {
                (host, *port)
            }
            ConnectionAddr::Unix(path) => {
                let stream = UnixStream::connect(path)?;
                stream.set_read_timeout(Some(REPLY_TIME_MAX))?;
                stream.set_write_timeout(Some(REPLY_TIME_MAX))?;
                return Ok((Box::new(stream), None));
            }
        };
        let mut stream = Err(io::Error::other("its name has no address"));
        for address in (host.as_str(), port).to_socket_addrs()? {
            stream = stream.or_else(|_| TcpStream::connect_timeout(&address, CONNECT_TIME_MAX));
        }
        let stream = stream?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(REPLY_TIME_MAX))?;
        stream.set_write_timeout(Some(REPLY_TIME_MAX))?;
        let Some(tls) = &self.tls else {
            let peer = stream.peer_addr()?;
            return Ok((Box::new(stream), Some(peer)));
        };
        let name = ServerName::try_from(host.clone()).map_err(io::Error::other)?;
        let session = ClientConnection::new(Arc::clone(tls), name).map_err(io::Error::other)?;
        Ok((Box::new(StreamOwned::new(session, Socket(stream))), None))
    }
}

fn log_in(connection: &mut Connection, user: Option<&str>, password: &str) -> Result<(), Failure> {
    let Err(Refusal::Error(why)) = connection.ask::<()>(cmd("AUTH").arg(user).arg(password))?
    else {
        return Ok(());
    };
    // Before version 6, Redis has no users.
    if user.is_some() && why.contains("wrong number of arguments") {
        return log_in(connection, None, password);
    }
    // A sentinel often has no password, although its primary has one.
    if why.contains("without any password") {
        return Ok(());
    }
    // The error of an unknown command quotes its arguments.
    let why = why.split(", with args").next().unwrap_or_default();
    Err(connection.refused(&Refusal::Error(why.into())))
}

const CONNECT_TIME_MAX: Duration = Duration::from_secs(10);
const REPLY_TIME_MAX: Duration = Duration::from_secs(60);
