//! The life of one node, as its signs show it. An order only names an end, and makes the view less patient.
//!
//! ```text
//! Member -> Ended -> Starting -> Member
//!             |       ^     ^
//!             v       |     |
//!           Retired --+   Rumoured
//! ```

use std::time::{Duration, Instant};

use driver::plan::owners::Life;
use driver::protocol::probe::{Knock, Sign};

use crate::commands::fleet::End;

pub(crate) struct Sight {
    pub(crate) stage: Stage,
    pub(crate) sign: Sign,
    /// The time of the first of these signs, and of the last one that was no silence.
    pub(crate) sign_since: Instant,
    pub(crate) heard_at: Option<Instant>,
    /// The reaction of its host to a dial during its last silence.
    pub(crate) knock: Option<Knock>,
    pub(crate) life: Life,
    /// The start of the signs that it does not serve.
    ailing_since: Option<Instant>,
    /// The answer to a probe from before this time is out of date.
    known_at: Option<Instant>,
    pub(crate) order: Option<Order>,
    /// Whether it is new in the ring, and it has not been ready yet.
    pub(crate) is_joining: bool,
    /// Whether a command to end it runs, or has only just run.
    pub(crate) is_end_near: bool,
    /// The last planned event that has ended it.
    ended_by: Option<usize>,
    /// Whether its process has ever been seen to run.
    has_run: bool,
    /// The number of its starts that have ended before it was ready.
    pub(crate) failed_starts: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Stage {
    Member,
    Ended(End),
    /// It runs again, and is not ready yet.
    Starting,
    /// Answers have named it, but it has not been seen to serve.
    Rumoured,
    /// It has ended, and the ring no longer waits for it.
    Retired,
}

/// An order to end. It lasts until the node has been told to return, and is a member.
#[derive(Clone, Copy)]
pub(crate) struct Order {
    pub(crate) end: End,
    /// The number of the planned event.
    pub(crate) event: usize,
    pub(crate) recalled_at: Option<Instant>,
}

/// A node has entered its present stage at this time. The word is that of a report.
pub(crate) type Change = (Instant, &'static str);

impl Sight {
    pub(crate) const fn new(stage: Stage, now: Instant) -> Self {
        let (sign, life) = match stage {
            Stage::Member => (Sign::Serves, Life::Up(None)),
            Stage::Rumoured => (Sign::Refuses, Life::Changing),
            Stage::Ended(_) | Stage::Starting | Stage::Retired => (Sign::Closed, Life::Gone(now)),
        };
        Self {
            stage,
            sign,
            sign_since: now,
            heard_at: if matches!(stage, Stage::Member) {
                Some(now)
            } else {
                None
            },
            knock: None,
            life,
            ailing_since: None,
            known_at: None,
            order: None,
            is_joining: matches!(stage, Stage::Starting),
            is_end_near: false,
            ended_by: None,
            has_run: matches!(stage, Stage::Member),
            failed_starts: 0,
        }
    }

    /// Whether the ring has it or waits for it.
    pub(crate) const fn is_in_ring(&self) -> bool {
        !matches!(self.stage, Stage::Rumoured | Stage::Retired)
    }

    /// Whether it has ended without an order, and its process is gone or out of reach.
    pub(crate) fn has_gone_alone(&self) -> bool {
        let has_ended =
            matches!(self.stage, Stage::Ended(_)) || self.stage == Stage::Starting && self.has_run;
        has_ended && self.order.is_none() && matches!(self.sign, Sign::Closed | Sign::Silent)
    }

    /// The time after which a probe without an answer is a sign.
    pub(crate) fn patience(&self) -> Duration {
        match self.awaits_end() && self.is_end_near {
            true => ORDERED_PATIENCE,
            false => PATIENCE,
        }
    }

    pub(crate) fn awaits_end(&self) -> bool {
        self.stage == Stage::Member && self.order.is_some_and(|it| Some(it.event) != self.ended_by)
    }

    /// Whether it should have been ready by now, after its order to return.
    pub(crate) fn is_overdue(&self, now: Instant) -> bool {
        let recalled_at = self.order.and_then(|it| it.recalled_at);
        self.stage != Stage::Member && recalled_at.is_some_and(|at| now > at + RETURN_USUAL)
    }

    /// Takes the result of a probe that began at `asked`.
    pub(crate) fn handle_sign(
        &mut self,
        sign: Sign,
        asked: Instant,
        now: Instant,
    ) -> Option<Change> {
        if Some(asked) < self.known_at {
            return None;
        }
        let before = std::mem::replace(&mut self.sign, sign);
        let since = self.sign_since;
        self.has_run |= matches!(sign, Sign::Serves | Sign::Refuses);
        if sign != before {
            self.sign_since = now;
        }
        match sign {
            Sign::Silent if before != sign => self.knock = None,
            Sign::Silent => {}
            Sign::Serves | Sign::Refuses | Sign::Closed => self.heard_at = Some(now),
        }
        self.life = match (sign, self.life) {
            (Sign::Silent | Sign::Closed, Life::Gone(_)) | (Sign::Serves, Life::Up(_)) => self.life,
            (Sign::Silent | Sign::Closed, _) => Life::Gone(asked),
            (Sign::Serves, _) if self.stage == Stage::Member => Life::Up(Some(now)),
            (Sign::Serves | Sign::Refuses, _) => Life::Changing,
        };
        self.ailing_since = (sign != Sign::Serves).then(|| self.ailing_since.unwrap_or(asked));
        // A node that stops refuses requests too, so a refusal shows a start only after a closed port.
        let runs_again = sign == Sign::Serves || (before, sign) == (Sign::Closed, Sign::Refuses);
        match self.stage {
            Stage::Member if sign == Sign::Closed => self.end(if before == Sign::Refuses {
                End::Stop
            } else {
                End::Kill
            }),
            Stage::Member => self.end_if_ailing(AILING_MAX, now),
            Stage::Ended(end) if runs_again => {
                self.stage = Stage::Starting;
                Some((now, end.orders()[1]))
            }
            Stage::Rumoured | Stage::Retired if sign == Sign::Serves => {
                // The ring has changed when it first named the node.
                Some(self.join(if before == Sign::Refuses { since } else { now }))
            }
            Stage::Starting
                if sign == Sign::Closed
                    && self.has_run
                    && matches!(before, Sign::Serves | Sign::Refuses) =>
            {
                self.failed_starts += 1;
                None
            }
            Stage::Ended(_) | Stage::Starting | Stage::Rumoured | Stage::Retired => None,
        }
    }

    pub(crate) const fn join(&mut self, at: Instant) -> Change {
        (self.stage, self.is_joining) = (Stage::Starting, true);
        (at, "join")
    }

    /// The parent of the node's process has ended or paused it.
    pub(crate) fn handle_witness(&mut self, end: End, now: Instant) -> Option<Change> {
        self.known_at = Some(now);
        let sign = if end == End::Pause {
            Sign::Silent
        } else {
            Sign::Closed
        };
        self.handle_sign(sign, now, now).or_else(|| self.end(end))
    }

    /// Counts a member as ended if it has not served for so long.
    pub(crate) fn end_if_ailing(&mut self, time: Duration, now: Instant) -> Option<Change> {
        self.ailing_since.filter(|since| now >= *since + time)?;
        self.end(if self.sign == Sign::Refuses {
            End::Stop
        } else {
            End::Pause
        })
    }

    pub(crate) fn handle_ready(&mut self, now: Instant) -> Option<Change> {
        ((self.stage, self.sign) == (Stage::Starting, Sign::Serves)).then(|| {
            self.is_joining = false;
            self.stage = Stage::Member;
            self.life = Life::Up(Some(now));
            (now, "ready")
        })
    }

    fn end(&mut self, seen: End) -> Option<Change> {
        let since = self.ailing_since.filter(|_| self.stage == Stage::Member)?;
        // A host without power is as silent as a paused one, so the order has the better word. But a process
        // whose port is closed does not pause.
        let ordered = self.order.map(|it| it.end);
        let end = ordered
            .filter(|it| (*it, self.sign) != (End::Pause, Sign::Closed))
            .unwrap_or(seen);
        self.stage = Stage::Ended(end);
        self.ended_by = self.order.map(|it| it.event);
        Some((since, end.orders()[0]))
    }
}

/// Requests that are sent to a host after it has left the network wait for its return, so an expected end
/// has to be noticed soon. Other nodes keep getting requests during a short stall, which the latency has to show.
const ORDERED_PATIENCE: Duration = Duration::from_millis(50);
const PATIENCE: Duration = Duration::from_millis(500);

/// A node that is silent or refuses requests for so long has ended.
pub(crate) const AILING_MAX: Duration = Duration::from_secs(1);

const RETURN_USUAL: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use super::*;
    use Sign::{Closed, Refuses, Serves, Silent};

    /// The events for a sign every 600 ms, each with the number of the sign at its time.
    fn events(end: Option<End>, signs: &[Sign]) -> Vec<(u32, &'static str)> {
        let (begin, step) = (Instant::now(), Duration::from_millis(600));
        let (mut sight, mut events) = (Sight::new(Stage::Member, begin), Vec::new());
        sight.order = end.map(|end| Order {
            end,
            event: 0,
            recalled_at: None,
        });
        for (number, sign) in (0..).zip(signs) {
            let now = begin + step * number;
            events.extend(sight.handle_sign(*sign, now, now));
            events.extend(sight.handle_ready(now));
            assert_eq!(matches!(sight.life, Life::Up(_)), *sign == Serves);
        }
        events
            .into_iter()
            .map(|(at, what)| ((at - begin).as_millis() as u32 / 600, what))
            .collect()
    }

    #[test]
    fn an_order_or_a_short_stall_is_no_end() {
        assert_eq!(
            events(
                Some(End::Kill),
                &[Serves, Silent, Silent, Serves, Refuses, Serves]
            ),
            []
        );
    }

    #[test]
    fn an_end_has_the_time_of_its_first_sign() {
        assert_eq!(
            events(None, &[Serves, Silent, Silent, Silent, Serves]),
            [(1, "pause"), (4, "resume"), (4, "ready")]
        );
        let restart = [Refuses, Refuses, Refuses, Refuses, Closed, Refuses, Serves];
        assert_eq!(
            events(None, &restart),
            [(0, "stop"), (5, "start"), (6, "ready")]
        );
        assert_eq!(events(Some(End::Kill), &[Silent; 3]), [(0, "kill")]);
        assert_eq!(events(Some(End::Pause), &[Closed]), [(0, "kill")]);
    }

    #[test]
    fn a_rumoured_node_has_joined_only_if_it_serves() {
        let begin = Instant::now();
        let later = begin + AILING_MAX;
        let mut sight = Sight::new(Stage::Rumoured, begin);
        assert_eq!(
            sight.handle_sign(Serves, later, later),
            Some((begin, "join"))
        );
        let mut sight = Sight::new(Stage::Rumoured, begin);
        assert_eq!(sight.handle_sign(Closed, begin, begin), None);
        assert_eq!(sight.life, Life::Gone(begin));
        assert_eq!(
            sight.handle_sign(Serves, later, later),
            Some((later, "join"))
        );
    }

    #[test]
    fn a_joining_node_has_failed_only_if_it_has_run() {
        let now = Instant::now();
        let mut sight = Sight::new(Stage::Rumoured, now);
        sight.join(now);
        for (sign, has_failed) in [(Closed, false), (Serves, false), (Closed, true)] {
            sight.handle_sign(sign, now, now);
            assert_eq!(
                (sight.failed_starts, sight.has_gone_alone()),
                (has_failed.into(), has_failed)
            );
        }
    }

    #[test]
    fn an_answer_from_before_a_pause_is_no_return() {
        let asked = Instant::now();
        let (mut sight, now) = (Sight::new(Stage::Member, asked), asked + ORDERED_PATIENCE);
        assert_eq!(sight.handle_witness(End::Pause, now), Some((now, "pause")));
        assert_eq!(sight.handle_sign(Serves, asked, now), None);
        assert_eq!(sight.handle_sign(Serves, now, now), Some((now, "resume")));
    }
}
