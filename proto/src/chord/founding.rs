//! Decides whether a host that is in no ring may start one.
//!
//! In each *poll* the host sends `GetNeighbours` to the hosts that it knows. The answers come over
//! its own links, so it finds a ring even if no member can dial it. It starts no ring while a member
//! answers, or while a host refuses its links.
//!
//! A *blank* host has never been in a ring, and two of them must not both start one. So its polls
//! also ask for votes. A host votes for one candidate at a time, and starts no ring meanwhile. Of
//! two candidates, the one with the higher name gives way.
//!
//! | answer | meaning |
//! |---|---|
//! | `Neighbours` | the host is a member |
//! | `Done` | a vote |
//! | `Failed`, overloaded | the host is for another candidate |
//! | any other `Failed` | the host is no member |

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use crate::message::{
    Answer, Failed, FailureCode, GetNeighbours, LookupFailure, Message, RequestId,
};
use crate::peer::NodeName;
use crate::roster::CANNOT_DIAL;

use super::bounds::CACHED_NODES_MAX;
use super::join::FOUNDING_PAUSE;
use super::{ChordOutput, LookupResult};

/// Why a host is in no ring yet, and starts none.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Waiting {
    /// This member answers, and the join is not complete.
    Member(NodeName),
    /// This member takes lookups, but no message of its ring has arrived.
    Unreached(NodeName),
    /// There is no link to this host, for this reason.
    Refused(NodeName, String),
    /// This host starts a ring, or votes for another one that does.
    Rival(NodeName),
    /// Too few bootstrappers have met.
    TooFew {
        /// Those that have met, this host included.
        met: usize,
        /// `bootstrap_expect`.
        expected: usize,
    },
}

impl fmt::Display for Waiting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Member(host) => write!(f, "{host} is in a ring, which this node tries to join"),
            Self::Unreached(host) => write!(
                f,
                "{host} answers, but its ring does not reach this node: another node has this \
                 name, or the name does not lead here"
            ),
            Self::Refused(host, why) => write!(f, "{host} may be in a ring, but {why}"),
            Self::Rival(host) => write!(
                f,
                "{host} waits for bootstrappers to start the ring (bootstrap_expect)"
            ),
            Self::TooFew { met, expected } => write!(
                f,
                "{met} of {expected} bootstrappers have met (bootstrap_expect): start the others"
            ),
        }
    }
}

/// When a blank host founds a ring (`bootstrap_expect`). No rule lets it do so while a member
/// answers, or while a host refuses its links.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FoundingRule {
    /// So many bootstrappers have met, this host included.
    Votes(usize),
    /// Every bootstrapper votes for it.
    All,
    /// The ring exists already, so the host neither founds one nor votes.
    Never,
    /// An operator has ordered it, so it needs no votes.
    Now,
}

/// The hosts that were looking for a ring too, at the moment when this one became a member.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Joiners {
    /// These hosts are expected to join soon.
    pub hosts: BTreeSet<NodeName>,
    /// The host that had this one's vote, and so has probably founded the ring.
    pub founder: Option<NodeName>,
}

/// Whether a founder that others have voted for waits for a second host of its slots.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum Seconding {
    /// The host is no such founder.
    #[default]
    Needless,
    /// Its slots serve no request yet.
    Awaited,
    /// They have had a second host, or an operator has ended the wait.
    Over,
}

/// The polls and the vote of one host.
#[derive(Clone, Debug)]
pub(super) struct Founding {
    name: NodeName,
    /// `None` if this host is not blank.
    pub(super) rule: Option<FoundingRule>,
    /// Whether the host may start its ring again although it is no bootstrapper.
    pub(super) may_restart: bool,
    remembered: BTreeSet<NodeName>,
    /// From when this host may start a ring. `None` if it only joins.
    stands_at: Option<Duration>,
    /// When the open poll ends, or else the next one begins.
    due: Option<Duration>,
    /// The request id of the latest poll.
    request: RequestId,
    poll: Option<Poll>,
    /// The hosts that have answered the poll before.
    met: BTreeSet<NodeName>,
    /// The hosts in reach that have answered the last poll which found no ring.
    outsiders: BTreeSet<NodeName>,
    /// The hosts that prevent a start, each with the time at which that is forgotten.
    obstacles: BTreeMap<NodeName, (Waiting, Duration)>,
    /// The candidate that has this host's vote, and until when.
    vote: Option<(NodeName, Duration)>,
    /// Whether other hosts can dial this one, if that is known.
    is_reached: Option<bool>,
    /// The hosts that have sent requests since their last answer, each with the times of the first and the last.
    callers: BTreeMap<NodeName, [Duration; 2]>,
    waiting: Option<Waiting>,
    /// Whether the last poll was won with the votes of other hosts.
    pub(super) was_voted: bool,
}

