//! Connects the roster with the ring and the links, and passes on the settings of other hosts.

use proto::chord::RoutingView;
use proto::codec;
use proto::message::{GetNeighbours, Message, RequestId};
use proto::peer::{NodeName, Peer};
use proto::time::Now;

use super::frames::Sender;
use super::{BrokenRule, Core, TAG_ROSTER};
use crate::roster::{Remembered, Roster, RosterOutput};

impl Core {
    /// Gives core 0 a roster, with the hosts that an earlier process has stored. Without any, it
    /// takes those in the marks. Call this between the recovery and [`Core::start`].
    pub fn restore_roster(&mut self, stored: Option<Remembered>, now: Now) {
        let Some(ring) = &mut self.ring else { return };
        let remembered = stored.unwrap_or_else(|| Remembered {
            members: self
                .owner
                .marked_hosts()
                .into_iter()
                .map(|it| (it, 0))
                .collect(),
            ..Remembered::default()
        });
        ring.remember_hosts(&Vec::from_iter(remembered.members.keys().cloned()), now);
        // Without marks, a host that starts alone would take the others' keys for absent.
        let has_left = remembered.gone.contains_key(&self.config.name);
        if self.levels.own().refuses_old() && self.owner.shard().has_marks() && !has_left {
            ring.allow_restart();
        }
        let name = self.config.name.clone();
        self.roster = Some(Box::new(Roster::new(name, remembered, self.levels.is_open)));
    }

    /// The roster, if this core has one.
    #[must_use]
    pub fn roster(&self) -> Option<&Roster> {
        self.roster.as_deref()
    }

    /// The roster, for commands and for news about links.
    pub fn roster_mut(&mut self) -> Option<&mut Roster> {
        self.roster.as_deref_mut()
    }

    /// All slots of all cores are known and have their copies, so missing hosts may be replaced.
    pub fn handle_in_sync(&mut self, now: Now) {
        let (copies, delay) = (
            self.replica().replication(),
            self.config.copies.repair_delay,
        );
        if let Some(roster) = &mut self.roster {
            roster.handle_in_sync(copies, delay, now);
        }
    }

    /// Notes the setting `replication` of a host that this core has dialled. The largest one holds,
    /// except in an open ring, where a stranger could fill the others with copies.
    pub fn handle_replication(&mut self, host: &NodeName, replication: u8, now: Now) {
        self.now = now;
        if self.levels.is_open {
            return;
        }
        let copies = usize::from(replication).min(usize::from(self.config.params.successors) + 1);
        self.owner.handle_replication(host, copies, now);
        if let Some(ring) = self.ring.as_mut().filter(|it| it.hosts_wanted() <= copies) {
            ring.want_hosts(copies + 1);
        }
    }

    /// Tells the clock and the roster the hosts around this one.
    pub(super) fn take_neighbours(&mut self, view: &RoutingView) {
        let own = self.config.name.clone();
        let near = view
            .own
            .iter()
            .flat_map(|it| it.successors.iter().chain(&it.predecessor));
        let hosts = near.map(Peer::name).filter(|host| **host != own);
        if let Some(roster) = &mut self.roster {
            let listed = view.is_serving().then(|| hosts.clone().cloned().collect());
            roster.handle_listed(listed, self.now);
        }
        if view.is_serving() {
            self.steer_clock(|clock, now| clock.handle_hosts(hosts, now));
        }
    }

    #[cold]
    pub(super) fn answer_report(
        &mut self,
        sender: &Sender<'_>,
        body: &[u8],
    ) -> Result<(), BrokenRule> {
        let report = codec::decode_report(body)?;
        if let Some(roster) = &mut self.roster {
            roster.handle_request(sender.name, &report, self.now);
            let frame = codec::encode_report(sender.reply.request, &roster.report());
            self.outbox.reply_frame(sender.reply, frame);
        }
        Ok(())
    }

    #[cold]
    pub(super) fn take_report(&mut self, from: &NodeName, body: &[u8]) -> Result<(), BrokenRule> {
        let report = codec::decode_report(body)?;
        if let Some(roster) = &mut self.roster {
            roster.handle_answer(from, report, self.now);
        }
        Ok(())
    }

    pub(super) fn drain_roster(&mut self) {
        while let Some(roster) = &mut self.roster
            && let Some(output) = roster.poll_output()
        {
            let id = RequestId::of(self.config.core, TAG_ROSTER, 0, 0);
            match output {
                RosterOutput::Probe(host) => {
                    self.outbox.send(
                        &host,
                        id,
                        &Message::GetNeighbours(GetNeighbours { vnode: 0 }),
                    );
                }
                RosterOutput::Report(host) => {
                    self.outbox
                        .send_frame(host, codec::encode_report(id, &roster.report()));
                }
            }
        }
    }
}
