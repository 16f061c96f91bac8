//! Changes work on the newest record of their key.

use proto::message::{Change, Changed, Condition, Edit, Expiry, Returned};

use super::*;

fn add(tag: u16, operand: &'static [u8]) -> Request<&'static [u8]> {
    let put = Change::put(Condition::Always, Expiry::Keep, operand);
    let change = Change {
        edit: Edit::Add,
        returned: Returned::New,
        ..put
    };
    Request::new(key(tag), Action::Change(change))
}

fn put_if(condition: Condition, value: &'static [u8]) -> Request<&'static [u8]> {
    let change = Change::put(condition, Expiry::Never, value);
    Request::new(key(1), Action::Change(change))
}

impl Rig {
    fn changed(&self, ticket: Ticket) -> &Changed<Vec<u8>> {
        match self.answers.get(&ticket) {
            Some(Answer::Changed(changed)) => changed,
            other => panic!("this answers no change: {other:?}"),
        }
    }
}

#[test]
fn increments_of_one_key_share_a_batch() {
    let mut rig = Rig::durable();
    let sums: Vec<Ticket> = (0..100).map(|_| rig.ask(add(1, b"1"))).collect();
    rig.end_turn();
    assert_eq!(rig.jobs.len(), 1, "one write to the disk");
    // The disk has the last record now, and the shard still knows its value.
    assert!(rig.can_change(&add(1, b"1")));
    let more = rig.ask(add(1, b"5"));
    assert!(!rig.is_answered(sums[0]), "the disk does not have it yet");
    rig.run();
    for (sum, want) in sums.iter().zip(1..) {
        let changed = rig.changed(*sum);
        assert_eq!(changed.value, Some(i32::to_string(&want).into_bytes()));
        assert!(changed.is_applied && changed.hosts == 1);
    }
    assert_eq!(rig.changed(more).value.as_deref(), Some(&b"105"[..]));
    assert_eq!(rig.held(1), Some(&b"105"[..]));
}

#[test]
fn a_change_follows_a_put_of_the_same_turn() {
    let mut rig = Rig::durable();
    rig.put(1, b"41");
    let sum = rig.ask(add(1, b"1"));
    rig.delete(1);
    let again = rig.ask(add(1, b"1"));
    rig.run();
    assert_eq!(rig.changed(sum).value.as_deref(), Some(&b"42"[..]));
    assert_eq!(rig.changed(again).value.as_deref(), Some(&b"1"[..]));
}

#[test]
fn a_change_cannot_be_made_while_only_the_disk_has_the_value() {
    let mut rig = Rig::durable();
    rig.put(1, b"41");
    rig.end_turn();
    assert!(!rig.can_change(&add(1, b"1")));
    // From now on the shard keeps the values of this key.
    rig.put(1, b"50");
    rig.end_turn();
    assert!(rig.can_change(&add(1, b"1")));
    let sum = rig.ask(add(1, b"1"));
    rig.run();
    assert_eq!(rig.changed(sum).value.as_deref(), Some(&b"51"[..]));
}

#[test]
fn a_condition_that_does_not_hold_changes_nothing() {
    for mut rig in [Rig::durable(), Rig::in_memory()] {
        let first = rig.ask(put_if(Condition::IsAbsent, b"a"));
        let second = rig.ask(put_if(Condition::IsAbsent, b"b"));
        rig.run();
        assert!(rig.changed(first).is_applied && !rig.changed(second).is_applied);
        assert_eq!(rig.held(1), Some(&b"a"[..]));
        let version = rig.changed(first).version;
        assert_eq!(rig.changed(second).version, version);
        let mut request = put_if(Condition::HasVersion, b"c");
        if let Action::Change(change) = &mut request.action {
            change.version = version;
        }
        let tickets = [0; 2].map(|_| rig.ask(request));
        rig.run();
        assert_eq!(tickets.map(|it| rig.changed(it).is_applied), [true, false]);
    }
}
