//! Requests to a node's admin server, for all commands that need one. The responses are the
//! engine's own types, read back from JSON.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::time::Duration;

use clap::Args;
use engine::operators::member::RingMember;
use files::exit::Exit;
use http_client::password::Bearer;
use http_client::{Client, Error};
use proto::peer::NodeName;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::endpoint::Endpoint;
use super::failure::Failure;
use super::http::{self, HttpError, Response};
use super::{address, duration, listener};
use crate::start::bundle;

/// The node to ask, and the time limit.
#[derive(Args, Clone, Debug)]
pub(crate) struct AdminArgs {
    #[command(flatten)]
    pub(crate) address: Endpoint,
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
        match answer.status {
            200 => Ok(answer.text().into_owned()),
            _ => Err(refusal(address, &answer)),
        }
    }

    /// The response of the node's admin server, and the server's address.
    pub(crate) fn ask(
        &self,
        method: &str,
        path: &str,
        body: &[u8],
    ) -> Result<(SocketAddr, Response), Failure> {
        self.try_ask(method, path, body)?.map_err(|error| {
            let was_sent = matches!(
                error,
                HttpError::NoResponse(_, Error::Deadline(_) | Error::Broken(_))
            );
            let failure = Failure::from(error);
            match was_sent && matches!(method, "PUT" | "DELETE") {
                true => failure.and("the write may have been applied"),
                false => failure,
            }
        })
    }

    pub(crate) fn obstacle(&self) -> Result<Option<HttpError>, Failure> {
        Ok(self.try_ask("GET", "/livez", &[])?.err())
    }

    /// The outer error is about the arguments, and the inner one about the server.
    fn try_ask(
        &self,
        method: &str,
        path: &str,
        body: &[u8],
    ) -> Result<Result<(SocketAddr, Response), HttpError>, Failure> {
        let password = Bearer::from_environment().map_err(|it| Failure::usage(it.to_string()))?;
        let (name, tls) = (&self.address.name(), self.address.tls()?);
        let ask = |address| {
            let client = Client::new(address, self.timeout)
                .with_host(name.host())
                .with_password(password.clone())
                .with_clear(self.address.url.in_clear);
            let send = |client: &Client| http::ask(client, method, path, body);
            if let Some(tls) = &tls {
                return send(&client.with_tls(tls.clone(), name.host()));
            }
            let answer = send(&client)?;
            if answer.status == 401
                && password.is_none()
                && let Some(own) = bundle::installed_password(address)
            {
                return send(&client.with_password(Bearer::new(own.as_bytes())));
            }
            Ok(answer)
        };
        let addresses = match self.address.url.found_at {
            Some(address) => vec![address],
            None => address::resolve(name)?,
        };
        Ok(self.ask_any(addresses, ask))
    }

    fn ask_any(
        &self,
        addresses: Vec<SocketAddr>,
        ask: impl Fn(SocketAddr) -> Result<Response, HttpError>,
    ) -> Result<(SocketAddr, Response), HttpError> {
        let mut addresses = addresses.into_iter();
        loop {
            let address = addresses
                .next()
                .expect("resolving gives at least one address");
            return match ask(address) {
                Ok(answer) => Ok((address, answer)),
                // A host name often has an IPv6 and an IPv4 address, and the node listens on only
                // one.
                Err(error) if error.is_unreachable() && addresses.len() > 0 => continue,
                Err(error) if error.is_other_port() && !self.address.has_tls() => {
                    let admin = beside(address, self.timeout).ok_or(error)?;
                    Ok((admin, ask(admin)?))
                }
                Err(error) => Err(error),
            };
        }
    }

    /// The same arguments with the address of the admin server itself, for commands that ask many
    /// times.
    pub(crate) fn located(&self) -> Result<Self, Failure> {
        let (address, _) = self.ask("GET", "/livez", &[])?;
        Ok(self.clone().found_at(address))
    }

    /// Skips the search for the server in later requests.
    pub(crate) fn found_at(mut self, address: SocketAddr) -> Self {
        match address.port() == self.address.name().port() {
            true => self.address.url.found_at = Some(address),
            false => self.address = address::of_own(address),
        }
        self
    }

    /// All members of the ring, in the order of the circle. The node collects them.
    pub(crate) fn ring(&self) -> Result<Vec<RingMember>, Failure> {
        let mut members: Vec<RingMember> = parse(&self.get("/ring")?)?;
        members.sort_by(|a, b| a.id.cmp(&b.id));
        Ok(members)
    }

    pub(crate) fn name(&self) -> Result<NodeName, Failure> {
        let name = self.parameters()?.name;
        address::parse(&name).map_err(|error| Failure::new(Exit::Network, error))
    }

    pub(crate) fn parameters(&self) -> Result<Parameters, Failure> {
        parse(&self.get("/status")?)
    }
}

/// The fields of `/status` that commands need.
#[derive(Deserialize, Debug)]
pub(crate) struct Parameters {
    name: String,
    /// The length of the ring's successor lists.
    pub(crate) successors: usize,
    pub(crate) replication: u8,
    pub(crate) minority: String,
    /// Only an open ring has one.
    pub(crate) difficulty: Option<u8>,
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

pub(crate) fn refusal(address: SocketAddr, response: &Response) -> Failure {
    let text = response.text();
    let reason = text.trim();
    let message = format!("{address} answers {}: {reason}", response.status);
    Failure::new(Exit::Network, message)
}
