//! Fetches the long answers that have found no room, as memory becomes free: see [`engine::core::room`].
//! The memory of an answer is reserved from its grant until it lies in the client's buffer, so it counts
//! at the owner, in the mail and on links too.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use engine::core::effect::Effect;
use engine::core::room::{Demand, RoomEvent};
use engine::request::Asker;
use monoio::time;
use proto::codec;

use super::Shell;
use crate::admission::account::Account;
use crate::admission::fair_queue::Need;
use crate::admission::loan::Debt;
use crate::admission::share::Part;
use crate::io::notify::{First, Notify, race};
use crate::limits::BACKLOG_PAUSE;

/// The requests of a shard's clients whose long answers are on their way.
#[derive(Default)]
pub(crate) struct LongAnswers {
    granted: RefCell<Vec<(Asker, Rc<Notify>)>>,
}

/// A client that gets long answers, one at a time.
pub(crate) trait Recipient {
    fn account(&self) -> &Account;

    /// Updates the account after a change of its demands.
    fn refresh(&self);

    fn has_ended(&self) -> bool {
        false
    }

    /// Whether the client has to read its earlier answers first.
    fn is_behind(&self, _: &Shell) -> bool {
        false
    }

    fn fate(&self, _: &Asker) -> Fate {
        Fate::Sent
    }
}

/// The fate of an answer if it arrived now.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Fate {
    Sent,
    /// A task keeps it until it has the other answers of its command.
    Collected,
    /// It waits in the client's buffer, behind so many requests.
    Held(u32),
}

impl LongAnswers {
    /// Takes an event for a client, which may have gone.
    pub(crate) fn handle_event(
        self: &Rc<Self>,
        shell: &Rc<Shell>,
        event: RoomEvent,
        client: Option<Rc<dyn Recipient>>,
    ) {
        // A request that moves to another shard after its grant needs a new one.
        self.note_answer(|asker| *asker == event.asker());
        let RoomEvent::Demand(demand) = event else {
            return;
        };
        let Some(client) = client else {
            return shell.input(|core, now| core.handle_grant(demand, false, now));
        };
        let is_first = !client.account().has_demands();
        client.account().demands.borrow_mut().push(demand);
        client.refresh();
        shell.admission.ready.note_room();
        if is_first {
            shell.spawn(Rc::clone(self).fetch_all(Rc::clone(shell), client));
        }
    }

    /// Looks for the awaited answers in an output of the shard.
    pub(crate) fn note_output(&self, output: &Effect) {
        match output {
            _ if self.granted.borrow().is_empty() => {}
            Effect::Answers(answers) => answers.each(|answered, _| {
                self.note_answer(
                    |it| matches!(it, Asker::Front { ticket, .. } if *ticket == answered),
                );
            }),
            Effect::Reply { link, frames } => {
                for frame in codec::frames(frames).flatten() {
                    let answered = (*link, frame.header.request);
                    self.note_answer(
                        |it| matches!(it, Asker::Client(to) if (to.link, to.request) == answered),
                    );
                }
            }
            _ => {}
        }
    }

    fn note_answer(&self, is_meant: impl Fn(&Asker) -> bool) {
        let mut granted = self.granted.borrow_mut();
        for (_, arrived) in granted.extract_if(.., |it| is_meant(&it.0)) {
            arrived.notify();
        }
    }

    async fn fetch_all(self: Rc<Self>, shell: Rc<Shell>, client: Rc<dyn Recipient>) {
        let account = client.account();
        while let Some((fate, index)) = next(&shell, &*client).await {
            let demand = account.demands.borrow()[index];
            account
                .wait(&shell.admission, Need::Answer(demand.bytes), || {
                    client.has_ended()
                })
                .await;
            let is_wanted = !client.has_ended();
            shell.input(|core, now| core.handle_grant(demand, is_wanted, now));
            if is_wanted {
                account.reserved.set(account.reserved.held() + demand.bytes);
                self.arrival(&shell, &demand).await;
            }
            account.demands.borrow_mut().remove(index);
            if fate != Fate::Collected || !account.has_demands() {
                account.reserved.set(0);
            }
            client.refresh();
            shell.admission.ready.note_room();
        }
        account.reader.notify();
    }

    async fn arrival(&self, shell: &Shell, demand: &Demand) {
        let (window, arrived) = (Part::of(&shell.admission.window), Rc::<Notify>::default());
        window.set(demand.bytes);
        self.granted
            .borrow_mut()
            .push((demand.asker, Rc::clone(&arrived)));
        if let First::Right(()) = race(arrived.notified(), time::sleep(WINDOW_TIME)).await {
            drop(window);
            shell.admission.ready.note_room();
            arrived.notified().await;
        }
    }
}

/// Waits until a client can take one of its long answers, and returns the index of that demand.
async fn next(shell: &Shell, client: &dyn Recipient) -> Option<(Fate, usize)> {
    let (account, mut is_overdue) = (client.account(), false);
    loop {
        let (fate, index) = {
            let demands = account.demands.borrow();
            demands
                .iter()
                .map(|it| client.fate(&it.asker))
                .zip(0..)
                .min()?
        };
        // An earlier request may wait for this one, such as the message of a script.
        let is_due = !matches!(fate, Fate::Held(_)) || is_overdue;
        if client.has_ended() || is_due && !client.is_behind(shell) {
            return Some((fate, index));
        }
        let woken = race(account.fetcher.notified(), time::sleep(BACKLOG_PAUSE)).await;
        is_overdue = matches!(woken, First::Right(()));
    }
}

/// The HTTP servers, which limit the memory of their answers themselves.
impl Recipient for Account {
    fn account(&self) -> &Account {
        self
    }

    fn refresh(&self) {
        self.set_memory(0, Debt::default);
    }
}

/// After this time an answer leaves the window, so that a stuck owner does not hold up the others.
const WINDOW_TIME: Duration = Duration::from_millis(500);
