//! `chordite ca`: the arguments of the commands; `files::ca` does the work.

use std::path::{Path, PathBuf};
use std::time::SystemTime;

use clap::{Subcommand, ValueEnum};
use files::ca::Subject;
use files::config::Config;
use files::exit::Exit;
use files::{ca, utc};
use proto::message::Role;
use proto::peer::{NodeName, RingParams};
use proto::work::DIFFICULTY_MAX;
use sd_notify::NotifyState;

use crate::failure::Failure;
use crate::{address, print};

/// Make a ring's certificate authority and issue identities
#[derive(Subcommand, Debug)]
pub(crate) enum Ca {
    /// Make an authority: ca.pem for nodes, app-ca.pem for applications, and ca-key.pem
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
    /// Make an intermediate authority, which issues identities while the root is offline
    Delegate {
        /// The folder of the root authority
        dir: PathBuf,
        /// The folder of the new authority
        #[arg(long, value_name = "DIR")]
        out: PathBuf,
        /// Days until it expires, and with it all its identities
        #[arg(long, default_value_t = 3_650, value_parser = clap::value_parser!(u32).range(1..=36_500))]
        days: u32,
        /// Print a JSON object
        #[arg(long)]
        json: bool,
    },
    /// Make a client's identity for an open ring (admission = work): key.pem, cert.pem and ca.pem
    Work {
        /// The ring it belongs to
        #[arg(long, default_value = "chordite", value_parser = parse_ring)]
        ring: String,
        /// The ring's difficulty
        #[arg(long, default_value_t = Config::defaults().difficulty, value_parser = clap::value_parser!(u8).range(1..=i64::from(DIFFICULTY_MAX)))]
        difficulty: u8,
        /// The folder the identity is written to
        #[arg(long, value_name = "DIR")]
        out: PathBuf,
        /// Print a JSON object
        #[arg(long)]
        json: bool,
    },
    /// Revoke an identity or an intermediate authority: add it to the revocation list (CRL) in the authority's ca.pem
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
                    "wrote {dir}/ca.pem for nodes, {dir}/app-ca.pem for applications, and {dir}/ca-key.pem, which signs every identity: keep it \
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
                ca::issue(&dir, &subject, &[], &out)?;
                let files = format!("{0}/key.pem, {0}/cert.pem and {0}/ca.pem", out.display());
                (written(&files, &subject), json)
            }
            Self::Delegate {
                dir,
                out,
                days,
                json,
            } => {
                ca::delegate(&dir, &out, ca::in_days(days))?;
                (
                    format!(
                        "wrote the authority {0}; keep a copy of {0}/cert.pem with the root, to revoke it",
                        out.display()
                    ),
                    json,
                )
            }
            Self::Work {
                ring,
                difficulty,
                out,
                json,
            } => {
                work_for_client(&ring, difficulty, &out)?;
                (
                    format!(
                        "{} has a client's identity for the open ring {ring}",
                        out.display()
                    ),
                    json,
                )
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
                    format!(
                        "{identity} {state}: copy {dir}/ca.pem to every node, joined with those of other authorities of the ring. Applications use {dir}/app-ca.pem"
                    ),
                    json,
                )
            }
            Self::Renew {
                dir,
                out,
                days,
                json,
            } => {
                let subject = ca::renew(&dir, &out, &[], ca::in_days(days))?;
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

pub(crate) fn parse_ring(text: &str) -> Result<String, String> {
    if RingParams::is_ring_name(text) {
        return Ok(text.to_owned());
    }
    Err("a ring's name is 1 to 64 letters, digits, `-`, `_` and `.`".into())
}

pub(crate) fn work_for_client(ring: &str, difficulty: u8, out: &Path) -> Result<(), Failure> {
    let name = NodeName::parse(CLIENT_NAME).expect("the client's name is one");
    let subject = Subject {
        name,
        role: Role::Client,
        ring: ring.into(),
        expires: ca::in_days(ca::WORK_DAYS),
    };
    Ok(ca::work(subject, difficulty, out, tell_progress)?)
}

/// Makes the identity of a node in an open ring, unless it has one.
pub(crate) fn work_for_node(config: &Config) -> Result<(), Failure> {
    Ok(ca::Work::due(config)?.map_or(Ok(()), |work| work.carry_out(tell_progress))?)
}

fn tell_progress(line: &str) {
    eprintln!("{line}");
    // Without systemd this does nothing.
    let _ = sd_notify::notify(&[NotifyState::ExtendTimeoutUsec(30_000_000)]);
}

pub(crate) const CLIENT_NAME: &str = "client:1";
