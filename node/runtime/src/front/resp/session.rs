//! The state of a Redis client between its commands.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use proto::resp::Words;

use super::oversize::Oversize;
use super::pubsub::Subscriptions;
use super::transaction::{Transaction, Watches};
use crate::cluster::redirects::Redirects;
use crate::front::backlog::Chunk;
use crate::front::connection::{ApiConnection, Protocol};
use crate::front::users::{Role, User, Users};

pub(crate) struct Session {
    pub(super) lasting: MovedSession,
    pub(super) transaction: Option<Box<Transaction>>,
    pub(super) watches: Watches,
    pub(super) subscriptions: Subscriptions,
    pub(super) awaits_task: bool,
    /// Whether the present command is answered, if it was tried as one step.
    pub(super) attempt: Option<bool>,
    /// The next word of a command with several keys, which has begun; 0 if there is none.
    pub(super) next_word: usize,
    /// The group of that command.
    pub(super) group: Option<u32>,
    /// The words and the length of that command, if it is too long to parse it for each slice.
    pub(super) begun: Option<(Words, usize)>,
    pub(super) oversize: Option<Oversize>,
}

/// The part of a [`Session`] that goes along to another thread. The rest is blank when a session may move.
#[derive(Clone)]
pub(crate) struct MovedSession {
    /// The least length of the next command, of which only a part has arrived.
    pub(super) next_bytes: usize,
    /// The number of the connection, the same for as long as it lives.
    pub(super) id: u64,
    pub(super) since: Duration,
    /// The name and the version of its library.
    pub(super) library: [Vec<u8>; 2],
    pub(super) database: u8,
    pub(super) is_resp3: bool,
    pub(super) role: Option<Role>,
    /// The user that has logged in, if one has.
    pub(super) login: Option<Arc<User>>,
    pub(super) is_local: bool,
    /// Only for clients of Redis Cluster. The node tells these which node has a key.
    pub(super) redirects: Option<Redirects>,
    /// When the client first needed the ring while the node was aside.
    pub(super) refused_at: Option<Duration>,
}

impl Session {
    pub(in crate::front) fn new(
        id: u64,
        users: &Users,
        is_local: bool,
        is_cluster: bool,
        since: Duration,
    ) -> Self {
        Self::unpack(MovedSession {
            next_bytes: 0,
            id,
            since,
            library: Default::default(),
            database: 0,
            is_resp3: false,
            role: users.initial_role(is_local),
            login: None,
            is_local,
            redirects: is_cluster.then(|| Redirects::new(since)),
            refused_at: None,
        })
    }

    pub(in crate::front) fn unpack(lasting: MovedSession) -> Self {
        Self {
            lasting,
            transaction: None,
            watches: Watches::None,
            subscriptions: Subscriptions::default(),
            awaits_task: false,
            attempt: None,
            next_word: 0,
            group: None,
            begun: None,
            oversize: None,
        }
    }

    /// Whether the client is between two commands, and has no transaction, watched key or subscription.
    pub(in crate::front) fn may_move(&self) -> bool {
        let is_in_command = self.awaits_task
            || self.attempt.is_some()
            || self.next_word > 0
            || self.group.is_some()
            || self.begun.is_some()
            || self.oversize.is_some();
        !is_in_command && !self.has_transaction() && self.subscriptions.is_empty()
    }

    /// Whether the client is in MULTI, or watches keys.
    pub(in crate::front) const fn has_transaction(&self) -> bool {
        self.transaction.is_some() || !matches!(self.watches, Watches::None)
    }

    pub(in crate::front) fn pack(&self) -> MovedSession {
        assert!(self.may_move(), "a move would lose the rest of the session");
        self.lasting.clone()
    }

    /// A command was refused, so its transaction must not run.
    pub(super) fn spoil(&mut self) {
        if let Some(transaction) = &mut self.transaction {
            transaction.spoil();
        }
    }
}

impl ApiConnection {
    /// Whether the next command cannot have arrived completely. A client that sends a long one byte
    /// by byte would otherwise cost much time.
    pub(in crate::front) fn awaits_more(&self, unread: &[u8]) -> bool {
        match &self.protocol {
            Protocol::Dht => false,
            Protocol::Resp(session) => unread.len() < session.borrow().lasting.next_bytes,
        }
    }

    /// Whether this is a Redis client that has logged in, or needs no password.
    pub(in crate::front) fn is_logged_in(&self) -> bool {
        matches!(&self.protocol, Protocol::Resp(session) if session.borrow().lasting.role.is_some())
    }

    /// Whether `users` would give this client a lower role than it has, or none.
    pub(in crate::front) fn has_lost_rights(&self, users: &Users) -> bool {
        self.speaks_resp() && {
            let session = self.session();
            users.role_now(session.lasting.login.as_deref(), session.lasting.is_local)
                < session.lasting.role
        }
    }

    pub(in crate::front) fn is_subscriber(&self) -> bool {
        matches!(&self.protocol, Protocol::Resp(session) if !session.borrow().subscriptions.is_empty())
    }

    pub(in crate::front) fn subscription_weight(&self) -> usize {
        match &self.protocol {
            Protocol::Resp(session) => session.borrow().subscriptions.weight(),
            Protocol::Dht => 0,
        }
    }

    /// The topics to which a Redis client has subscribed.
    pub(in crate::front) fn topics(&self) -> Vec<engine::broker::Topic> {
        self.session().subscriptions.iter().cloned().collect()
    }

    pub(in crate::front) fn speaks_resp3(&self) -> bool {
        self.session().lasting.is_resp3
    }

    pub(in crate::front) fn push(&self, message: &Rc<Chunk>) {
        let is_resp3 = self.speaks_resp3();
        self.queue.borrow_mut().add_message(message, is_resp3);
        self.account();
        self.wake_writer();
    }

    pub(in crate::front) fn session(&self) -> std::cell::RefMut<'_, Session> {
        match &self.protocol {
            Protocol::Resp(session) => session.borrow_mut(),
            Protocol::Dht => unreachable!("only a Redis client has a session"),
        }
    }

    /// Ends a command that was waiting to go on, because the client sends nothing more.
    pub(in crate::front) fn end_command(&self) {
        if let Protocol::Resp(session) = &self.protocol
            && let Some(group) = session.borrow_mut().group.take()
        {
            self.queue.borrow_mut().close_group(group);
        }
    }
}
