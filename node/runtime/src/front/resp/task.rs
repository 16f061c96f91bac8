//! Commands that take several steps run as tasks. Their answers keep their places among the others.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::rc::Rc;

use engine::broker;
use engine::broker::Topic;
use futures_util::FutureExt as _;
use monoio::time;
use proto::message::{Answer, Request};
use proto::slot::Slot;
use proto::time::Now;
use redis_commands::bulks::Bulks;
use redis_commands::program::Outcome;
use redis_commands::reply::Shape;
use redis_commands::{bulks, channels, reply};

use super::transaction::{self, Step};
use super::{Done, Served, Stop, Turn};
use crate::front::asks::Width;
use crate::front::connection::ApiConnection;
use crate::front::connections::ApiConnections;
use crate::front::ordered::Access;
use crate::limits::PIPELINE_WAIT;

pub(super) struct Task {
    pub(super) connections: Rc<ApiConnections>,
    pub(super) connection: Rc<ApiConnection>,
    number: u32,
    width: Width,
}

/// The work of a task, which writes its reply.
pub(super) trait Job: AsyncFnOnce(&Task, &mut Vec<u8>) + 'static {}

impl<F: AsyncFnOnce(&Task, &mut Vec<u8>) + 'static> Job for F {}

impl Turn<'_> {
    pub(super) fn await_earlier(&self) -> Done {
        if self.queue.in_flight() > 0 {
            Err(Stop::Wait(Served::Paused))
        } else {
            Ok(())
        }
    }

    /// Runs a job after the earlier commands, and before the later ones. The job waits for others and fetches no
    /// values, so its client holds no room meanwhile.
    pub(super) fn alone(&mut self, job: impl Job) -> Done {
        self.alone_as(Shape::Integer, job)?;
        if self.session.awaits_task {
            self.connection.account.park(1);
        }
        Ok(())
    }

    /// Runs a job in the same order as [`Self::alone`]. Its client keeps its room, because the reply may have values.
    pub(super) fn alone_with_values(&mut self, job: impl Job) -> Done {
        self.alone_as(Shape::Raw, job)
    }

    fn alone_as(&mut self, shape: Shape, job: impl Job) -> Done {
        if self.session.transaction.is_some() {
            return transaction::queue(self, 0, |_| {
                Step::Job(Box::new(|task, out| Box::pin(job(task, out))))
            });
        }
        self.await_earlier()?;
        self.session.awaits_task = true;
        self.spawn_as(shape, None, 0, job);
        Ok(())
    }

    /// Starts a program now, in order with the other requests of the connection on its slot.
    pub(super) fn start(
        &mut self,
        request: &Request<Vec<u8>>,
    ) -> impl Future<Output = Answer<Vec<u8>>> + use<> {
        self.connection.written.note(request);
        let (asks, place) = (&self.connections.asks, self.connection.place);
        let answer = asks.start(self.core, place, request.borrowed(), self.now);
        let (connection, is_write) = (self.task().connection, request.is_write());
        answer.inspect(move |it| connection.written.note_answer(it, || is_write))
    }

    /// Runs a job beside the other commands. It may have started a write of the slot `written`.
    pub(super) fn spawn(&mut self, written: Option<Slot>, held_bytes: usize, job: impl Job) {
        self.spawn_as(Shape::Integer, written, held_bytes, job);
    }

    /// Runs a job like [`Self::spawn`]. The `shape` of its reply decides whether the client needs room for values.
    pub(super) fn spawn_as(
        &mut self,
        shape: Shape,
        written: Option<Slot>,
        held_bytes: usize,
        job: impl Job,
    ) {
        let (task, form) = (self.task(), self.form(shape));
        let access = written.map_or(Access::Other, |_| Access::Write);
        self.queue
            .start((*self.first_key, written), form, access, held_bytes);
        task.spawn(job);
    }

    /// A task for the next answer of the connection.
    pub(super) fn task(&self) -> Task {
        let connection = self.connections.get(self.connection.place);
        let connection = &connection.expect("the connection is served");
        Task::new(self.connections, connection, self.queue.next_asked())
    }
}

impl Task {
    pub(super) fn new(
        connections: &Rc<ApiConnections>,
        connection: &Rc<ApiConnection>,
        number: u32,
    ) -> Self {
        Self {
            connections: Rc::clone(connections),
            connection: Rc::clone(connection),
            number,
            width: Width::default(),
        }
    }

    /// Runs a job, and ends the request with its reply.
    pub(super) fn spawn(self, job: impl Job) {
        Rc::clone(&self.connections.shell).spawn(async move {
            let (
                mut reply,
                Self {
                    connections,
                    connection,
                    number,
                    ..
                },
            ) = (Vec::new(), &self);
            job(&self, &mut reply).await;
            connection.session().awaits_task = false;
            connections.figures.set_time(Now {
                wall_ms: connections.shell.now().wall_ms,
                mono: connections.shell.read_clock(),
            });
            connection
                .queue
                .borrow_mut()
                .end(*number, |_, _, out| out.append(&mut reply));
            connections.go_on(connection);
            connections.shell.admission.ready.note_room();
        });
    }

