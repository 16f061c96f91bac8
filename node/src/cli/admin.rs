//! Requests to a node's admin server, for all commands that need one. The responses are the
//! engine's own types, read back from JSON.

use std::env;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::time::Duration;

use clap::Args;
use node::engine::operators::member::RingMember;
use node::exit::Exit;
use proto::peer::NodeName;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::failure::Failure;
use super::http::{self, HttpError, Response};
use super::{address, bundle, duration, listener};

/// The node to ask, and the time limit.
#[derive(Args, Clone, Debug)]
pub(crate) struct AdminArgs {
    /// The node's admin address; on the node's own host, any of its addresses
    #[arg(short = 'a', long = "node", visible_alias = "admin", value_name = "HOST:PORT",
          default_value = DEFAULT, value_parser = address::parse)]
    pub(crate) address: NodeName,
    /// Give up after this time (500ms, 10s, 1m)
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = duration::parse)]
    pub(crate) timeout: Duration,
}

impl AdminArgs {
    /// The response to GET `path`; any status other than 200 is a failure.
    pub(crate) fn get(&self, path: &str) -> Result<String, Failure> {
        self.text("GET", path)
    }

    /// The response to POST `path`, in which the node reports what it did.
    pub(crate) fn post(&self, path: &str) -> Result<String, Failure> {
        self.text("POST", path)
    }

    fn text(&self, method: &str, path: &str) -> Result<String, Failure> {
        let (address, answer) = self.ask(method, path, &[])?;
        body(address, &answer)
    }

    /// The response of the node's admin server, and the server's address.
    pub(crate) fn ask(
        &self,
        method: &str,
        path: &str,
        body: &[u8],
    ) -> Result<(SocketAddr, Response), Failure> {
        Ok(self.ask_at(address::resolve(&self.address)?, method, path, body)?)
    }

    /// The reason why no admin server answers, if none does.
    pub(crate) fn obstacle(&self) -> Result<Option<HttpError>, Failure> {
        let addresses = address::resolve(&self.address)?;
        Ok(self.ask_at(addresses, "GET", "/livez", &[]).err())
    }

    fn ask_at(
        &self,
        addresses: Vec<SocketAddr>,
        method: &str,
        path: &str,
        body: &[u8],
    ) -> Result<(SocketAddr, Response), HttpError> {
        let password = env::var("CHORDITE_PASSWORD").ok();
        let password = password.as_deref();
        let ask = |address| {
            let answer = http::ask(address, method, path, body, password, self.timeout)?;
            let is_asked = answer.status == 401 && password.is_none();
            match is_asked
                .then(|| bundle::installed_password(address))
                .flatten()
            {
                Some(own) => http::ask(address, method, path, body, Some(&own), self.timeout),
                None => Ok(answer),
            }
        };
        let mut addresses = addresses.into_iter();
        loop {
            let address = addresses
                .next()
                .expect("resolving gives at least one address");
            return match ask(address) {
                Ok(answer) => Ok((address, answer)),
                // A host name often has an IPv6 and an IPv4 address, and the node listens on only
                // one.
                Err(HttpError::Connect(..)) if addresses.len() > 0 => continue,
                Err(error) if error.is_other_port() => match beside(address, self.timeout) {
                    Some(admin) => Ok((admin, ask(admin)?)),
                    None => Err(error),
                },
                Err(error) => Err(error),
            };
        }
    }

    /// The same arguments with the address of the admin server itself, for commands that ask many
    /// times.
    pub(crate) fn located(&self) -> Result<Self, Failure> {
        let (address, _) = self.ask("GET", "/livez", &[])?;
        Ok(Self {
            address: address::of_own(address),
            timeout: self.timeout,
        })
    }

    /// All members of the ring, in the order of the circle. The node collects them.
    pub(crate) fn ring(&self) -> Result<Vec<RingMember>, Failure> {
        let mut members: Vec<RingMember> = parse(&self.get("/ring")?)?;
        members.sort_by(|a, b| a.id.cmp(&b.id));
        Ok(members)
    }

    /// The name that the node advertises.
    pub(crate) fn name(&self) -> Result<NodeName, Failure> {
        let name = parse::<Parameters>(&self.get("/status")?)?.name;
        address::parse(&name).map_err(|error| Failure::new(Exit::Network, error))
    }

    /// The length of the ring's successor lists, from the node's status.
    pub(crate) fn successors(&self) -> Result<usize, Failure> {
        Ok(parse::<Parameters>(&self.get("/status")?)?.successors)
    }
}

/// The fields of `/status` that commands need.
#[derive(Deserialize, Debug)]
struct Parameters {
    name: String,
    successors: usize,
}

/// Finds the admin server of a node on this host by `asked`, another address of the same node.
fn beside(asked: SocketAddr, limit: Duration) -> Option<SocketAddr> {
    // Binding fails for an address of another host, whose ports are not visible here.
    TcpListener::bind((asked.ip(), 0)).ok()?;
    let hosts = [Ipv4Addr::LOCALHOST.into(), asked.ip()];
    let ports = listener::ports_beside(asked.port()).into_iter();
    let mut places = ports.flat_map(|port| hosts.map(|host| SocketAddr::new(host, port)));
    places.find(|place| http::get(*place, "/livez", limit).is_ok())
}

pub(crate) fn parse<T: DeserializeOwned>(json: &str) -> Result<T, Failure> {
    serde_json::from_str(json).map_err(|error| {
        Failure::new(
            Exit::Network,
            format!("cannot parse the node's answer: {error}"),
        )
    })
}

fn body(address: SocketAddr, response: &Response) -> Result<String, Failure> {
    if response.status == 200 {
        return Ok(response.text().into_owned());
    }
    Err(refusal(address, response))
}

pub(crate) fn refusal(address: SocketAddr, response: &Response) -> Failure {
    let text = response.text();
    let reason = text.trim();
    let message = format!("{address} answers {}: {reason}", response.status);
    Failure::new(Exit::Network, message)
}

impl From<HttpError> for Failure {
    fn from(error: HttpError) -> Self {
        Self::new(Exit::Network, error.to_string())
    }
}

/// The default of the setting `admin_address`.
pub(crate) const DEFAULT: &str = "127.0.0.1:7601";
