//! The fields of a scenario file that [`Scenario`] and its parts cannot hold, because released
//! structs get no new fields. The documentation of `scenario` explains them with the others.

use harness::volume::Model;
use serde::Deserialize;
use serde::de::Error as _;
use toml::de::{DeTable, DeValue, Deserializer, Error};

use super::{Load, Scenario, Subject, SubjectKind};

#[derive(Clone, PartialEq, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Extras {
    /// Whether the result counts mails, wakes, packets and syncs.
    pub(crate) costs: bool,
    /// Whether it counts the wakes of all subjects' threads.
    pub(crate) wakes: bool,
    /// Whether that client sends all loads that it can, whatever the command line says.
    pub(crate) valkey_benchmark: bool,
    subject: Vec<SubjectExtras>,
    load: Vec<LoadExtras>,
}

#[derive(Clone, PartialEq, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct SubjectExtras {
    name: String,
    /// Only the subjects of one group run at the same time.
    pub(crate) group: String,
    /// The subject may use all cores, whatever `server_core` says.
    pub(crate) unpinned: bool,
    /// Each node has a shard for each core of the machine, or stands for as many primaries.
    per_core: bool,
    volume: Option<VolumeKind>,
}

#[derive(Clone, Copy, PartialEq, Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
enum VolumeKind {
    Cloud,
    Slowed,
}

impl SubjectExtras {
    /// The volume that each server gets; `None`: all share the local disk.
    pub(crate) fn volume(&self) -> Option<Model> {
        self.volume.map(|kind| match kind {
            VolumeKind::Cloud => Model::CLOUD,
            VolumeKind::Slowed => Model::SLOWED,
        })
    }
}

#[derive(Clone, PartialEq, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct LoadExtras {
    name: String,
    /// The commands of one request, in place of reads and writes.
    pub(crate) commands: Vec<String>,
    /// Lua that the server loads before a turn.
    pub(crate) script: Option<String>,
    /// The command that writes a key for `commands`, before the first turn.
    pub(crate) fill: Option<String>,
    /// The most seconds of a turn of `valkey-benchmark`, if that is less than the scenario's.
    pub(crate) seconds: Option<f64>,
    /// `connections` is the number for each shard of a ring.
    per_shard: bool,
}

impl Extras {
    pub(crate) fn of_subject(&self, subject: &Subject) -> SubjectExtras {
        let named = |name: &str| self.subject.iter().find(|it| it.name == name);
        let of_twin = || named(subject.name.strip_suffix(super::beside::SUFFIX)?);
        let found = named(&subject.name).or_else(of_twin);
        found.cloned().unwrap_or_default()
    }

    pub(crate) fn of_load(&self, load: &Load) -> LoadExtras {
        let found = self.load.iter().find(|it| it.name == load.name);
        found.cloned().unwrap_or_default()
    }

    /// Refuses a volume that its subject would not use.
    pub(super) fn check(&self, scenario: &Scenario) -> Result<(), Error> {
        for subject in &scenario.subject {
            let can_use = match subject.kind {
                SubjectKind::Ring => !subject.apart && !subject.settings.contains_key("data_dir"),
                kind => kind == SubjectKind::Valkey,
            };
            if self.of_subject(subject).volume.is_some() && !can_use {
                return Err(Error::custom(format!(
                    "`{}` has a volume, but is neither valkey nor a ring without apart and data_dir",
                    subject.name
                )));
            }
        }
        Ok(())
    }

    pub(crate) fn fit_to_cores(&self, scenario: &mut Scenario, cores: usize) {
        let shards = cores.min(proto::limits::SHARDS_MAX) as u8;
        for subject in scenario
            .subject
            .iter_mut()
            .filter(|it| self.of_subject(it).per_core)
        {
            match subject.kind {
                SubjectKind::Valkey => subject.nodes = subject.nodes.saturating_mul(shards.into()),
                _ => subject.shards = shards,
            }
        }
    }

