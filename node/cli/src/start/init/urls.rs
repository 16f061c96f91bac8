//! The URLs at which applications reach a ring. They show its password only on request, because
//! output ends up in logs.

use std::net::SocketAddr;
use std::path::Path;
use std::{fmt, fs};

use files::ca;
use files::config::Config;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use proto::peer::NodeName;

use super::folder::Folder;
use crate::start::bundle::PASSWORD_FILE;

#[derive(Clone)]
pub(in crate::start) struct Urls {
    pub(super) plain: String,
    pub(super) database_16: String,
    pub(super) cluster: Option<String>,
    /// The file with the password, if the URLs have [`PLACEHOLDER`] instead.
    password_file: Option<String>,
}

impl Urls {
    /// The URLs of the host with this configuration. They show a `password` that is given.
    pub(in crate::start) fn of(
        folder: Folder<'_>,
        config: &Config,
        password: Option<&str>,
    ) -> Self {
        let host = bracketed(&config.advertise);
        let secret = utf8_percent_encode(password.unwrap_or(PLACEHOLDER), NON_ALPHANUMERIC);
        let ca_file = authority_file(folder, ca::APP_CA_FILE);
        let url = |at: SocketAddr, database: &str| match config.client_cert {
            Some(_) => format!(
                "rediss://default:{secret}@{host}:{}{database}?ssl_ca_certs={}",
                at.port(),
                utf8_percent_encode(&ca_file, ESCAPED)
            ),
            None => format!("redis://default:{secret}@{host}:{}{database}", at.port()),
        };
        Self {
            plain: url(config.resp_address, ""),
            database_16: url(config.resp_address, "/16"),
            cluster: Some(config.cluster_address)
                .filter(|it| it.port() != 0)
                .map(|at| url(at, "")),
            password_file: password
                .is_none()
                .then(|| whole(&folder.0.join(PASSWORD_FILE))),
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
        write!(
            f,
            "\n\nAn application that comes from one Redis server may use MULTI or MSET on any keys. Database 16 \
             allows that, because all its keys are in one slot:\n\n  {}",
            self.database_16
        )?;
        self.cluster.iter().try_for_each(|url| {
            write!(
                f,
                "\n\nA client of Redis Cluster goes straight to the host of each key, which halves the cost of a read:\n\n  {url}"
            )
        })?;
        self.password_file.iter().try_for_each(|file| {
            write!(
                f,
                "\n\n{PLACEHOLDER} is in {file}, and --show-password prints it."
            )
        })
    }
}

/// The whole path of a file in the authority's folder.
pub(super) fn authority_file(folder: Folder<'_>, name: &str) -> String {
    whole(&folder.authority().join(name))
}

fn whole(file: &Path) -> String {
    let whole = fs::canonicalize(file).unwrap_or_else(|_| file.to_owned());
    whole.display().to_string()
}

/// The host as in a URL.
pub(super) fn bracketed(name: &NodeName) -> &str {
    name.as_str().rsplit_once(':').map_or("", |(host, _)| host)
}

const PLACEHOLDER: &str = "PASSWORD";
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'/')
    .remove(b'.')
    .remove(b'-')
    .remove(b'_');
