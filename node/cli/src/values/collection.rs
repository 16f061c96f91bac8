//! Shows the members of a hash, a set, a sorted set or a list.

use redis_commands::packed;
use redis_commands::packed::Type;
use serde_json::{Value, json};

use crate::print;

/// One line for each member, in quotes, followed by its value or score.
pub(crate) fn lines(of: Type, value: &[u8]) -> String {
    let line =
        |row: &Vec<Vec<u8>>| Vec::from_iter(row.iter().map(|it| print::quoted(it))).join(" ");
    rows(of, value).iter().map(|row| line(row) + "\n").collect()
}

/// An array for each member. Bytes that are not UTF-8 are given as `{"hex": …}`.
pub(crate) fn json(of: Type, value: &[u8]) -> Value {
    let word = |bytes: &Vec<u8>| {
        str::from_utf8(bytes).map_or_else(|_| json!({ "hex": hex::encode(bytes) }), Value::from)
    };
    let rows = rows(of, value);
    rows.iter()
        .map(|row| Value::from_iter(row.iter().map(word)))
        .collect()
}

/// The members in the order of their scores, positions or names.
fn rows(of: Type, value: &[u8]) -> Vec<Vec<Vec<u8>>> {
    let mut pairs = Vec::from_iter(of.pairs(value));
    pairs.sort_unstable();
    if of == Type::SortedSet {
        pairs.sort_by(|a, b| packed::score(a[1]).total_cmp(&packed::score(b[1])));
    }
    let rows = pairs.into_iter().map(|[member, value]| match of {
        Type::Set => vec![member.to_vec()],
        Type::List => vec![value.to_vec()],
        Type::SortedSet => vec![
            member.to_vec(),
            packed::score(value).to_string().into_bytes(),
        ],
        _ => vec![member.to_vec(), value.to_vec()],
    });
    rows.collect()
}