    /// Sends a part of a long reply, when all earlier replies are complete.
    pub(super) async fn send_part(&self, write: impl FnOnce(&mut Vec<u8>)) {
        let queue = &self.connection.queue;
        poll_fn(|context| queue.borrow_mut().poll_first(self.number, context)).await;
        queue.borrow_mut().defer_messages(self.number);
        let bytes = queue.borrow_mut().add_part(write);
        let reserved = &self.connection.account.reserved;
        reserved.set(reserved.held().saturating_sub(bytes));
        self.connections.go_on(&self.connection);
        while self.connection.lacks_backlog_room(&self.connections.shell) {
            time::sleep(PIPELINE_WAIT).await;
        }
    }

    pub(super) async fn run(&self, program: Request<Vec<u8>>) -> Outcome {
        self.conclude(self.outcome(&self.ask(program).await)).await
    }

    /// The outcome of a program whose errors reach the client.
    pub(super) fn outcome(&self, answer: &Answer<Vec<u8>>) -> Outcome {
        self.connections
            .counts
            .refusals
            .note_answer(&answer.borrowed());
        Outcome::of(&answer.borrowed())
    }

    /// Publishes the messages of a program's commands, whose writes are stored now. A command whose
    /// message is not acknowledged gets an error in place of its reply.
    pub(super) async fn conclude(&self, mut outcome: Outcome) -> Outcome {
        let Outcome::Done { replies, messages } = &mut outcome else {
            return outcome;
        };
        let lists = Bulks(messages).enumerate();
        let mut lists = lists.filter(|(_, it)| !it.is_empty()).peekable();
        let mut errors = BTreeMap::<_, Vec<u8>>::new();
        while let Some((index, list)) = lists.next() {
            if let Err(why) = self.publish_all(list, lists.peek().is_none()).await {
                reply::error(errors.entry(index).or_default(), &why);
            }
        }
        if !errors.is_empty() {
            let all = Bulks(replies).enumerate();
            *replies =
                bulks::pack(all.map(|(index, it)| errors.get(&index).map_or(it, Vec::as_slice)));
        }
        outcome
    }

    /// `are_last` says that the command publishes nothing after these messages.
    pub(super) async fn publish_all(&self, messages: &[u8], are_last: bool) -> Result<(), String> {
        let mut messages = Bulks(messages).groups().peekable();
        while let Some(message) = messages.next() {
            let is_last = are_last && messages.peek().is_none();
            // `TIMEOUT` tells the client that the command may have taken effect.
            self.publish(message, is_last).await.map_err(|why| {
                format!("TIMEOUT the command has run, but some of its messages may not be published: {why}")
            })?;
        }
        Ok(())
    }

    pub(super) async fn answer_publish(
        &self,
        words: &[Vec<u8>; 3],
        is_last: bool,
        out: &mut Vec<u8>,
    ) {
        match self
            .publish(words.each_ref().map(Vec::as_slice), is_last)
            .await
        {
            Ok(count) => reply::integer(out, count.cast_signed()),
            Err(why) => reply::error(out, &why),
        }
    }

    /// Publishes a message when its turn has come, and returns the number of its receivers. After the
    /// command's last message, later commands need not wait for that number.
    async fn publish(
        &self,
        [command, channel, text]: [&[u8]; 3],
        is_last: bool,
    ) -> Result<u64, String> {
        let (
            topic,
            ApiConnections {
                asks,
                shell,
                value_max,
                ..
            },
        ) = (Topic::of_command(command, channel)?, &*self.connections);
        channels::check(channel)?;
        if text.len() > *value_max {
            return Err(format!(
                "ERR a message has at most {value_max} bytes (value_max)"
            ));
        }
        let queue = &self.connection.queue;
        poll_fn(|context| queue.borrow_mut().poll_publisher(self.number, context)).await;
        // As in Valkey, a client gets its own message after the reply.
        queue.borrow_mut().defer_messages(self.number);
        let call = broker::call([b"publish", topic.as_bytes(), text]);
        let answer = asks.start_soon(shell, self.connection.place, call).await;
        if is_last {
            queue.borrow_mut().note_published(self.number);
        }
        Ok(bulks::number(&of_broker(answer.await)?))
    }

    pub(super) async fn call_broker(
        &self,
        words: impl IntoIterator<Item = &[u8]>,
    ) -> Result<Vec<u8>, String> {
        of_broker(self.ask(broker::call(words)).await)
    }

    pub(super) async fn ask(&self, request: Request<Vec<u8>>) -> Answer<Vec<u8>> {
        let _permit = self.connections.asks.permit(&self.width).await;
        let (ApiConnections { asks, shell, .. }, written) =
            (&*self.connections, &self.connection.written);
        let is_write = request.is_write();
        written.note(&request);
        let answer = asks.ask(shell, self.connection.place, request).await;
        written.note_answer(&answer, || is_write);
        answer
    }
}

fn of_broker(answer: Answer<Vec<u8>>) -> Result<Vec<u8>, String> {
    match answer {
        Answer::Changed(changed) => Ok(changed.value.unwrap_or_default()),
        Answer::Failed(failed) => Err(reply::reason(&failed)),
        _ => Err("TIMEOUT the answer of the broker is malformed".into()),
    }
}
