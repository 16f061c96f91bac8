//! Stories in which the call to claim crosses a request of the joining host 0. Host 1 owns the slot.

use std::time::Duration;

use proto::message::copies::Response;
use proto::message::group::Progress;

use super::plan::Step::{Deliver, Free, Stall, Start, Sync, Tick};
use super::plan::{Change, Reads, Step};
use super::story::Story;
use super::world::Content;

/// Regression: host 0 declined the first call, and took the second one for a refusal to serve in its place.
/// It claimed the slot while host 1 took writes again.
#[test]
fn a_host_that_has_declined_ignores_a_second_call_to_claim() {
    let mut story = called();
    repeat_request(&mut story);
    story.run(|_, step| step == Deliver(0, 1)).unwrap();
    assert_eq!(calls(&story), 2);
    story.take(&[Stall(0), Sync(0)]).unwrap();
    assert_write_is_answered(&mut story);
}

/// Regression: host 1 took the request for a decline. Host 0 had room again when it heard the call, and claimed.
#[test]
fn a_host_that_has_said_it_is_full_ignores_an_earlier_call_to_claim() {
    let mut story = called();
    story.take(&[Stall(0), Sync(0)]).unwrap();
    repeat_request(&mut story);
    story.take(&[Free(0)]).unwrap();
    story.world.hosts[0].clock += Duration::from_secs(3);
    story.take(&[Tick(0)]).unwrap();
    assert_write_is_answered(&mut story);
    story.wait(&[], |it| it.serves(0)).unwrap();
}

/// Host 0 has caught up, and the call to claim is on its way.
fn called() -> Story {
    let mut story = Story::reading(Reads::Confirmed, &[0]);
    story.take(&[Start(0)]).unwrap();
    story.run_until(|it| calls(it) == 1).unwrap();
    story
}

fn repeat_request(story: &mut Story) {
    story.world.hosts[0].clock += Duration::from_secs(2);
    story.take(&[Tick(0)]).unwrap();
}

/// The calls to claim that are on their way to host 0.
fn calls(story: &Story) -> usize {
    let packets = story.world.links.get(&(1, 0)).into_iter().flatten();
    let is_call = |content: &Content| {
        matches!(
            content,
            Content::Response(Response::Progress(_, Progress::Ready))
        )
    };
    packets.filter(|it| is_call(&it.content)).count()
}

/// Host 0 hears the calls. Host 1 takes a write as soon as it serves again, and then hears the rest.
fn assert_write_is_answered(story: &mut Story) {
    story.run(|_, step| step == Deliver(1, 0)).unwrap();
    story
        .run(|it, step| step == Deliver(0, 1) && !it.serves(1))
        .unwrap();
    assert!(story.serves(1));
    let answered = story.world.history.answered;
    story.take(&[Step::Change(1, Change::SetFirst)]).unwrap();
    story.run(|_, step| step == Deliver(0, 1)).unwrap();
    story.run(|_, _| true).unwrap();
    assert_eq!(story.world.history.answered, answered + 1, "it is unknown");
}
