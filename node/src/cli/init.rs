//! `chordite init`: the authority, the password and the bundles of a ring, in one folder.

mod plan;

use std::fs::{self, DirBuilder};
use std::net::{IpAddr, Ipv6Addr};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{self, Path, PathBuf};

use clap::Args;
use node::ca::{self, Keep, Subject};
use node::config::{Config, Minority};
use node::exit::Exit;
use node::trust::Identity;
use node::whole_file::{PRIVATE, PUBLIC};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use proto::id::Id;
use proto::message::Role;
use proto::peer::NodeName;

use self::plan::Plan;
use super::bundle::{self, CONFIG_FILE, PASSWORD_FILE, unwritable};
use super::failure::Failure;
use super::{address, print, serve};

/// Make the authority, a password and one bundle for each host of a ring
///
/// A bundle is a folder for `chordite install`. Another run keeps all keys and your changes to
/// node.ini, and gives the named bundles the present ca/ca.pem and password.
#[derive(Args, Debug)]
pub(crate) struct Init {
    /// The names or addresses under which peers and clients reach the hosts
    #[arg(value_name = "HOST[:PORT]", required = true, value_parser = parse_host, value_delimiter = ',')]
    hosts: Vec<NodeName>,
    /// Make bundles for further hosts of an existing ring
    #[arg(long)]
    add: bool,
    /// Set up a cache: full hosts evict the least recently used values, and FLUSHDB works
    #[arg(long, conflicts_with = "add")]
    cache: bool,
    /// The folder for all files. It has the ring's secrets
    #[arg(
        long,
        visible_alias = "out",
        value_name = "DIR",
        default_value = "chordite-ring"
    )]
    dir: PathBuf,
    /// The ring's name [default: chordite]
    #[arg(long, value_parser = super::ca::parse_ring)]
    ring: Option<String>,
    /// One more name or address in the certificates, such as that of a load balancer
    #[arg(long, value_name = "HOST", value_parser = parse_host)]
    san: Vec<NodeName>,
    /// A setting of all hosts; with --add, of the new ones
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// Days until new certificates expire
    #[arg(long, default_value_t = 365, value_parser = clap::value_parser!(u32).range(1..=36_500))]
    days: u32,
    /// Print a JSON object
    #[arg(long)]
    json: bool,
}

impl Init {
    pub(crate) fn run(&self) -> Result<Exit, Failure> {
        let plan = self.plan()?;
        for (index, name) in self.hosts.iter().enumerate() {
            if self.hosts[..index]
                .iter()
                .any(|it| it.host() == name.host())
            {
                return Err(Failure::usage(format!(
                    "{} is named twice: a host has one node",
                    name.host()
                )));
            }
            plan.config(name, &hash(""))?;
        }
        let password = self.make_ring(&plan)?;
        let configs = self
            .hosts
            .iter()
            .map(|name| self.make_bundle(&plan, name, &password));
        self.tell(&configs.collect::<Result<Vec<_>, _>>()?[0], &password)
    }

