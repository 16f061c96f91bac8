//! Commands on single members of sorted sets. [`super::ranges`] has those on ranges.

use super::args::{SYNTAX, wrong_count};
use super::call::{Call, Done};
use super::members::Listing;
use super::packed::Type::SortedSet;
use super::packed::score;
use super::{reply, scores};

/// ZADD and ZINCRBY.
pub(super) fn zadd(call: &mut Call<'_, '_>) -> Done {
    const FLAGS: [&str; 6] = ["NX", "XX", "GT", "LT", "CH", "INCR"];
    let (args, is_resp3, mut flags, mut first) = (call.args, call.mode.is_resp3, [false; 6], 2);
    while let Some(flag) = FLAGS.iter().position(|it| args.is(first, it)) {
        (flags[flag], first) = (true, first + 1);
    }
    let [
        only_new,
        only_known,
        only_greater,
        only_less,
        counts_changes,
        adds,
    ] = flags;
    let (adds, pairs) = (adds || args.is(0, "ZINCRBY"), args.words[first..].chunks(2));
    if pairs.len() == 0 || pairs.len() * 2 != args.words.len() - first {
        return Err(SYNTAX.into());
    }
    if only_new && only_known {
        return Err("ERR XX and NX options at the same time are not compatible".into());
    }
    if only_new && (only_greater || only_less) || only_greater && only_less {
        return Err("ERR GT, LT, and/or NX options at the same time are not compatible".into());
    }
    if adds && pairs.len() > 1 {
        return Err("ERR INCR option supports a single increment-element pair".into());
    }
    let pairs = pairs.map(|it| Some((scores::parse(it[0])?, it[1])));
    let pairs = pairs
        .collect::<Option<Vec<_>>>()
        .ok_or("ERR value is not a valid float")?;
    call.view.budget.visit(pairs.len(), 0)?;
    let (set, mut count, mut last) = (call.collection(1, SortedSet)?, 0, None);
    set.change_scores(pairs.len(), |set| {
        for (given, member) in pairs {
            let old = set.get(member).map(score);
            if if old.is_some() { only_new } else { only_known } {
                continue;
            }
            let new = old.filter(|_| adds).map_or(given, |old| old + given);
            if new.is_nan() {
                return Err("ERR resulting score is not a number (NaN)");
            }
            if old.is_some_and(|old| only_greater && new <= old || only_less && new >= old) {
                continue;
            }
            last = Some(new);
            if old != Some(new) {
                // Adding 0 turns −0 into 0, as Redis does in a small set.
                count +=
                    usize::from(set.insert(member, &(new + 0.0).to_le_bytes()) || counts_changes);
            }
        }
        Ok(())
    })?;
    match last {
        _ if !adds => return call.count(count),
        Some(score) => scores::write(&mut call.out, score, is_resp3),
        None => reply::nil(&mut call.out, is_resp3),
    }
    Ok(())
}

pub(super) fn zrank<const IS_REVERSED: bool>(call: &mut Call<'_, '_>) -> Done {
    let (args, is_resp3) = (call.args, call.mode.is_resp3);
    let has_score = args.is(3, "WITHSCORE");
    match args.words.len() {
        5.. => return Err(wrong_count(if IS_REVERSED { "zrevrank" } else { "zrank" }).into()),
        4 if !has_score => return Err(SYNTAX.into()),
        _ => {}
    }
    let (set, out) = call.show(1, SortedSet)?;
    let Some(rank) = set.rank(args.word(2)) else {
        match has_score {
            true => reply::nil_array(out, is_resp3),
            false => reply::nil(out, is_resp3),
        }
        return Ok(());
    };
    if has_score {
        reply::array(out, 2);
    }
    reply::integer(
        out,
        if IS_REVERSED {
            set.len() - 1 - rank
        } else {
            rank
        } as i64,
    );
    if has_score {
        scores::write(out, score(set.at(rank)[1]), is_resp3);
    }
    Ok(())
}

pub(super) fn zpop<const IS_MAX: bool>(call: &mut Call<'_, '_>) -> Done {
    let (args, is_resp3) = (call.args, call.mode.is_resp3);
    if args.words.len() > 3 {
        return Err(SYNTAX.into());
    }
    let count = (args.words.len() > 2).then(|| args.count(2)).transpose()?;
    let popped = count.unwrap_or(1).min(call.collection(1, SortedSet)?.len());
    let is_nested = is_resp3 && count.is_some();
    Listing {
        of: SortedSet,
        has_values: true,
        is_resp3: is_nested,
    }
    .begin(&mut call.out, popped);
    pop(call, (1, popped), IS_MAX, is_nested)
}

pub(super) fn zmpop(call: &mut Call<'_, '_>) -> Done {
    let args = call.args;
    let positive = |index| args.count(index).ok().filter(|it| *it > 0);
    let side = positive(1)
        .ok_or("ERR numkeys should be greater than 0")?
        .saturating_add(2);
    if !args.is(side, "MIN") && !args.is(side, "MAX") {
        return Err(SYNTAX.into());
    }
    let (options, mut count) = (args.words.len() - side - 1, None);
    if options >= 2 && args.is(side + 1, "COUNT") {
        count = Some(positive(side + 2).ok_or("ERR count should be greater than 0")?);
    }
    if options != count.map_or(0, |_| 2) {
        return Err(SYNTAX.into());
    }
    for index in 2..side {
        let popped = count
            .unwrap_or(1)
            .min(call.collection(index, SortedSet)?.len());
        if popped > 0 {
            reply::array(&mut call.out, 2);
            reply::bulk(&mut call.out, args.word(index));
            reply::array(&mut call.out, popped);
            return pop(call, (index, popped), args.is(side, "MAX"), true);
        }
    }
    reply::nil_array(&mut call.out, call.mode.is_resp3);
    Ok(())
}

/// Lists and removes `count` members of the key in a word, which has as many.
fn pop(
    call: &mut Call<'_, '_>,
    (index, count): (usize, usize),
    is_max: bool,
    is_nested: bool,
) -> Done {
    let (is_resp3, (set, out)) = (call.mode.is_resp3, call.show(index, SortedSet)?);
    let ranks = if is_max {
        set.len() - count..set.len()
    } else {
        0..count
    };
    for [member, value] in set.range(ranks.clone(), is_max) {
        if is_nested {
            reply::array(out, 2);
        }
        reply::bulk(out, member);
        scores::write(out, score(value), is_resp3);
    }
    call.collection(index, SortedSet)?.remove_ranks(ranks);
    Ok(())
}
