//! The TLS and the password that a subject demands of Redis clients.

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, bail};
use harness::certs::Pems;
use harness::resp::{Client, Reply};

use crate::generator::Language;

#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct Login {
    /// With TLS: the folder of an identity whose authority has signed the certificates of the servers.
    pub(crate) identity: Option<PathBuf>,
    pub(crate) password: Option<String>,
}

impl Login {
    pub(crate) fn language(&self) -> Language {
        self.authority().map_or(Language::Resp, Language::RespTls)
    }

    /// The options of valkey-cli and valkey-benchmark.
    pub(crate) fn flags(&self) -> Vec<OsString> {
        let tls = self
            .authority()
            .into_iter()
            .flat_map(|it| ["--tls".into(), "--cacert".into(), it.into()]);
        tls.chain(self.password.iter().flat_map(|it| ["-a".into(), it.into()]))
            .collect()
    }

    /// A client that has logged in.
    pub(crate) fn client(&self, address: SocketAddr) -> Result<Client> {
        let mut client = match &self.identity {
            Some(folder) => Client::trusting(address, PATIENCE, &Pems::try_read(folder)?)?,
            None => Client::new(address, PATIENCE),
        };
        if let Some(password) = &self.password
            && let Reply::Error(error) = client.ask(&[&["AUTH", password]])?
        {
            bail!("{address} refuses the password: {error}");
        }
        Ok(client)
    }

    fn authority(&self) -> Option<PathBuf> {
        Some(self.identity.as_ref()?.join("ca.pem"))
    }
}

/// Among the settings of a ring or of Valkey, this one becomes `requirepass` in the form that the server takes.
pub(crate) const PASSWORD: &str = "password";

const PATIENCE: Duration = Duration::from_secs(60);