    /// The plan for these hosts: that of the first run, if there was one, with the flags of this one.
    fn plan(&self) -> Result<Plan, Failure> {
        let (file, dir) = (self.dir.join(PLAN_FILE), self.dir.display());
        let first = file.exists().then(|| bundle::read(&file)).transpose()?;
        let first = first
            .map(|text| serde_json::from_str::<Plan>(&text))
            .transpose();
        let first =
            first.map_err(|error| Failure::usage(format!("{}: {error}", file.display())))?;
        let bootstrappers: Vec<_> = self.hosts.iter().take(3).map(NodeName::to_string).collect();
        let minority = if self.hosts.len() >= 3 {
            "refuse"
        } else {
            "serve"
        };
        let mut plan = first.clone().unwrap_or_else(|| Plan {
            ring: "chordite".into(),
            bootstrappers: bootstrappers.clone(),
            san: Vec::new(),
            settings: [("minority".into(), minority.into())].into(),
        });
        plan.ring = self.ring.clone().unwrap_or(plan.ring);
        super::ca::parse_ring(&plan.ring)
            .map_err(|why| Failure::usage(format!("{}: {why}", file.display())))?;
        if self.cache {
            plan.settings.extend(
                [("eviction", "allkeys-lru"), ("flush", "allow")]
                    .map(|(key, value)| (key.into(), value.into())),
            );
        }
        plan.settings.extend(
            serve::parse_set(&self.set)?
                .iter()
                .map(|it| (it.key().into(), it.value().into())),
        );
        plan.san
            .extend(self.san.iter().map(|name| name.host().to_owned()));
        plan.san.sort();
        plan.san.dedup();
        let has_strangers = bootstrappers != plan.bootstrappers
            && !self.hosts.iter().all(|name| self.bundle(name).exists());
        let why = match first {
            None if self.add => {
                "has no ring: name the folder of the first `chordite init` with --dir"
            }
            Some(first) if first.ring != plan.ring => {
                "has a ring with another name: choose another --dir"
            }
            Some(_) if !self.add && has_strangers => {
                "has a ring with other hosts: use --add, or another --dir"
            }
            Some(first) if !self.add && first != plan => {
                "has a ring with other flags: edit node.ini in its bundles, or choose another --dir"
            }
            _ => return Ok(plan),
        };
        Err(Failure::usage(format!("{dir} {why}")))
    }

    /// Writes those files of the whole ring that are missing. Returns the password.
    fn make_ring(&self, plan: &Plan) -> Result<String, Failure> {
        create_folder(&self.dir)?;
        let [authority, plan_file, password_file] =
            [CA_FOLDER, PLAN_FILE, PASSWORD_FILE].map(|name| self.dir.join(name));
        let is_new = !plan_file.exists();
        if is_new {
            if !authority.join(ca::CA_CERT_FILE).exists() {
                ca::init(&authority)?;
            }
            bundle::write(&plan_file, &print::json(plan)?, PUBLIC)?;
        }
        if !password_file.exists() {
            if self.add {
                return Err(Failure::usage(format!(
                    "{} is missing: copy it from a bundle",
                    password_file.display()
                )));
            }
            if !is_new {
                eprintln!(
                    "chordite: the password is new, and only the named bundles get it: name all hosts"
                );
            }
            let bytes: [u8; 24] = super::keygen::random()?;
            bundle::write(&password_file, &(hex::encode(bytes) + "\n"), PRIVATE)?;
        }
        bundle::password(&self.dir)
    }

    fn make_bundle(&self, plan: &Plan, name: &NodeName, password: &str) -> Result<Config, Failure> {
        let (authority, out) = (self.dir.join(CA_FOLDER), self.bundle(name));
        create_folder(&out)?;
        if out.join(ca::KEY_FILE).exists() {
            ca::copy_trust(&authority, &out, Keep::Revocations)?;
        } else {
            let subject = Subject {
                name: name.clone(),
                role: Role::Node,
                ring: plan.ring.clone(),
                expires: ca::in_days(self.days),
            };
            ca::issue_with_hosts(&authority, &subject, &plan.san, &out)?;
        }
        let file = out.join(CONFIG_FILE);
        if !file.exists() {
            bundle::write(&file, &plan.config(name, &hash(password))?, PUBLIC)?;
        } else if let Ok(old) = bundle::password(&out)
            && old != password
        {
            bundle::write(
                &file,
                &bundle::read(&file)?.replace(&hash(&old), &hash(password)),
                PUBLIC,
            )?;
        }
        bundle::write(&out.join(PASSWORD_FILE), &format!("{password}\n"), PRIVATE)?;
        let config = bundle::config(&out)?;
        // A certificate of the operator's own for clients may exist only on the host.
        let checked = Identity::of_node(&Config {
            client_cert: None,
            advertise: name.clone(),
            ..config.clone()
        });
        checked.map_err(|error| {
            Failure::from(error).and(&format!(
                "for a new identity, remove {} and use --add",
                out.display()
            ))
        })?;
        Ok(config)
    }

    fn bundle(&self, name: &NodeName) -> PathBuf {
        self.dir.join(name.host())
    }

