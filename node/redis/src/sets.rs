//! Commands on sets. [`super::members`] and [`super::set_algebra`] have those that other types share.

use super::args::SYNTAX;
use super::call::{Call, Done};
use super::outcome::whole_number;
use super::packed::Type::Set;
use super::{bulks, members, reply};

pub(super) fn sadd(call: &mut Call<'_, '_>) -> Done {
    let (args, set) = (call.args, call.collection(1, Set)?);
    let added = args.words[2..]
        .iter()
        .filter(|it| set.insert(it, &[]))
        .count();
    call.count(added)
}

pub(super) fn smembers(call: &mut Call<'_, '_>) -> Done {
    let is_resp3 = call.mode.is_resp3;
    let ((set, out), mut members) = (call.look_up(Set, 1)?, Vec::new());
    set.for_each(|[member, _]| members.push(member));
    write(out, members, is_resp3);
    Ok(())
}

pub(super) fn spop(call: &mut Call<'_, '_>) -> Done {
    let (args, is_resp3, seed) = (call.args, call.mode.is_resp3, call.view.seed());
    if args.words.len() > 3 {
        return Err(SYNTAX.into());
    }
    let count = (args.words.len() > 2).then(|| args.count(2)).transpose()?;
    let (set, out) = call.show(1, Set)?;
    let places = members::sample(seed, set.len(), count.unwrap_or(1).min(set.len()), false);
    let popped = Vec::from_iter(set.at_each(&places).map(|it| it[0]));
    match count {
        Some(_) => write(out, popped, is_resp3),
        None => reply::maybe(out, popped.first().copied(), is_resp3),
    }
    call.collection(1, Set)?.remove_places(&places);
    Ok(())
}

pub(super) fn smove(call: &mut Call<'_, '_>) -> Done {
    let (args, member) = (call.args, call.args.word(3));
    if call.item(1)?.data.is_none() {
        return call.count(0);
    }
    call.collection(2, Set)?;
    let is_there = call.collection(1, Set)?.get(member).is_some();
    if is_there && args.word(1) != args.word(2) {
        call.view.has_moved = true;
        call.collection(1, Set)?.remove(&[member]);
        call.collection(2, Set)?.insert(member, &[]);
    }
    call.count(is_there)
}

/// Redis lists a small set of whole numbers in ascending order, and programs come to rely on that.
pub(super) fn write(out: &mut Vec<u8>, mut members: Vec<&[u8]>, is_resp3: bool) {
    if members.len() <= NUMBERS_MAX && members.iter().all(|it| whole_number(it).is_some()) {
        members.sort_by_cached_key(|it| whole_number(it));
    }
    reply::set(out, members.len(), is_resp3);
    bulks::extend(out, members);
}

const NUMBERS_MAX: usize = 512;
