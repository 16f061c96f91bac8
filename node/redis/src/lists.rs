//! The commands on lists that scripts have, because rate limiters keep their windows in lists.
//! Clients have none: a queue needs blocking reads, which a ring does not offer.

use super::call::{Call, Done};
use super::packed::Type::List;
use super::ranges::between;
use super::{bulks, reply};

/// LPUSH and RPUSH.
pub(super) fn push<const IS_LEFT: bool>(call: &mut Call<'_, '_>) -> Done {
    let (args, list) = (call.args, call.collection(1, List)?);
    for element in &args.words[2..] {
        let end = list
            .len()
            .checked_sub(1)
            .map(|last| if IS_LEFT { 0 } else { last });
        let end = end.map_or(1 << 63, |rank| bulks::number(list.at(rank)[0]).swap_bytes());
        let position = end.checked_add_signed(if IS_LEFT { -1 } else { 1 });
        list.insert(
            &position
                .ok_or("ERR the list has no further position")?
                .to_be_bytes(),
            element,
        );
    }
    let count = list.len();
    call.count(count)
}

pub(super) fn lindex(call: &mut Call<'_, '_>) -> Done {
    let is_absent = call.collection(1, List)?.is_empty();
    let (index, is_resp3) = (
        if is_absent { 0 } else { call.args.number(2)? },
        call.mode.is_resp3,
    );
    let (list, out) = call.show(1, List)?;
    let rank = between(index, index, list.len()).next();
    reply::maybe(out, rank.map(|it| list.at(it)[1]), is_resp3);
    Ok(())
}

pub(super) fn lrange(call: &mut Call<'_, '_>) -> Done {
    let (first, last) = (call.args.number(2)?, call.args.number(3)?);
    let (list, out) = call.show(1, List)?;
    let ranks = between(first, last, list.len());
    reply::array(out, ranks.len());
    bulks::extend(out, list.range(ranks, false).map(|it| it[1]));
    Ok(())
}

pub(super) fn ltrim(call: &mut Call<'_, '_>) -> Done {
    let (first, last, list) = (
        call.args.number(2)?,
        call.args.number(3)?,
        call.collection(1, List)?,
    );
    let kept = between(first, last, list.len());
    let removed = list.len() - kept.len();
    list.remove_ranks(kept.end..list.len());
    list.remove_ranks(0..kept.start);
    call.view.budget.visit(removed, 0)?;
    call.ok()
}
