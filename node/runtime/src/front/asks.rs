//! The requests whose answers go to tasks of this shard, and not straight to a client.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::time::Duration;

use engine::core::Core;
use proto::message::{Answer, Failed, FailureCode, Request};
use proto::time::Now;
use tokio::sync::{Notify, oneshot};

use super::ordered::Number;
use super::ticket::OF_TASK;
use crate::shell::Shell;

#[derive(Default)]
pub(crate) struct Asks {
    next: Cell<u32>,
    waiting: RefCell<HashMap<u32, oneshot::Sender<Answer<Vec<u8>>>>>,
    /// The number of tasks that have requests in progress.
    tasks: Cell<usize>,
}

/// The requests in progress of one task.
#[derive(Default)]
pub(super) struct Width {
    requests: Cell<usize>,
    changed: Notify,
}

/// Counts a request in its task's [`Width`] until it is dropped.
pub(super) struct Permit<'a>(&'a Asks, &'a Width);

impl Asks {
    /// Waits until a task may start another request. The tasks get equal parts of [`REQUESTS_MAX`], or a few
    /// commands on thousands of slots would fill the engine's tables.
    pub(super) async fn permit<'a>(&'a self, width: &'a Width) -> Permit<'a> {
        let has_room = || width.requests.get() * self.tasks.get() < REQUESTS_MAX;
        while !has_room() {
            width.changed.notified().await;
        }
        let is_first = width.requests.replace(width.requests.get() + 1) == 0;
        self.tasks.update(|it| it + usize::from(is_first));
        if has_room() {
            // The task's part grows when other tasks end.
            width.changed.notify_one();
        }
        Permit(self, width)
    }

    /// Starts a request now, in order with those of the connection at `place`.
    pub(super) fn start(
        &self,
        core: &mut Core,
        place: u32,
        request: Request<&[u8]>,
        now: Now,
    ) -> impl Future<Output = Answer<Vec<u8>>> + use<> {
        let (number, (sender, answer)) = (
            self.next.replace((self.next.get() + 1) % OF_TASK),
            oneshot::channel(),
        );
        self.waiting.borrow_mut().insert(number, sender);
        core.handle_request(Number::Task(number).ticket(place), request, now);
        async {
            answer.await.unwrap_or_else(|_| {
                Answer::Failed(Failed {
                    code: FailureCode::Unknown,
                    reason: "this node stops".into(),
                })
            })
        }
    }

    /// The same, as soon as the shard has room. The first future ends when the request has started.
    pub(super) async fn start_soon(
        &self,
        shell: &Shell,
        place: u32,
        request: Request<Vec<u8>>,
    ) -> impl Future<Output = Answer<Vec<u8>>> + use<> {
        let request = request.borrowed();
        while !shell.look(|core| core.has_room(request.held_bytes())) {
            monoio::time::sleep(ROOM_PAUSE).await;
        }
        shell.input(|core, now| self.start(core, place, request, now))
    }

    /// Starts a request as soon as the shard has room, and waits for its answer.
    pub(super) async fn ask(
        &self,
        shell: &Shell,
        place: u32,
        request: Request<Vec<u8>>,
    ) -> Answer<Vec<u8>> {
        self.start_soon(shell, place, request).await.await
    }

    #[inline(never)]
    pub(super) fn answer(&self, number: u32, answer: &Answer<&[u8]>) {
        if let Some(sender) = self.waiting.borrow_mut().remove(&number) {
            let _ = sender.send(answer.clone().into_owned());
        }
    }
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        let Self(asks, width) = self;
        let is_last = width.requests.replace(width.requests.get() - 1) == 1;
        asks.tasks.update(|it| it - usize::from(is_last));
        width.changed.notify_one();
    }
}

/// The requests in progress that the tasks of a shard divide among themselves.
const REQUESTS_MAX: usize = 4_096;

const ROOM_PAUSE: Duration = Duration::from_millis(5);

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn tasks_get_equal_parts_and_each_at_least_one_request() {
        let (asks, widths) = (Asks::default(), [(); 3].map(|()| Width::default()));
        let take_all =
            |width| Vec::from_iter(std::iter::from_fn(|| asks.permit(width).now_or_never()));
        let taken = widths.each_ref().map(take_all);
        assert_eq!(taken.each_ref().map(Vec::len), [4_096, 2_048, 1_366]);
        drop(taken);
        assert_eq!(asks.tasks.get(), 0);
        asks.tasks.set(10 * REQUESTS_MAX);
        assert_eq!(take_all(&widths[0]).len(), 1);
    }
}
