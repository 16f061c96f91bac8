//! The choices that a folder of 0.4.0 leaves open. Its bundles have unsafe values that the operator
//! may not have asked for, and applications may rely on them, so no command decides by itself.

use files::config::Config;

use super::folder::Folder;
use super::plan::Plan;

/// The open choices of these bundles, with the command that makes them; `None` if there are none.
pub(in crate::start) fn open(
    folder: Folder<'_>,
    plan: &Plan,
    bundles: &[&Config],
) -> Option<String> {
    let (mut lines, mut flags) = (String::new(), "--update".to_owned());
    if bundles.iter().any(|it| !it.is_named("cross_slot_multi")) {
        lines += "  cross_slot_multi: `refuse` answers a MULTI or MSET over several slots with CROSSSLOT. \
                  `split` runs it in steps, as 0.4.0 did, and other clients can see half of it.\n";
        flags += " --set cross_slot_multi=refuse";
    }
    // Only `--cache` wrote `local`.
    let is_guess =
        |it: &&str| *it == "leased" || *it == "local" && plan.settings.contains_key("eviction");
    let is_in_use = |word: &&str| {
        let mut named = bundles.iter().filter(|it| it.is_named("reads"));
        named.any(|it| it.reads.word() == *word)
    };
    if let Some(word) = plan.guessed("reads").filter(is_guess).filter(is_in_use) {
        lines += &format!(
            "  reads: `auto` lets a majority confirm each read. `{word}`, which `init` has written, \
             is faster, but can return an old value.\n"
        );
        flags += " --set reads=auto";
    }
    (!lines.is_empty()).then(|| {
        format!(
            "{} needs a choice, because the defaults have changed since 0.4.0:\n{lines}\
             Run `{}` for the safe values, or name the others in it",
            folder.0.display(),
            folder.init(&flags)
        )
    })
}
