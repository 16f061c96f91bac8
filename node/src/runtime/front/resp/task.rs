//! Commands that take several steps run as tasks. Their answers keep their places among the others.

use std::rc::Rc;

use proto::message::{Answer, Request};
use proto::time::Now;

use super::transaction::{self, Step};
use super::{Done, Served, Stop, Turn};
use crate::engine::broker::{self, Topic};
use crate::engine::redis::bulks::{self, Bulks};
use crate::engine::redis::program::Outcome;
use crate::engine::redis::reply::{self, Shape};
use crate::runtime::front::connection::ApiConnection;
use crate::runtime::front::connections::ApiConnections;

pub(super) struct Task {
    pub(super) connections: Rc<ApiConnections>,
    pub(super) connection: Rc<ApiConnection>,
}

/// The work of a task, which writes its reply.
pub(super) trait Job: AsyncFnOnce(&Task, &mut Vec<u8>) + 'static {}

impl<F: AsyncFnOnce(&Task, &mut Vec<u8>) + 'static> Job for F {}

impl Turn<'_> {
    /// Waits for the earlier requests of the connection.
    pub(super) fn await_earlier(&self) -> Done {
        if self.queue.in_flight() > 0 {
            Err(Stop::Wait(Served::Paused))
        } else {
            Ok(())
        }
    }

    /// Runs a job after the earlier commands, and before the later ones.
    pub(super) fn alone(&mut self, job: impl Job) -> Done {
        if self.session.transaction.is_some() {
            return transaction::queue(self, 0, |_| {
                Step::Job(Box::new(|task, out| Box::pin(job(task, out))))
            });
        }
        self.await_earlier()?;
        self.session.awaits_task = true;
        self.spawn(0, job);
        Ok(())
    }

    pub(super) fn spawn(&mut self, held_bytes: usize, job: impl Job) {
        let (task, number) = (
            self.task(),
            self.queue
                .start(*self.first_key, self.form(Shape::Raw), held_bytes),
        );
        self.connections.shell.spawn(async move {
            let (
                mut reply,
                Task {
                    connections,
                    connection,
                },
            ) = (Vec::new(), &task);
            job(&task, &mut reply).await;
            connection.session().awaits_task = false;
            connections.figures.set_time(Now {
                wall_ms: connections.shell.now().wall_ms,
                mono: connections.shell.read_clock(),
            });
            connection
                .queue
                .borrow_mut()
                .end(number, |_, _, out| out.append(&mut reply));
            connections.go_on(connection);
            connections.shell.ready.note_room();
        });
    }

    pub(super) fn task(&self) -> Task {
        Task {
            connections: Rc::clone(self.connections),
            connection: self
                .connections
                .places
                .borrow()
                .get_place(self.connection.place)
                .map(Rc::clone)
                .expect("the connection is served"),
        }
    }
}

impl Task {
    pub(super) async fn run(&self, program: Request<Vec<u8>>) -> Outcome {
        self.conclude(self.ask(program).await).await
    }

    /// Publishes the messages of a single command, whose writes are stored now.
    pub(super) async fn conclude(&self, answer: Answer<Vec<u8>>) -> Outcome {
        let outcome = Outcome::of(&answer.borrowed());
        if let Outcome::Done { messages, .. } = &outcome {
            self.publish_all(Bulks(messages).array::<1>()[0]).await;
        }
        outcome
    }

    pub(super) async fn publish_all(&self, messages: &[u8]) {
        for [command, channel, text] in Bulks(messages).groups() {
            if self.publish(command, channel, text).await.is_err() {
                break;
            }
        }
    }

    pub(super) async fn publish(
        &self,
        command: &[u8],
        channel: &[u8],
        text: &[u8],
    ) -> Result<u64, String> {
        let (topic, value_max) = (
            Topic::of_command(command, channel)?,
            self.connections.value_max,
        );
        if text.len() > value_max {
            return Err(format!(
                "ERR a message has at most {value_max} bytes (value_max)"
            ));
        }
        Ok(bulks::number(
            &self
                .call_broker([b"publish", topic.as_bytes(), text])
                .await?,
        ))
    }

    pub(super) async fn call_broker(
        &self,
        words: impl IntoIterator<Item = &[u8]>,
    ) -> Result<Vec<u8>, String> {
        match self.ask(broker::call(words)).await {
            Answer::Changed(changed) => Ok(changed.value.unwrap_or_default()),
            Answer::Failed(failed) => Err(reply::reason(&failed)),
            _ => Err("TIMEOUT the answer of the broker is malformed".into()),
        }
    }

    pub(super) async fn ask(&self, request: Request<Vec<u8>>) -> Answer<Vec<u8>> {
        self.connections
            .asks
            .ask(&self.connections.shell, self.connection.place, request)
            .await
    }
}