    /// The load with the number of connections that `subject` gets.
    pub(crate) fn sized(&self, load: &Load, subject: &Subject) -> Load {
        let mut sized = load.clone();
        if self.of_load(load).per_shard {
            let shards = u32::from(subject.nodes) * u32::from(subject.shards.max(1));
            sized.connections = load.connections.saturating_mul(shards);
        }
        sized
    }
}

/// Reads both parts of a file. An error names its line.
pub(super) fn split(text: &str) -> Result<(Scenario, Extras), Error> {
    let mut file = DeTable::parse(text)?;
    let top = file.get_mut();
    for key in ["costs", "wakes", "valkey_benchmark"] {
        top.remove(key);
    }
    remove_in_each(top, "subject", &["group", "unpinned", "per_core", "volume"]);
    remove_in_each(
        top,
        "load",
        &["commands", "script", "fill", "seconds", "per_shard"],
    );
    let scenario = Scenario::deserialize(Deserializer::from(file)).map_err(|mut error| {
        error.set_input(Some(text));
        error
    })?;
    Ok((scenario, toml::from_str(text)?))
}

fn remove_in_each(top: &mut DeTable<'_>, list: &str, keys: &[&str]) {
    let Some(DeValue::Array(items)) = top.get_mut(list).map(toml::Spanned::get_mut) else {
        return;
    };
    for item in items.iter_mut() {
        if let DeValue::Table(table) = item.get_mut() {
            for key in keys {
                table.remove(*key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = r#"
        name = "x"
        about = "y"
        costs = true
        [[subject]]
        name = "wide"
        kind = "ring"
        nodes = 3
        shards = 8
        group = "a"
        unpinned = true
        volume = "slowed"
        [[load]]
        name = "each"
        connections = 2
        per_shard = true
        [[load]]
        name = "total"
        connections = 2
        commands = ["PING"]
    "#;

    #[test]
    fn only_a_load_per_shard_grows_with_the_ring() {
        let (scenario, extras) = split(FILE).unwrap();
        let sized = |load| extras.sized(load, &scenario.subject[0]).connections;
        assert_eq!(Vec::from_iter(scenario.load.iter().map(sized)), [48, 2]);
        assert_eq!(extras.of_load(&scenario.load[1]).commands, ["PING"]);
        assert!(extras.costs);
    }

    #[test]
    fn valkey_gets_as_many_primaries_and_connections_as_the_ring_has_shards() {
        let (mut scenario, extras) =
            split(super::super::built_in::text("deployed").unwrap()).unwrap();
        extras.fit_to_cores(&mut scenario, 4);
        let [ring, valkey] = [0, 1].map(|it| &scenario.subject[it]);
        assert_eq!((ring.nodes, ring.shards, valkey.nodes), (3, 4, 12));
        assert_eq!(
            [ring, valkey].map(|it| extras.sized(&scenario.load[0], it).connections),
            [96; 2]
        );
    }

    #[test]
    fn a_twin_has_the_extras_of_its_ring() {
        let (mut scenario, extras) = split(FILE).unwrap();
        scenario.put_beside("/other".as_ref());
        let twin = extras.of_subject(&scenario.subject[1]);
        assert_eq!((twin.group.as_str(), twin.unpinned), ("a", true));
        assert_eq!(twin.volume(), Some(Model::SLOWED));
    }

    #[test]
    fn a_volume_that_would_not_be_used_is_an_error() {
        assert!(Scenario::parse(FILE).is_ok());
        for (right, wrong) in [
            ("\"ring\"", "\"redis\""),
            ("nodes = 3", "apart = true"),
            ("nodes = 3", "settings = { data_dir = '' }"),
        ] {
            let error = Scenario::parse(&FILE.replace(right, wrong)).unwrap_err();
            assert!(error.to_string().contains("`wide` has a volume"), "{error}");
        }
    }

    #[test]
    fn a_field_of_the_wrong_type_or_table_is_an_error() {
        assert!(split(&FILE.replace("unpinned = true", "unpinned = 1")).is_err());
        assert!(split(&FILE.replace("unpinned", "per_shard")).is_err());
    }
}
