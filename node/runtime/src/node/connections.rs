//! All connections of one thread: clients, links, and the callers in the admin thread.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use engine::core::effect::Effect;
use engine::request::Asker;
use files::trust::Identity;
use proto::peer::NodeName;
use proto::server_tls::ServerTls;

use super::pending::Pending;
use super::ring_log::RingLog;
use super::{Current, renewal};
use crate::admission::account::Account;
use crate::aside::Lookout;
use crate::cluster::Cluster;
use crate::front::Answered;
use crate::front::connections::ApiConnections;
use crate::front::moves::Inboxes;
use crate::front::resp::question::Question;
use crate::front::ticket::Front;
use crate::link::Links;
use crate::link::home::Homes;
use crate::shell::long_answers::{LongAnswers, Recipient};
use crate::shell::{Shell, Transport};

pub(crate) struct Connections {
    pub(crate) shell: Rc<Shell>,
    pub(crate) api: Rc<ApiConnections>,
    pub(crate) links: Rc<Links>,
    pub(crate) pending: Pending,
    long_answers: Rc<LongAnswers>,
    /// The account of all callers in the admin thread.
    operators: Rc<Account>,
    ring_log: RingLog,
    lookout: Lookout,
}

impl Connections {
    /// Connects a shard to its connections.
    pub(crate) fn of(
        shell: &Rc<Shell>,
        Current { config, identity }: &Current,
        cluster: Arc<Cluster>,
        questions: flume::Sender<Question>,
        (homes, inboxes): (Homes, Inboxes),
    ) -> Rc<Self> {
        let links = Links::new(Rc::clone(shell), Arc::clone(&identity.links), config, homes);
        let tls = client_tls(identity);
        let api = ApiConnections::new(Rc::clone(shell), config, tls, cluster, questions, inboxes);
        let connections = Rc::new(Self {
            shell: Rc::clone(shell),
            api: Rc::new(api),
            links: Rc::new(links),
            pending: Pending::default(),
            long_answers: Rc::default(),
            operators: Rc::new(Account::new(&shell.admission)),
            ring_log: RingLog::default(),
            lookout: Lookout::default(),
        });
        shell.connect(Rc::<Self>::downgrade(&connections));
        connections
    }

    pub(crate) fn renew(&self, Current { config, identity }: &Current) {
        self.api.renew(config, client_tls(identity));
        self.links.renew(&identity.links);
        self.shell.admission.renew(config);
        self.shell.input(|core, _| {
            core.renew(&renewal(config));
            if let Some(ring) = core.ring_mut() {
                ring.set_founding_rule(config.founding_rule());
            }
        });
    }

    fn recipient(&self, asker: Asker) -> Option<Rc<dyn Recipient>> {
        match asker {
            Asker::Front { ticket, .. } => match Front::of(ticket) {
                Front::Api(ticket) => Some(self.api.get(ticket.place)? as _),
                Front::Operator(_) => Some(Rc::clone(&self.operators) as _),
            },
            Asker::Client(reply) | Asker::Gateway(reply) => self.links.recipient(reply.link),
        }
    }
}

impl Transport for Connections {
    fn carry_out(&self, output: Effect) {
        self.long_answers.note_output(&output);
        match output {
            Effect::Send { to, frames } => self.links.send(to, frames),
            Effect::EndIfStuck { peer, silence } => self.links.end_if_stuck(&peer, silence),
            Effect::Reply { link, frames } => self.links.reply(link, frames),
            Effect::Close { link, reason } => self.links.refuse(link, &reason),
            Effect::Answers(answers) => {
                let mut answered = Answered::default();
                answers.each(
                    #[inline(always)]
                    |ticket, answer| match Front::of(ticket) {
                        Front::Api(number) => self.api.answer(number, &answer, &mut answered),
                        Front::Operator(number) => self.pending.answer(number, answer.into_owned()),
                    },
                );
                self.api.end_answers(&mut answered);
            }
            Effect::Push(push) => self.api.subscribers.deliver(&self.shell, &push),
            Effect::Later(ticket) => {
                if let Front::Api(number) = Front::of(ticket) {
                    self.api.wait(number);
                }
            }
            Effect::Admin { ticket, answer } => self.pending.answer_admin(ticket, answer),
            Effect::Mail { .. } | Effect::Disk(_) | Effect::Level(_) => {
                unreachable!("the shell carries out what stays inside of the node")
            }
        }
    }

    fn take_unreachable(&self) -> Vec<NodeName> {
        self.links.take_unreachable()
    }

    fn poll_congestion(&self) -> Option<BTreeMap<NodeName, usize>> {
        self.links.poll_congestion()
    }

    fn end_turn(&self) {
        self.shell.look(|core| {
            self.lookout.look(core, &self.api.cluster.aside);
            if let Some(ring) = core.ring() {
                let now = self.shell.last_turn();
                self.ring_log.look(ring, &self.links, now);
                self.ring_log.look_at_peers(core.peers());
            }
        });
        while let Some(event) = self.shell.poll_room_event() {
            self.long_answers
                .handle_event(&self.shell, event, self.recipient(event.asker()));
        }
        self.api.relieve();
        if let Some(since) = self
            .shell
            .admission
            .buffers
            .poll_sweep(self.shell.last_turn())
        {
            self.api.shrink_idle(since);
            self.links.shrink_idle(since);
        }
        if self.links.has_unreachable() {
            self.shell.turn.notify();
        }
    }
}

fn client_tls(identity: &Identity) -> Option<ServerTls> {
    identity.clients.as_ref().map(|clients| clients.tls.clone())
}
