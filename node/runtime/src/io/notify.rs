//! How tasks of one shard wait for each other: a flag with a single waiter, a gate that opens once,
//! and a race of two futures.

use std::cell::Cell;
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::task::{Context, Poll, Waker};

/// A flag that one task waits for. A notification before the wait is kept; several count as one.
#[derive(Default)]
pub(crate) struct Notify {
    is_set: Cell<bool>,
    waiter: Cell<Option<Waker>>,
}

impl Notify {
    /// Sets the flag and schedules the waiting task after all tasks that are already scheduled.
    pub(crate) fn notify(&self) {
        if self.is_set.replace(true) {
            return;
        }
        if let Some(waiter) = self.waiter.take() {
            waiter.wake_by_ref();
            self.waiter.set(Some(waiter));
        }
    }

    /// Waits for the flag and clears it.
    pub(crate) async fn notified(&self) {
        poll_fn(|context| self.poll_notified(context)).await;
    }

    fn poll_notified(&self, context: &Context<'_>) -> Poll<()> {
        if self.is_set.replace(false) {
            return Poll::Ready(());
        }
        let waiter = match self.waiter.take() {
            Some(waiter) if waiter.will_wake(context.waker()) => waiter,
            _ => context.waker().clone(),
        };
        self.waiter.set(Some(waiter));
        Poll::Pending
    }
}

/// A condition that becomes true once and stays so; any number of tasks may wait for it.
#[derive(Default)]
pub(crate) struct Gate(tokio::sync::SetOnce<()>);

impl Gate {
    pub(crate) fn open(&self) {
        let _ = self.0.set(());
    }

    pub(crate) fn is_open(&self) -> bool {
        self.0.initialized()
    }

    pub(crate) async fn opened(&self) {
        self.0.wait().await;
    }
}

pub(crate) enum First<A, B> {
    Left(A),
    Right(B),
}

/// Waits for the future that ends first and drops the other. Only for futures that may be dropped,
/// which an accept or a connect in the kernel may not.
pub(crate) async fn race<A, B>(left: A, right: B) -> First<A::Output, B::Output>
where
    A: Future,
    B: Future,
{
    let (mut left, mut right) = (pin!(left), pin!(right));
    poll_fn(|context| {
        if let Poll::Ready(output) = left.as_mut().poll(context) {
            return Poll::Ready(First::Left(output));
        }
        right.as_mut().poll(context).map(First::Right)
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_ready(notify: &Notify) -> bool {
        notify
            .poll_notified(&Context::from_waker(Waker::noop()))
            .is_ready()
    }

    #[test]
    fn a_notification_before_the_wait_is_kept_once() {
        let notify = Notify::default();
        assert!(!is_ready(&notify));
        notify.notify();
        notify.notify();
        assert!(is_ready(&notify));
        assert!(!is_ready(&notify));
    }

    #[test]
    fn a_gate_opens_for_earlier_and_later_waiters() {
        let gate = Gate::default();
        let mut context = Context::from_waker(Waker::noop());
        let mut earlier = pin!(gate.opened());
        assert!(earlier.as_mut().poll(&mut context).is_pending());
        gate.open();
        assert!(earlier.poll(&mut context).is_ready());
        assert!(pin!(gate.opened()).poll(&mut context).is_ready());
    }
}
