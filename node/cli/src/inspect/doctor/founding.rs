//! Checks whether a node would found a second ring beside its own one if it lost its disk.

use std::collections::BTreeSet;

use data::manifest::Manifest;
use data::peers;
use files::config::Config;
use proto::chord::FoundingRule;
use proto::message::level::FormatLevel;

use super::Finding;

pub(super) fn examine(config: &Config) -> Option<Finding> {
    let (dir, listed, own) = (
        config.data_dir.as_deref()?,
        &config.bootstrapper,
        &config.advertise,
    );
    let level = Manifest::read(dir).ok()??.level;
    let members = peers::read(dir).ok().flatten().map(|it| it.members);
    let is_service = members
        .as_ref()
        .is_some_and(|all| !listed.iter().any(|it| it == own || all.contains_key(it)));
    let founders = match config.founding_rule() {
        FoundingRule::Now => 1,
        FoundingRule::Votes(count @ 2..) if is_service => count,
        _ if !listed.is_empty() && !listed.contains(own) => return None,
        FoundingRule::Votes(count) => count,
        FoundingRule::All => listed.len().max(1),
        _ => return None,
    };
    let hosts = match members {
        Some(members) if is_service => members.len() + 1,
        Some(members) => BTreeSet::from_iter(members.keys().chain(listed).chain([own])).len(),
        // The folder may have no list, but its node has stored this level on meeting a second host.
        None if level == FormatLevel::New => listed.len().max(2),
        None if level > FormatLevel::New => listed.len(),
        None => return None,
    };
    (founders < hosts).then(|| {
        Finding::warn(
            "founding",
            format!(
                "the ring has at least {hosts} hosts, and {founders} of them with empty disks could \
                 found a second one, whose writes would replace its values"
            ),
            "run `chordite init --update` and install the bundles again, or list all hosts in \
             bootstrapper and set bootstrap_expect = never",
        )
    })
}
