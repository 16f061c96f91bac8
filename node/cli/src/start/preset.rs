//! Named sets of settings, for `--preset`.

use clap::ValueEnum;
use files::config::Flag;

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Preset {
    /// The routing of the Chord papers: finger_bits=1, successors=2, lookup_shortcuts=off,
    /// proximity=off, virtual_nodes=1
    Paper,
}

impl Preset {
    /// Adds the settings that `flags` leaves open.
    pub(crate) fn complete(self, flags: &mut Vec<Flag>) {
        let settings = match self {
            // Two successors are the fewest that allow three copies.
            Self::Paper => [
                "finger_bits=1",
                "successors=2",
                "lookup_shortcuts=off",
                "proximity=off",
                "virtual_nodes=1",
            ],
        };
        for setting in settings.into_iter().filter_map(Flag::set) {
            if flags.iter().all(|flag| flag.key() != setting.key()) {
                flags.push(setting);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flag_overrides_the_preset() {
        let mut flags = Vec::from_iter(Flag::set("successors=20"));
        Preset::Paper.complete(&mut flags);
        let set: Vec<_> = flags
            .iter()
            .map(|it| [it.key(), it.value()].join("="))
            .collect();
        assert_eq!(
            set,
            [
                "successors=20",
                "finger_bits=1",
                "lookup_shortcuts=off",
                "proximity=off",
                "virtual_nodes=1"
            ]
        );
    }
}