    fn tell(&self, first: &Config, password: &str) -> Result<Exit, Failure> {
        let ca_file = self.dir.join(CA_FOLDER).join(ca::CA_CERT_FILE);
        let ca_file = fs::canonicalize(&ca_file)
            .unwrap_or(ca_file)
            .display()
            .to_string();
        let (host, port) = (bracketed(&first.advertise), first.resp_address.port());
        let secret = utf8_percent_encode(password, NON_ALPHANUMERIC);
        let url = match first.client_cert {
            Some(_) => format!(
                "rediss://default:{secret}@{host}:{port}?ssl_ca_certs={}",
                utf8_percent_encode(&ca_file, ESCAPED)
            ),
            None => format!("redis://default:{secret}@{host}:{port}"),
        };
        let mut said = format!(
            "{} has the authority's key, the password and the bundles: keep it secret.\n\n\
             Copy the package (`just package` puts it in target/dist) and the bundle to each host, and install them:\n",
            self.dir.display()
        );
        let bundles: Vec<_> = self
            .hosts
            .iter()
            .map(|name| self.bundle(name))
            .map(|it| path::absolute(&it).unwrap_or(it).display().to_string())
            .collect();
        for (name, bundle) in self.hosts.iter().zip(&bundles) {
            let (host, bundle, target) = (
                name.host(),
                quoted(bundle),
                quoted(&format!("root@{}:", bracketed(name))),
            );
            said += &format!(
                "\n  scp -r chordite.deb {bundle} {target}\n  ssh root@{host} dpkg -i chordite.deb\n  \
                 ssh root@{host} chordite install {host}\n"
            );
        }
        let http = first
            .http_address
            .map(|it| format!(", {} (HTTP)", it.port()))
            .unwrap_or_default();
        said += &format!(
            "\nOpen port {} between the hosts, and for clients {port} (Redis), {} (Redis Cluster){http}.\n",
            first.advertise.port(),
            first.cluster_address.port()
        );
        if first.minority == Minority::Serve {
            said +=
                "The ring has minority = serve: in a cut network, a lock can be granted twice.\n";
        }
        said +=
            &format!("Applications use any host, and need the authority's certificate:\n\n  {url}");
        print::done(
            &said,
            self.json,
            serde_json::json!({ "bundles": bundles, "url": url, "ca_cert": ca_file }),
        )
    }
}

fn parse_host(text: &str) -> Result<NodeName, String> {
    let name = address::parse(&match text {
        _ if text.parse::<Ipv6Addr>().is_ok() => format!("[{text}]:{PORT}"),
        _ if text.ends_with(']') || !text.contains(':') => format!("{text}:{PORT}"),
        _ => text.to_owned(),
    })?;
    let host = name.host();
    let is_reachable = match host.parse::<IpAddr>() {
        Ok(address) => !address.is_unspecified(),
        Err(_) => tokio_rustls::rustls::pki_types::DnsName::try_from(host).is_ok(),
    };
    if !is_reachable {
        return Err("this is no name or address at which other hosts can reach one".into());
    }
    if [CA_FOLDER, PLAN_FILE, PASSWORD_FILE].contains(&host) {
        return Err(
            "a file of `init` has this name: use the host's full name or its address".into(),
        );
    }
    Ok(name)
}

fn create_folder(dir: &Path) -> Result<(), Failure> {
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(dir)
        .map_err(unwritable(dir))
}

fn hash(password: &str) -> String {
    hex::encode(Id::digest(&[password.as_bytes()]).as_bytes())
}

/// The host as in a URL.
fn bracketed(name: &NodeName) -> &str {
    name.as_str().rsplit_once(':').map_or("", |(host, _)| host)
}

/// The text as one word of a shell.
fn quoted(text: &str) -> String {
    if text
        .chars()
        .all(|it| it.is_ascii_alphanumeric() || "/._-@:".contains(it))
    {
        return text.to_owned();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}

const CA_FOLDER: &str = "ca";
const PLAN_FILE: &str = "ring.json";
const PORT: u16 = 7501;
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'/')
    .remove(b'.')
    .remove(b'-')
    .remove(b'_');
