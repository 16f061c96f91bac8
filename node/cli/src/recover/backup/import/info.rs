//! The answer of a server to `INFO`: its role, its state and its databases.

use std::collections::BTreeMap;

use proto::key::ALL_DATABASES;
use redis::cmd;

use super::connection::{Connection, Refusal, unreadable};
use crate::failure::Failure;

/// The fields by their names. The title of a section is a field without a value.
pub(super) struct Info(BTreeMap<String, String>);

#[derive(Clone, Copy, Default)]
pub(super) struct Database {
    pub(super) number: u32,
    pub(super) keys: u64,
    /// Those of `keys` that a scan may leave out, because they may have expired.
    pub(super) expiring: u64,
    /// Whether some of its hashes have fields with lifetimes of their own.
    pub(super) has_field_expiries: bool,
}

impl Info {
    pub(super) fn of(connection: &mut Connection) -> Result<Self, Failure> {
        let text: Vec<u8> = connection.query(&cmd("INFO"))?;
        Ok(Self::parse(&String::from_utf8_lossy(&text)))
    }

    /// Fails if the server's role or its state keeps it from having all its keys.
    pub(super) fn check(&self, connection: &Connection) -> Result<(), Failure> {
        self.obstacle()
            .map_or(Ok(()), |why| Err(unreadable(&connection.address, &why)))
    }

    fn parse(text: &str) -> Self {
        let fields = text
            .lines()
            .map(|it| it.split_once(':').unwrap_or((it, "")));
        Self(
            fields
                .map(|(name, value)| (name.into(), value.into()))
                .collect(),
        )
    }

    /// A field that the server does not tell is empty.
    pub(super) fn text(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    pub(super) fn number(&self, name: &str) -> Option<u64> {
        self.text(name).parse().ok()
    }

    pub(super) fn is_chordite(&self) -> bool {
        self.0.contains_key("chordite_version")
    }

    pub(super) fn is_cluster(&self) -> bool {
        self.text("cluster_enabled") == "1"
    }

    /// The host and the port that a replica follows.
    pub(super) fn primary(&self) -> Option<(&str, u16)> {
        Some((
            self.0.get("master_host")?,
            self.text("master_port").parse().ok()?,
        ))
    }

    fn obstacle(&self) -> Option<String> {
        if [self.text("redis_mode"), self.text("server_mode")].contains(&"sentinel") {
            let watched = self.0.iter().filter(|(name, _)| name.starts_with("master"));
            let watched = watched.filter_map(|(_, it)| {
                Some(format!(
                    ", {} for {}",
                    part(it, "address")?,
                    part(it, "name")?
                ))
            });
            return Some(format!(
                "it is a sentinel, and has no keys; import from the primary{}",
                String::from_iter(watched)
            ));
        }
        let is_loading = [self.text("loading"), self.text("async_loading")].contains(&"1");
        match self.primary() {
            Some((host, port)) if is_loading || self.text("master_link_status") != "up" => {
                Some(format!(
                    "it is a replica that is not in sync, and may lack keys; import from its primary {host}:{port}"
                ))
            }
            None if is_loading => {
                Some("it is still loading its keys; wait until it has finished".into())
            }
            None if matches!(self.text("role"), "slave" | "replica") => {
                Some("it serves no keys now, and names no primary; import from another node".into())
            }
            _ => None,
        }
    }

    /// The databases that have keys; with `only`, that one in any case.
    pub(super) fn databases(
        &self,
        connection: &mut Connection,
        only: Option<u32>,
    ) -> Result<Vec<Database>, Failure> {
        // The INFO of a Chordite node counts only the node's own keys, and that of a proxy may count none.
        let is_of_ring = self.is_chordite() && !self.is_cluster();
        let mut all = Vec::from_iter(
            self.0
                .iter()
                .filter_map(|(name, it)| Database::parse(name, it)),
        );
        if is_of_ring || all.iter().all(|it| it.keys == 0) {
            let is_listed = !is_of_ring && self.0.contains_key("# Keyspace");
            let counted = count(connection, only, is_listed)?;
            // A listed database is scanned even if both counts are out of date.
            all.retain(|listed| !is_of_ring && counted.iter().all(|it| it.number != listed.number));
            all.extend(counted);
        }
        if let Some(number) = only {
            all.retain(|it| it.number == number);
            all.resize(
                1,
                Database {
                    number,
                    ..Database::default()
                },
            );
        }
        Ok(all)
    }
}

impl Database {
    /// Reads a field such as `db0:keys=5,expires=1,subexpiry=0`.
    fn parse(name: &str, parts: &str) -> Option<Self> {
        let number = |name| part(parts, name)?.parse::<u64>().ok();
        Some(Self {
            number: name.strip_prefix("db")?.parse().ok()?,
            keys: number("keys")?,
            expiring: number("expires").unwrap_or(0),
            has_field_expiries: number("subexpiry").or_else(|| number("keys_with_volatile_items"))
                > Some(0),
        })
    }
}

/// Asks for the size of each database in turn. The connection has to be in database 0. If `INFO` has
/// a list too, a user who may not select other databases is no error.
fn count(
    connection: &mut Connection,
    only: Option<u32>,
    is_listed: bool,
) -> Result<Vec<Database>, Failure> {
    let mut all = Vec::new();
    for number in only.map_or(0..=u32::from(ALL_DATABASES) - 1, |it| it..=it) {
        if number > 0 {
            match connection.ask(cmd("SELECT").arg(number))? {
                Ok(()) => {}
                Err(Refusal::Error(why))
                    if why.starts_with("ERR") || is_listed && why.starts_with("NOPERM") =>
                {
                    break;
                }
                Err(refusal) => return Err(connection.refused(&refusal)),
            }
        }
        let keys = connection.query(&cmd("DBSIZE"))?;
        all.extend((keys > 0).then(|| Database {
            number,
            keys,
            ..Database::default()
        }));
    }
    Ok(all)
}

/// A value in a list such as `keys=5,expires=1`.
fn part<'a>(parts: &'a str, name: &str) -> Option<&'a str> {
    parts
        .split(',')
        .find_map(|it| it.strip_prefix(name)?.strip_prefix('='))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_primary_and_a_replica_in_sync_are_usable() {
        let obstacle = |fields: &str| Info::parse(&fields.replace(' ', "\r\n")).obstacle();
        let replica = "role:slave master_host:a master_port:1 master_link_status";
        assert_eq!(obstacle("role:master loading:0"), None);
        assert_eq!(obstacle(&format!("{replica}:up")), None);
        for (fields, words) in [
            (
                "redis_mode:sentinel master0:name=m,status=ok,address=a:1",
                "primary, a:1 for m",
            ),
            (&format!("{replica}:down"), "its primary a:1"),
            ("role:master loading:1", "loading"),
            ("role:slave master_link_status:down", "another node"),
        ] {
            assert!(obstacle(fields).unwrap().contains(words), "{fields}");
        }
    }
}