#[derive(Clone, Debug, Default)]
struct Poll {
    is_standing: bool,
    open: BTreeSet<NodeName>,
    answered: BTreeSet<NodeName>,
    voters: BTreeSet<NodeName>,
    rival: Option<NodeName>,
}

impl Founding {
    /// Polls get the shard and the tag of `request`.
    pub(super) fn new(name: NodeName, request: RequestId) -> Self {
        Self {
            name,
            rule: Some(FoundingRule::Votes(1)),
            may_restart: false,
            remembered: BTreeSet::new(),
            stands_at: None,
            due: None,
            request,
            poll: None,
            met: BTreeSet::new(),
            outsiders: BTreeSet::new(),
            obstacles: BTreeMap::new(),
            vote: None,
            is_reached: None,
            callers: BTreeMap::new(),
            waiting: None,
            was_voted: false,
        }
    }

    pub(super) fn remember(&mut self, host: &NodeName) {
        if *host != self.name && self.remembered.len() < CACHED_NODES_MAX {
            self.remembered.insert(host.clone());
        }
    }

    /// Whether a host that knows no other one starts a ring without a poll.
    pub(super) const fn is_immediate(&self) -> bool {
        !matches!(self.rule, Some(FoundingRule::All | FoundingRule::Never))
    }

    /// How long the host looks for a ring before it may start one; `None` if it only joins.
    /// `others` are the other bootstrappers, and `listed` is its pause if it is one itself.
    pub(super) fn pause(&self, others: &[NodeName], listed: Option<Duration>) -> Option<Duration> {
        match (self.rule, others) {
            (Some(FoundingRule::Never), _) => None,
            (Some(FoundingRule::All), []) => Some(LONE_PAUSE),
            (Some(FoundingRule::Now), _) | (_, []) => Some(Duration::ZERO),
            (None, _) if self.may_restart && listed.is_none() => {
                let before = self.remembered.range(..&self.name).chain(others);
                let place = before.collect::<BTreeSet<_>>().len();
                Some(FOUNDING_PAUSE * (u32::try_from(place).ok()? + 1))
            }
            _ => listed,
        }
    }

    /// Begins to poll. The host may start a ring after `pause`, or never.
    pub(super) fn start(&mut self, pause: Option<Duration>, now: Duration) {
        self.stands_at = pause.map(|pause| now + pause);
        self.due = Some(now + pause.unwrap_or(FOUNDING_PAUSE).min(POLL_PAUSE));
    }

    /// The bootstrappers or the rule have changed. The host may start a ring after `pause`, or never.
    pub(super) fn renew(&mut self, pause: Option<Duration>, now: Duration) {
        self.stands_at =
            pause.map(|pause| self.stands_at.unwrap_or(Duration::MAX).min(now + pause));
    }

    pub(super) const fn due(&self) -> Option<Duration> {
        self.due
    }

    pub(super) const fn waiting(&self) -> Option<&Waiting> {
        self.waiting.as_ref()
    }

    /// The reason to wait, with the operator's next step if the rule is the reason.
    pub(super) fn explain(&self, bootstrappers: &[NodeName]) -> Option<String> {
        let is_one_way = |host: &&NodeName| {
            self.callers
                .get(*host)
                .is_some_and(|[first, last]| *last >= *first + OBSTACLE_AGE)
        };
        if self.obstacles.is_empty()
            && let Some(host) = bootstrappers
                .iter()
                .chain(&self.remembered)
                .find(is_one_way)
        {
            return Some(format!("{host} runs, but {CANNOT_DIAL}"));
        }
        let silent = bootstrappers.iter().filter(|it| !self.met.contains(it));
        let silent = Vec::from_iter(silent.map(NodeName::as_str)).join(", ");
        match self.rule.filter(|_| self.obstacles.is_empty()) {
            Some(FoundingRule::Never) => Some(
                "it has no data, and only joins a running ring (bootstrap_expect = never): start \
                 the hosts that have the data; if none has any, run `chordite found` on one host"
                    .into(),
            ),
            Some(FoundingRule::All) if !silent.is_empty() => Some(format!(
                "a new ring needs all its hosts (bootstrap_expect = all): start {silent}; if none \
                 has any data, `chordite found` on one host begins without them"
            )),
            _ => self.waiting.as_ref().map(ToString::to_string),
        }
    }

