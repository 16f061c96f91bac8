//! The requests whose answers go to tasks of this core, and not straight to a client.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::time::Duration;

use engine::core::Core;
use proto::message::{Answer, Failed, FailureCode, Request};
use proto::time::Now;
use tokio::sync::oneshot;

use super::ordered::Number;
use super::ticket::OF_TASK;
use crate::shell::Shell;

#[derive(Default)]
pub(crate) struct Asks {
    next: Cell<u32>,
    waiting: RefCell<HashMap<u32, oneshot::Sender<Answer<Vec<u8>>>>>,
}

impl Asks {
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

    /// The same, as soon as the core has room. The first future ends when the request has started.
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

    /// Starts a request as soon as the core has room, and waits for its answer.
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

const ROOM_PAUSE: Duration = Duration::from_millis(5);
