//! The places of members on the circle, and the part of it that each of them owns.

use std::collections::BTreeMap;

use engine::operators::member::RingMember;

/// The part of the circle that each member owns, from 0 to 1. The members are in the order of the
/// circle.
pub(crate) fn shares<'a>(members: impl IntoIterator<Item = &'a RingMember>) -> Vec<f64> {
    let members = members.into_iter();
    let places: Vec<f64> = members.map(|member| place(&member.id)).collect();
    let before = places.iter().cycle().skip(places.len().saturating_sub(1));
    let parts = places.iter().zip(before).map(|(end, start)| end - start);
    // A single member has the whole circle. The first member's arc goes past the top, where
    // positions start again at 0.
    parts
        .map(|part| if part > 0.0 { part } else { part + 1.0 })
        .collect()
}

pub(super) fn of_hosts(members: &[RingMember]) -> BTreeMap<&str, f64> {
    let mut hosts: BTreeMap<_, _> = members.iter().map(|it| (it.node.as_str(), 0.0)).collect();
    let owners = || members.iter().filter(|member| super::is_inside(member));
    for (member, share) in owners().zip(shares(owners())) {
        *hosts.entry(&member.node).or_default() += share;
    }
    hosts
}

/// The place of an id as a fraction of the circle. Its first eight digits are precise enough for
/// people.
pub(super) fn place(id: &str) -> f64 {
    let first = id
        .get(..8)
        .and_then(|digits| u32::from_str_radix(digits, 16).ok());
    f64::from(first.unwrap_or(0)) / (f64::from(u32::MAX) + 1.0)
}

#[cfg(test)]
mod tests {
    use super::super::check::tests::member;
    use super::*;

    #[test]
    fn each_member_owns_the_part_up_to_itself() {
        let ring = [member(64, 192, &[192]), member(192, 64, &[64])];
        let parts = shares(&ring);
        assert!((parts[0] - 127.0 / 255.0).abs() < 1e-6, "{parts:?}");
        assert!((parts[1] - 128.0 / 255.0).abs() < 1e-6, "{parts:?}");
        assert_eq!(shares(&ring[..1]), [1.0]);
        assert!(shares(&[]).is_empty());
    }
}
