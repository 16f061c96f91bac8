//! The URLs at which applications reach a ring. They contain its password.

use std::net::SocketAddr;
use std::{fmt, fs};

use files::ca;
use files::config::Config;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use proto::peer::NodeName;

use super::folder::Folder;

pub(in crate::start) struct Urls {
    pub(super) plain: String,
    pub(super) cluster: Option<String>,
}

impl Urls {
    /// The URLs of the host with this configuration.
    pub(in crate::start) fn of(folder: Folder<'_>, config: &Config, password: &str) -> Self {
        let host = bracketed(&config.advertise);
        let secret = utf8_percent_encode(password, NON_ALPHANUMERIC);
        let ca_file = authority_file(folder, ca::APP_CA_FILE);
        let url = |at: SocketAddr| match config.client_cert {
            Some(_) => format!(
                "rediss://default:{secret}@{host}:{}?ssl_ca_certs={}",
                at.port(),
                utf8_percent_encode(&ca_file, ESCAPED)
            ),
            None => format!("redis://default:{secret}@{host}:{}", at.port()),
        };
        Self {
            plain: url(config.resp_address),
            cluster: Some(config.cluster_address)
                .filter(|it| it.port() != 0)
                .map(url),
        }
    }
}

impl fmt::Display for Urls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "Applications use any host, and need the authority's certificate:\n\n  {}",
            self.plain
        )?;
        self.cluster.iter().try_for_each(|url| {
            write!(
                f,
                "\n\nA client of Redis Cluster goes straight to the host of each key, which halves the cost of a read:\n\n  {url}"
            )
        })
    }
}

/// The whole path of a file in the authority's folder.
pub(super) fn authority_file(folder: Folder<'_>, name: &str) -> String {
    let file = folder.authority().join(name);
    let whole = fs::canonicalize(&file).unwrap_or(file);
    whole.display().to_string()
}

/// The host as in a URL.
pub(super) fn bracketed(name: &NodeName) -> &str {
    name.as_str().rsplit_once(':').map_or("", |(host, _)| host)
}

const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'/')
    .remove(b'.')
    .remove(b'-')
    .remove(b'_');
