//! Paces background work, so that the requests of clients do not queue behind the steps of thousands of slots.
//!
//! The work comes in *portions*. Each step of a portion adds to its *pause*, which counts from the portion's first
//! step. Once a portion is full, the next one has to wait for the end of that pause.
//!
//! An *exchange* is a slot's dialogue with other hosts, such as a claim, a comparison or an offer. A step that begins
//! one causes many more steps on those hosts, and requests queue behind them too. So while the shard has clients, a
//! portion begins only a few exchanges, and each one lengthens the pause.

use std::time::Duration;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Pace {
    /// The most steps of a portion while the shard has clients.
    steps_max: usize,
    portion: Portion,
    /// The delay of the next portion, which adds to its pause.
    delay: Duration,
    /// Until when the shard counts as having clients.
    busy_until: Duration,
    /// Whether all background work waits, because the ring is still forming.
    pub(crate) is_held: bool,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct Portion {
    steps: usize,
    exchanges: usize,
    /// The end of its pause. The counts above hold only until then.
    ends_at: Duration,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Exchange {
    /// A claim, or the catch-up before it. It takes several round trips and syncs on each host of the group.
    Takeover,
    /// A takeover from a host that is down. The other hosts take over their shares at the same time, so
    /// each one also answers their claims.
    Failover,
    Other,
}

impl Pace {
    /// The pace of a shard with so many slots.
    pub(crate) fn new(slots: usize) -> Self {
        Self {
            steps_max: (slots / 32).clamp(STEPS_MIN, STEPS_MAX),
            ..Self::default()
        }
    }

    pub(crate) fn note_clients(&mut self, now: Duration) {
        self.busy_until = self.busy_until.max(now + BUSY_TIME);
    }

    /// This shard's clients use other hosts until this time, after a standstill or during a probation. If it has ever
    /// had clients, it keeps the slow pace although no request arrives, because each exchange loads those hosts.
    pub(crate) fn note_absence(&mut self, until: Duration) {
        if self.busy_until > Duration::ZERO {
            self.note_clients(until + RETURN_TIME);
        }
    }

    /// A portion that was `due` begins. If it is very late, the shard has stood still. Its timers run before it reads
    /// the waiting requests, so it would otherwise count as idle.
    ///
    /// The pauses of a shard that is short of processor time pass while it waits for the processor. It would spend all
    /// its time on portions, and answer no ping. So a late portion gets a longer pause.
    pub(crate) fn note_delay(&mut self, due: Duration, now: Duration) {
        self.delay = now.saturating_sub(due + USUAL_DELAY).min(DELAY_MAX);
        if self.has_clients(due) && now > due + BUSY_TIME {
            self.note_absence(now);
        }
    }

    /// This host leaves for good. If it has clients, it keeps the slow pace to the end: they move to the other hosts,
    /// and each of its offers loads those hosts.
    pub(crate) fn note_leaving(&mut self, now: Duration) {
        if self.has_clients(now) {
            self.busy_until = Duration::MAX;
        }
    }

    pub(crate) fn allows_exchange(&self, now: Duration) -> bool {
        !self.is_held && (self.portion.exchanges < EXCHANGES_MAX || self.portion.ends_at <= now)
    }

    /// Any step may begin an exchange, so it needs room for one.
    pub(crate) fn allows_step(&self, now: Duration) -> bool {
        let factor = if self.has_clients(now) {
            1
        } else {
            IDLE_FACTOR
        };
        self.allows_exchange(now)
            && (self.portion.steps < self.steps_max * factor || self.portion.ends_at <= now)
    }

    pub(crate) fn note_step(&mut self, now: Duration) {
        let pause = if self.has_clients(now) {
            STEP_PAUSE
        } else {
            IDLE_STEP_PAUSE
        };
        self.prolong(pause, now).steps += 1;
    }

    /// Without clients, only the credit of the peers limits the exchanges.
    pub(crate) fn note_exchange(&mut self, exchange: Exchange, now: Duration) {
        // Messages of other hosts begin exchanges too, and must not prolong the pause without end.
        if self.has_clients(now) && self.allows_exchange(now) {
            let pause = match exchange {
                Exchange::Takeover => TAKEOVER_PAUSE,
                Exchange::Failover => FAILOVER_PAUSE,
                Exchange::Other => EXCHANGE_PAUSE,
            };
            self.prolong(pause, now).exchanges += 1;
        }
    }

    /// No work is left. The pause only protects clients, so it ends here if the shard has none.
    pub(crate) fn note_done(&mut self, now: Duration) {
        self.delay = Duration::ZERO;
        if !self.has_clients(now) {
            self.portion = Portion::default();
        }
    }

    /// When the next portion may begin.
    pub(crate) fn next_at(&self) -> Option<Duration> {
        (!self.is_held).then_some(self.portion.ends_at)
    }

    fn has_clients(&self, now: Duration) -> bool {
        now < self.busy_until
    }

    /// Adds to the pause of the present portion. If that pause is over, a new portion begins first.
    fn prolong(&mut self, pause: Duration, now: Duration) -> &mut Portion {
        if self.portion.ends_at <= now {
            self.portion = Portion {
                ends_at: now + std::mem::take(&mut self.delay),
                ..Portion::default()
            };
        }
        self.portion.ends_at += pause;
        &mut self.portion
    }
}

/// The most exchanges that a portion begins while the shard has clients.
const EXCHANGES_MAX: usize = 16;
/// The range of the most steps in a portion, which takes a fraction of a millisecond.
const STEPS_MIN: usize = 8;
const STEPS_MAX: usize = 64;
/// Without clients, a portion has so many times as many steps.
const IDLE_FACTOR: usize = 4;
/// The shares of a step and of an exchange in the pause after their portion.
const IDLE_STEP_PAUSE: Duration = Duration::from_micros(4);
const STEP_PAUSE: Duration = Duration::from_micros(25);
const EXCHANGE_PAUSE: Duration = Duration::from_micros(100);
const TAKEOVER_PAUSE: Duration = Duration::from_micros(350);
const FAILOVER_PAUSE: Duration = Duration::from_micros(800);
/// Portions are this late on a healthy host too.
const USUAL_DELAY: Duration = Duration::from_millis(10);
const DELAY_MAX: Duration = Duration::from_millis(100);

/// A shard has clients for so long after a request.
const BUSY_TIME: Duration = Duration::from_millis(500);
/// After an absence, the ring sends requests to a host again within this time.
const RETURN_TIME: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the steps of a portion in which each step begins this exchange, and the pause after it.
    fn portion(pace: &mut Pace, exchange: Option<Exchange>, now: Duration) -> (usize, Duration) {
        let mut steps = 0;
        while pace.allows_step(now) {
            pace.note_step(now);
            exchange
                .into_iter()
                .for_each(|it| pace.note_exchange(it, now));
            steps += 1;
        }
        (steps, pace.next_at().unwrap() - now)
    }

    #[test]
    fn clients_make_the_portions_small_and_costly_work_makes_the_pauses_long() {
        let (pace, ms) = (&mut Pace::new(16_384), Duration::from_millis);
        let takeover = Some(Exchange::Takeover);
        assert_eq!(portion(pace, takeover, ms(0)), (256, IDLE_STEP_PAUSE * 256));
        pace.note_clients(ms(100));
        assert_eq!(portion(pace, None, ms(100)), (64, STEP_PAUSE * 64));
        assert_eq!(
            portion(pace, takeover, ms(200)),
            (16, (STEP_PAUSE + TAKEOVER_PAUSE) * 16)
        );
        assert_eq!(portion(pace, takeover, ms(201)).0, 0);
        assert_eq!(portion(pace, takeover, ms(700)).0, 256);
    }

    #[test]
    fn a_late_portion_gets_a_longer_pause() {
        let (pace, ms) = (&mut Pace::new(16_384), Duration::from_millis);
        for (second, late_ms, added_ms) in [(1, 2, 0), (2, 50, 40), (3, 400, 100), (4, 0, 0)] {
            let now = ms(second * 1_000 + late_ms);
            pace.note_delay(ms(second * 1_000), now);
            let pause = IDLE_STEP_PAUSE * 256 + ms(added_ms);
            assert_eq!(portion(pace, None, now), (256, pause));
        }
    }

    #[test]
    fn a_host_that_leaves_its_clients_to_others_stays_slow() {
        let pace = &mut Pace::new(16_384);
        pace.note_clients(Duration::ZERO);
        pace.note_leaving(Duration::ZERO);
        assert_eq!(portion(pace, Some(Exchange::Other), BUSY_TIME * 9).0, 16);
    }

    /// Regression: no request came during a pause, so the host woke at the pace of an idle one.
    #[test]
    fn a_host_that_had_clients_returns_slowly() {
        let (pace, woken) = (&mut Pace::new(16_384), BUSY_TIME * 9);
        pace.note_absence(woken);
        assert_eq!(portion(pace, Some(Exchange::Other), woken).0, 256);
        pace.note_clients(woken);
        pace.note_absence(woken * 2);
        assert_eq!(portion(pace, Some(Exchange::Other), woken * 2).0, 16);
    }

    /// Regression: the timers ran before the notice of the stall had arrived, at the pace of an idle host.
    #[test]
    fn work_that_a_stall_has_interrupted_goes_on_slowly() {
        let other = Some(Exchange::Other);
        for (due, steps) in [(Duration::ZERO, 16), (BUSY_TIME, 256)] {
            let (pace, woken) = (&mut Pace::new(16_384), BUSY_TIME * 3);
            pace.note_clients(Duration::ZERO);
            pace.note_delay(due, woken);
            assert_eq!(portion(pace, other, woken).0, steps);
        }
    }

    #[test]
    fn exchanges_beyond_the_portion_do_not_starve_the_queue() {
        let (mut pace, now) = (Pace::new(16_384), Duration::ZERO);
        pace.note_clients(now);
        (0..10_000).for_each(|_| pace.note_exchange(Exchange::Other, now));
        assert_eq!(pace.next_at(), Some(EXCHANGE_PAUSE * 16));
    }
}