    /// Call this once the host is a member.
    pub(super) fn take_joiners(&mut self) -> Option<Joiners> {
        (!self.outsiders.is_empty()).then(|| Joiners {
            hosts: std::mem::take(&mut self.outsiders),
            founder: self.vote.take().map(|(candidate, _)| candidate),
        })
    }

    pub(super) const fn is_poll(request: RequestId) -> bool {
        matches!(request.instance(), QUESTION | BALLOT)
    }

    /// Notes a request of another host. Returns the answer if it asks for a vote.
    pub(super) fn handle_request(
        &mut self,
        request: RequestId,
        from: &NodeName,
        now: Duration,
    ) -> Option<Message<'static>> {
        self.is_reached = Some(true);
        if self.callers.len() < CACHED_NODES_MAX {
            self.callers.entry(from.clone()).or_insert([now; 2])[1] = now;
        }
        if !self.is_immediate() {
            // The sender may be of a ring that has grown since the bootstrappers were listed.
            self.remember(from);
        }
        let abstains = matches!(self.rule, Some(FoundingRule::Never | FoundingRule::Now));
        if request.instance() != BALLOT || abstains {
            return None;
        }
        let is_free = match self.candidate(now) {
            Some(candidate) => candidate == from,
            None => !self.is_standing(now) || *from < self.name,
        };
        if !is_free {
            return Some(Message::Answer(Answer::Failed(Failed {
                code: FailureCode::Overloaded,
                reason: "another node starts the ring".into(),
            })));
        }
        self.vote = Some((from.clone(), now + VOTE_AGE));
        Some(Message::Done)
    }

    pub(super) fn handle_answer(
        &mut self,
        request: RequestId,
        from: &NodeName,
        message: &Message<'_>,
        now: Duration,
    ) {
        self.obstacles.remove(from);
        self.callers.remove(from);
        if matches!(message, Message::Neighbours(_)) {
            self.note_obstacle(from, Waiting::Member(from.clone()), now);
        }
        let Some(poll) = self.poll.as_mut().filter(|_| request == self.request) else {
            return;
        };
        if !poll.open.remove(from) {
            return;
        }
        poll.answered.insert(from.clone());
        match message {
            Message::Done => drop(poll.voters.insert(from.clone())),
            Message::Answer(Answer::Failed(failed)) if failed.code == FailureCode::Overloaded => {
                poll.rival = Some(from.clone());
            }
            _ => {}
        }
    }

    pub(super) fn handle_lookup(&mut self, result: &LookupResult, now: Duration) {
        match result {
            Ok(found) => {
                let host = found.owner.name();
                self.is_reached = Some(true);
                self.note_obstacle(host, Waiting::Member(host.clone()), now);
            }
            // A member has taken the lookup. Even a failure would have been reported by now.
            Err(LookupFailure::Deadline) => self.is_reached = self.is_reached.or(Some(false)),
            Err(_) => {}
        }
    }

    pub(super) fn handle_unreachable(&mut self, host: &NodeName) {
        self.outsiders.remove(host);
        if let Some(poll) = &mut self.poll {
            poll.open.remove(host);
        }
    }

    pub(super) fn note_obstacle(&mut self, host: &NodeName, why: Waiting, now: Duration) {
        self.obstacles
            .insert(host.clone(), (why, now + OBSTACLE_AGE));
    }

    /// Ends the open poll if it is complete or overdue. Returns whether to start a ring now.
    pub(super) fn decide(&mut self, bootstrappers: &[NodeName], now: Duration) -> bool {
        let is_due = self.due.is_some_and(|due| due <= now);
        let Some(poll) = self.poll.take_if(|poll| is_due || poll.open.is_empty()) else {
            return false;
        };
        self.obstacles.retain(|_, (_, until)| *until > now);
        self.callers
            .retain(|_, [_, last]| *last + OBSTACLE_AGE > now);
        self.waiting = self
            .obstacle()
            .or_else(|| self.lack_of_votes(&poll, bootstrappers, now));
        let has_won = poll.is_standing && self.stands_at.is_some() && self.waiting.is_none();
        self.was_voted = has_won
            && self.rule.is_some_and(|it| it != FoundingRule::Now)
            && !poll.voters.is_empty();
        // A host tells its level after its first answer. That may show that the ring is not new.
        let knows_levels = self.rule.is_none() || poll.answered.is_subset(&self.met);
        // The hosts of a running ring would not wait for the claims of this one.
        if !self
            .obstacles
            .values()
            .any(|(why, _)| matches!(why, Waiting::Member(_)))
        {
            self.outsiders.clone_from(&poll.answered);
        }
        self.met = poll.answered;
        self.due = Some(match self.stands_at {
            _ if has_won => now,
            Some(at) if at > now => at.min(now + POLL_PAUSE),
            _ => now + POLL_PAUSE,
        });
        has_won && knows_levels
    }

    /// Begins a poll if one is due, and returns its requests.
    pub(super) fn ask(&mut self, bootstrappers: &[NodeName], now: Duration) -> Vec<ChordOutput> {
        if self.due.is_none_or(|due| due > now) {
            return Vec::new();
        }
        let is_standing = self.is_standing(now);
        let instance = if is_standing && self.rule.is_some() {
            BALLOT
        } else {
            QUESTION
        };
        let last = self.request;
        self.request = RequestId::of(
            last.shard(),
            last.tag(),
            instance,
            last.sequence().wrapping_add(1),
        );
        self.due = Some(now + POLL_PATIENCE);
        let poll = self.poll.insert(Poll {
            is_standing,
            open: bootstrappers
                .iter()
                .chain(&self.remembered)
                .cloned()
                .collect(),
            ..Poll::default()
        });
        let ask = |host: &NodeName| ChordOutput::Ask {
            to: host.clone(),
            request: self.request,
            message: Message::GetNeighbours(GetNeighbours { vnode: 0 }),
        };
        poll.open.iter().map(ask).collect()
    }

    fn is_standing(&self, now: Duration) -> bool {
        let has_given_way = self.rule.is_some() && self.candidate(now).is_some();
        self.stands_at.is_some_and(|at| at <= now) && !has_given_way
    }

    fn candidate(&self, now: Duration) -> Option<&NodeName> {
        let (candidate, until) = self.vote.as_ref()?;
        (*until > now).then_some(candidate)
    }

    fn obstacle(&self) -> Option<Waiting> {
        Some(match &self.obstacles.values().next()?.0 {
            Waiting::Member(host) if self.is_reached == Some(false) => {
                Waiting::Unreached(host.clone())
            }
            why => why.clone(),
        })
    }

    fn lack_of_votes(
        &self,
        poll: &Poll,
        bootstrappers: &[NodeName],
        now: Duration,
    ) -> Option<Waiting> {
        let (met, expected) = match self.rule? {
            FoundingRule::Votes(expected) => (poll.voters.len() + 1, expected),
            FoundingRule::All => {
                let voters = bootstrappers.iter().filter(|it| poll.voters.contains(it));
                (voters.count() + 1, bootstrappers.len() + 1)
            }
            FoundingRule::Never | FoundingRule::Now => return None,
        };
        match self.candidate(now).or(poll.rival.as_ref()) {
            Some(rival) => Some(Waiting::Rival(rival.clone())),
            None => {
                (poll.is_standing && met < expected).then_some(Waiting::TooFew { met, expected })
            }
        }
    }
}

/// The instances in the request ids of polls without and with votes. No virtual node has them.
const QUESTION: u16 = u16::MAX - 1;
const BALLOT: u16 = u16::MAX;

const POLL_PAUSE: Duration = Duration::from_millis(500);
const POLL_PATIENCE: Duration = Duration::from_secs(1);

/// A blank host that lists only itself waits so long. If its ring has grown, the other hosts miss it
/// and ask for it in this time.
const LONE_PAUSE: Duration = Duration::from_secs(4);

/// A vote outlasts the poll in which it counts, and the voter's next poll, which finds the new ring.
const VOTE_AGE: Duration = Duration::from_secs(3);

/// Longer than the pause before a host that has refused a link is dialled again.
const OBSTACLE_AGE: Duration = Duration::from_secs(5);
