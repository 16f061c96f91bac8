//! Counts the running tasks of a shard. A worker ends after the last of them: if its event loop were
//! dropped with operations in flight, sockets would stay behind that still accept connections.

use std::cell::Cell;
use std::rc::Rc;

use super::notify::Notify;

#[derive(Default)]
pub(crate) struct Tasks {
    live: Cell<usize>,
    ended: Notify,
}

impl Tasks {
    pub(crate) fn spawn(self: &Rc<Self>, task: impl Future<Output = ()> + 'static) {
        let tasks = Rc::clone(self);
        self.start();
        drop(monoio::spawn(async move {
            task.await;
            tasks.end();
        }));
    }

    pub(crate) fn start(&self) {
        self.live.set(self.live.get() + 1);
    }

    pub(crate) fn end(&self) {
        self.live.set(self.live.get() - 1);
        if self.live.get() == 0 {
            self.ended.notify();
        }
    }

    pub(crate) fn live(&self) -> usize {
        self.live.get()
    }

    pub(crate) async fn all_ended(&self) {
        while self.live.get() > 0 {
            self.ended.notified().await;
        }
    }
}
