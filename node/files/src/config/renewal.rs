//! Reloads the configuration of a running node: it applies some keys at once, and the others need a
//! restart.

use super::error::ConfigError;
use super::{Config, Setting, keys, relations};

/// The result of reading the configuration again.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Renewal {
    /// The configuration that the node uses from now on.
    pub config: Config,
    /// The keys whose new values apply at once.
    pub changed: Vec<&'static str>,
    /// The keys whose new values need a restart.
    pub waiting: Vec<&'static str>,
}

impl Config {
    /// Combines this configuration with those keys of `new` that a running node can change.
    ///
    /// Fails when the new values do not fit to the old ones of keys that need a restart.
    pub fn renewed(&self, new: &Self) -> Result<Renewal, ConfigError> {
        // Otherwise local programs would go on without the password that the operator has just set.
        if !new.is_named("local_clients")
            && new.requirepass.is_empty() != self.requirepass.is_empty()
            && new.trusts_local_clients != self.trusts_local_clients
        {
            return Err(ConfigError::Relation {
                at: new.place_of("requirepass").to_owned(),
                key: "requirepass",
                value: "(not shown)".into(),
                why: "local access follows the password, and changes only at a start: restart the node"
                    .into(),
            });
        }
        let mut renewal = Renewal {
            config: self.clone(),
            changed: Vec::new(),
            waiting: Vec::new(),
        };
        for key in keys::KEYS {
            let Some(setting) = new.settings.get(key.name) else {
                continue;
            };
            if self.may_move(key.name) && new.may_move(key.name) {
                continue;
            }
            if setting.is_auto() && self.settings.get(key.name).is_some_and(Setting::is_auto) {
                continue;
            }
            // These defaults follow the numbers of threads and shards, which change only at a restart.
            let is_default = |config: &Self| config.settings[key.name].is_default();
            if matches!(key.name, "requests_max" | "buffers_max")
                && (new.threads, new.shards) != (self.threads, self.shards)
                && is_default(self)
                && is_default(new)
            {
                continue;
            }
            let mut config = renewal.config.clone();
            // Cannot fail: the same text was parsed for `new`.
            if key.apply(&mut config, setting).is_err() || config == renewal.config {
                continue;
            }
            if key.is_live {
                config.settings.insert(key.name, setting.clone());
                renewal.config = config;
                renewal.changed.push(key.name);
            } else {
                renewal.waiting.push(key.name);
            }
        }
        // When `advertise` is blank, the name follows from `p2p_address`.
        if new.advertise != self.advertise && !renewal.waiting.contains(&"advertise") {
            renewal.waiting.push("advertise");
        }
        ConfigError::of_all(relations::errors(&renewal.config, &renewal.config.settings))?;
        Ok(renewal)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Flag;

    fn config(settings: &[&str]) -> Config {
        let files = ["hostkey=a", "hostcert=b", "ca_cert=c"];
        let all = files.iter().chain(settings);
        let flags: Vec<Flag> = all.map(|text| Flag::set(text).unwrap()).collect();
        Config::load(None, [], &flags).unwrap()
    }

    #[test]
    fn the_default_of_requests_max_grows_with_the_threads() {
        let requests_max = |settings: &[&str]| config(settings).requests_max;
        assert_eq!(requests_max(&["threads=1"]), 800);
        assert_eq!(requests_max(&["threads=16"]), 12_800);
        assert_eq!(requests_max(&["threads=16", "requests_max=800"]), 800);
    }

    #[test]
    fn the_limit_of_scripts_fits_reach_timeout_and_waits_for_a_restart() {
        let ms = |settings: &[&str]| config(settings).script_time_max.as_millis();
        assert_eq!(
            [
                ms(&[]),
                ms(&["reach_timeout=5s"]),
                ms(&["reach_timeout=51ms"])
            ],
            [200, 200, 20]
        );
        assert_eq!(ms(&["reach_timeout=2s", "script_time_max=1s"]), 1_000);
        let error = Config::load(None, [], &[Flag::set("script_time_max=251ms").unwrap()]);
        assert!(
            error
                .unwrap_err()
                .to_string()
                .contains("half of reach_timeout = 500ms")
        );
        let renewal = config(&[]).renewed(&config(&["script_time_max=50ms"]));
        assert_eq!(renewal.unwrap().waiting, ["script_time_max"]);
    }

    #[test]
    fn a_change_of_proximity_or_visits_waits_for_a_restart() {
        let (old, new) = (config(&[]), config(&["proximity=no", "visits=off"]));
        assert!(old.has_proximity() && !new.has_proximity());
        assert_eq!(old.renewed(&new).unwrap().waiting, ["proximity", "visits"]);
        let admission = crate::config::Admission::Work;
        assert!(!Config { admission, ..old }.has_proximity());
    }

    #[test]
    fn a_first_password_needs_a_restart_unless_local_clients_are_trusted() {
        let [first, second] = ["ab", "cd"].map(|it| format!("requirepass={}", it.repeat(32)));
        let (open, closed) = (config(&[]), config(&[&first]));
        for (old, new) in [(&open, &closed), (&closed, &open)] {
            let error = old.renewed(new).unwrap_err().to_string();
            assert!(error.contains("restart the node"), "{error}");
        }
        let renewal = closed.renewed(&config(&[&second])).unwrap();
        assert_eq!(renewal.changed, ["requirepass"]);
        let api = "api_address=127.0.0.1:9";
        let trusting = config(&[api, &first, "local_clients=trusted"]);
        let renewal = config(&[api]).renewed(&trusting).unwrap();
        assert_eq!(renewal.changed, ["requirepass"]);
    }

    #[test]
    fn keys_that_need_a_restart_keep_their_old_values() {
        let old = config(&["shards=2", "log_level=info"]);
        let new = config(&[
            "threads=63",
            "shards=3",
            "log_level=debug",
            "memory_max=64MiB",
            "p2p_address=[::1]:9",
        ]);
        let renewal = old.renewed(&new).unwrap();
        assert_eq!(renewal.changed, ["memory_max", "log_level"]);
        assert_eq!(
            renewal.waiting,
            ["p2p_address", "data_dir", "threads", "shards", "advertise"]
        );
        let local = old.renewed(&config(&["shards=2", "reads=local"])).unwrap();
        assert_eq!(local.waiting, ["reads"]);
        let now = &renewal.config;
        assert_eq!((now.shards, now.memory_max), (2, 64 << 20));
        assert_eq!(
            now.renewed(&old).unwrap().changed,
            ["memory_max", "log_level"]
        );
        let same = old
            .renewed(&config(&["shards=2", "memory_max=1024MiB"]))
            .unwrap();
        assert!(
            same.changed.is_empty() && same.waiting.is_empty(),
            "{same:?}"
        );
    }
}
