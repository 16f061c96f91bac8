//! The defaults that follow from other settings or from the data folder. They replace the texts of
//! the table before any key is parsed, so that the relations judge what the node will use.

use std::path::Path;

use super::layers::{Merged, Setting, Settings};
use super::{Minority, ini, keys};

/// `stored_minority` gives the mode of a data folder, unless that folder is blank.
pub(super) fn derive(
    file: Option<&Path>,
    merged: &mut Merged,
    stored_minority: impl FnOnce(&Path) -> Option<Minority>,
) {
    name_data_folder(file, merged);
    let settings = &mut merged.settings;
    if settings["minority"].is_default() {
        let minority = minority(settings, stored_minority);
        replace_default(settings, "minority", &minority.to_string());
    }
    if ini::items(&settings["requirepass"].text).next().is_none() {
        replace_default(settings, "local_clients", "trusted");
    }
}

/// The port in `p2p_address`. It tells apart the files of nodes that share a folder.
pub(super) fn peer_port(settings: &Settings) -> &str {
    let address = &settings["p2p_address"].text;
    address.rsplit(':').next().unwrap_or_default()
}

fn name_data_folder(file: Option<&Path>, merged: &mut Merged) {
    let default = &merged.settings["data_dir"];
    if !default.is_default() {
        return;
    }
    let (name, at) = (
        format!("data-{}", peer_port(&merged.settings)),
        default.at.clone(),
    );
    // Without a file the key takes its place, because a node that is started in another working
    // folder has to find its data too.
    let hostkey = merged.settings.get("hostkey").map(|it| Path::new(&it.text));
    let folder = [file, hostkey]
        .into_iter()
        .filter_map(|path| path?.parent())
        .find(|folder| !DESCRIPTOR_FOLDERS.map(Path::new).contains(folder));
    let folder = folder.unwrap_or(Path::new("")).to_owned();
    let key = keys::find("data_dir").expect("a key of the table");
    merged.set(key, &folder, (&name, &name), at);
}

fn minority(settings: &Settings, stored: impl FnOnce(&Path) -> Option<Minority>) -> Minority {
    let data_dir = &settings["data_dir"].text;
    if data_dir.is_empty() {
        return Minority::Serve;
    }
    // Strangers come and go, so an open ring cannot count on a majority of them.
    let is_open = settings["admission"].text.eq_ignore_ascii_case("work");
    stored(Path::new(data_dir)).unwrap_or(match is_open {
        true => Minority::Serve,
        false => Minority::Refuse,
    })
}

fn replace_default(settings: &mut Settings, key: &str, text: &str) {
    if let Some(setting) = settings.get_mut(key).filter(|it| it.is_default()) {
        *setting = Setting::new(text, setting.at.clone());
    }
}

/// A file in one of these is a pipe or standard input, and has nothing beside it.
const DESCRIPTOR_FOLDERS: [&str; 3] = ["/dev", "/dev/fd", "/proc/self/fd"];

#[cfg(test)]
mod tests {
    use proto::chord::FoundingRule;

    use super::*;
    use crate::config::sizing::Host;
    use crate::config::{Config, ConfigError, Flag, Reads, Stored};

    /// A configuration from flags, whose data folder has the mode `stored`.
    fn load(stored: Option<Minority>, settings: &[&str]) -> Result<Config, ConfigError> {
        let all = ["hostkey=/n/key", "hostcert=/n/cert"]
            .iter()
            .chain(settings);
        let mut flags = Vec::from_iter(all.map(|it| Flag::set(it).unwrap()));
        if !settings.contains(&"admission=work") {
            flags.extend(Flag::set("ca_cert=/n/ca"));
        }
        let stored = Stored {
            minority: &|_| stored,
            ..Stored::NOTHING
        };
        Config::load_on(&Host::of_process(), stored, None, [], &flags)
    }

    #[test]
    fn a_new_node_refuses_what_it_cannot_promise() {
        let config = load(None, &["p2p_address=127.0.0.1:9"]).unwrap();
        assert_eq!(config.minority, Minority::Refuse);
        assert_eq!(config.reads, Reads::Confirmed);
        assert!(!config.splits_multi);
        assert_eq!(config.data_dir, Some("/n/data-9".into()));
    }

    #[test]
    fn the_mode_is_the_named_one_or_else_that_of_the_folder() {
        use Minority::{Refuse, Serve};
        for (stored, settings, wanted) in [
            (None, &["data_dir=none"][..], Serve),
            (None, &["data_dir="], Serve),
            (None, &["admission=work"], Serve),
            (Some(Serve), &[], Serve),
            (Some(Refuse), &[], Refuse),
            (Some(Serve), &["minority=refuse"], Refuse),
            (Some(Refuse), &["minority=serve"], Serve),
        ] {
            let minority = load(stored, settings).unwrap().minority;
            assert_eq!(minority, wanted, "{stored:?} {settings:?}");
        }
    }

    #[test]
    fn the_relations_judge_the_mode_of_the_folder() {
        let settings = ["bootstrapper=127.0.0.1:7501,a:1", "bootstrap_expect=1"];
        load(Some(Minority::Serve), &settings).unwrap();
        let error = load(None, &settings).unwrap_err().to_string();
        assert!(error.contains("add `minority = serve`"), "{error}");
    }

    #[test]
    fn only_a_node_that_lists_itself_and_others_waits_for_all() {
        for (listed, wanted) in [
            ("", FoundingRule::Votes(1)),
            ("127.0.0.1:7501", FoundingRule::Votes(1)),
            ("127.0.0.1:7501,a:1", FoundingRule::All),
        ] {
            let config = load(None, &[&format!("bootstrapper={listed}")]).unwrap();
            assert_eq!(config.founding_rule(), wanted, "{listed}");
        }
    }

    #[test]
    fn a_password_closes_local_access_and_never_a_named_api_by_surprise() {
        let password = format!("requirepass={}", "ab".repeat(32));
        let (api, trusted) = ("api_address=127.0.0.1:9", "local_clients=trusted");
        let trusts = |settings: &[&str]| load(None, settings).unwrap().trusts_local_clients;
        assert!(trusts(&[api]) && trusts(&[api, &password, trusted]));
        assert!(!trusts(&[&password]) && !trusts(&[api, &password, "local_clients=password"]));
        let error = load(None, &[api, &password]).unwrap_err().to_string();
        assert!(error.contains("add `local_clients = password`"), "{error}");
    }
}
