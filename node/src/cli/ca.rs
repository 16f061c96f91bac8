//! `chordite ca`: the arguments of the commands; `node::ca` does the work.

use std::path::PathBuf;
use std::time::SystemTime;

use clap::{Subcommand, ValueEnum};
use node::ca::{self, Subject};
use node::exit::Exit;
use node::utc;
use proto::message::Role;
use proto::peer::{NodeName, RingParams};

use super::failure::Failure;
use super::{address, print};

/// Make a ring's certificate authority and issue identities
#[derive(Subcommand, Debug)]
pub(crate) enum Ca {
    /// Make an authority: ca.pem and ca-key.pem
    Init {
        /// The folder of the authority
        dir: PathBuf,
        /// Print a JSON object
        #[arg(long)]
        json: bool,
    },
    /// Issue an identity: key.pem, cert.pem and ca.pem
    Issue {
        /// The folder of the authority
        dir: PathBuf,
        /// The node's name, HOST:PORT; for a client, any name that tells it apart
        #[arg(long, value_name = "HOST:PORT", value_parser = address::parse)]
        advertise: NodeName,
        /// The role of the holder
        #[arg(long, value_enum, default_value_t = RoleArg::Node)]
        role: RoleArg,
        /// The ring it belongs to
        #[arg(long, default_value = "chordite", value_parser = parse_ring)]
        ring: String,
        /// Days until it expires
        #[arg(long, default_value_t = 365,
              value_parser = clap::value_parser!(u32).range(1..=36_500))]
        days: u32,
        /// The folder the identity is written to
        #[arg(long, value_name = "DIR")]
        out: PathBuf,
        /// Print a JSON object
        #[arg(long)]
        json: bool,
    },
    /// Revoke an identity: add it to the revocation list (CRL) in the authority's ca.pem
    ///
    /// A node that gets the new ca.pem closes its connections with that identity.
    Revoke {
        /// The folder of the authority
        dir: PathBuf,
        /// The certificate, or the folder with its cert.pem
        identity: PathBuf,
        /// Print a JSON object
        #[arg(long)]
        json: bool,
    },
    /// Issue a new certificate for an identity, with the same key; a running node starts to use it
    Renew {
        /// The folder of the authority
        dir: PathBuf,
        /// The folder of the identity
        #[arg(long, value_name = "DIR")]
        out: PathBuf,
        /// Days until the new certificate expires
        #[arg(long, default_value_t = 365,
              value_parser = clap::value_parser!(u32).range(1..=36_500))]
        days: u32,
        /// Print a JSON object
        #[arg(long)]
        json: bool,
    },
}

#[derive(Clone, Copy, ValueEnum, Debug)]
pub(crate) enum RoleArg {
    /// A member of the ring
    Node,
    /// A client of the native API
    Client,
}

impl Ca {
    pub(crate) fn run(self) -> Result<Exit, Failure> {
        let (said, is_json) = match self {
            Self::Init { dir, json } => {
                ca::init(&dir)?;
                let dir = dir.display();
                let said = format!(
                    "wrote {dir}/ca.pem, and {dir}/ca-key.pem, which signs every identity: keep it \
                     secret"
                );
                (said, json)
            }
            Self::Issue {
                dir,
                advertise,
                role,
                ring,
                days,
                out,
                json,
            } => {
                let role = match role {
                    RoleArg::Node => Role::Node,
                    RoleArg::Client => Role::Client,
                };
                let expires = ca::in_days(days);
                let subject = Subject {
                    name: advertise,
                    role,
                    ring,
                    expires,
                };
                ca::issue(&dir, &subject, &out)?;
                let files = format!("{0}/key.pem, {0}/cert.pem and {0}/ca.pem", out.display());
                (written(&files, &subject), json)
            }
            Self::Revoke {
                dir,
                mut identity,
                json,
            } => {
                if identity.is_dir() {
                    identity.push(ca::CERT_FILE);
                }
                let state = if ca::revoke(&dir, &identity)? {
                    "is revoked"
                } else {
                    "was revoked before"
                };
                let (identity, dir) = (identity.display(), dir.display());
                (
                    format!("{identity} {state}: copy {dir}/ca.pem to every node"),
                    json,
                )
            }
            Self::Renew {
                dir,
                out,
                days,
                json,
            } => {
                let subject = ca::renew(&dir, &out, ca::in_days(days))?;
                let file = format!("{}/cert.pem", out.display());
                (written(&file, &subject), json)
            }
        };
        print::done(&said, is_json, serde_json::json!({}))
    }
}

/// The report: the files, their holder and the end of the certificate.
fn written(files: &str, subject: &Subject) -> String {
    let (name, ring) = (&subject.name, &subject.ring);
    let role = match subject.role {
        Role::Node => "node",
        Role::Client => "client",
    };
    let end = subject.expires.duration_since(SystemTime::UNIX_EPOCH);
    let end = utc::show(end.unwrap_or_default().as_secs());
    format!("wrote {files}: {role} {name} of ring {ring}, valid until {end}")
}

pub(super) fn parse_ring(text: &str) -> Result<String, String> {
    if RingParams::is_ring_name(text) {
        return Ok(text.to_owned());
    }
    Err("a ring's name is 1 to 64 letters, digits, `-`, `_` and `.`".into())
}
