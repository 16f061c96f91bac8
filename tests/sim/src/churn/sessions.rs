//! Session lengths of nodes, drawn from a distribution with a given median.
//!
//! Stutzbach and Rejaie (Understanding churn in peer-to-peer networks, IMC 2006) find that sessions
//! in Gnutella, Kad and BitTorrent are not exponential. They fit Weibull distributions with shapes
//! of about 0.34 to 0.59: many short sessions and a few very long ones. Most simulations use the
//! exponential distribution.

use std::time::Duration;

use harness::random::Dice;

use crate::ring_net::exponential;

/// The distribution of session lengths.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Law {
    /// The time that is left does not depend on the age of the node.
    Exponential,
    /// A Weibull distribution with shape 0.5.
    Weibull,
}

#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Sessions {
    pub median: Duration,
    pub(crate) law: Law,
}

impl Sessions {
    /// Draws the length of a new session.
    pub(crate) fn draw(&self, dice: &mut Dice) -> Duration {
        let exponential = exponential(dice) / std::f64::consts::LN_2;
        let medians = match self.law {
            Law::Exponential => exponential,
            Law::Weibull => exponential.powf(1.0 / WEIBULL_SHAPE),
        };
        self.median.mul_f64(medians)
    }

    /// Draws the remaining session of a node that is met at a random moment in an old ring: in a
    /// chain of sessions, the part of the last one that lies beyond that moment.
    pub fn rest(&self, dice: &mut Dice) -> Duration {
        let moment = self.mean() * SESSIONS_BEFORE;
        let mut end = Duration::ZERO;
        while end <= moment {
            end += self.draw(dice);
        }
        end - moment
    }

    /// The mean session: the scale of the distribution times Γ(1 + 1/shape), which is 1 for the
    /// exponential and 2 for the Weibull distribution.
    #[must_use]
    pub fn mean(&self) -> Duration {
        let medians = match self.law {
            Law::Exponential => std::f64::consts::LN_2.recip(),
            Law::Weibull => 2.0 * std::f64::consts::LN_2.powf(-1.0 / WEIBULL_SHAPE),
        };
        self.median.mul_f64(medians)
    }
}

impl std::fmt::Display for Sessions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let law = match self.law {
            Law::Exponential => "exponential",
            Law::Weibull => "Weibull 0.5",
        };
        let seconds = self.median.as_secs_f64();
        match self.median.as_secs() {
            3600.. => write!(f, "{} h, {law}", seconds / 3600.0),
            _ => write!(f, "{} min, {law}", seconds / 60.0),
        }
    }
}

const WEIBULL_SHAPE: f64 = 0.5;

/// The moment at which a node is met, in mean sessions after the start.
const SESSIONS_BEFORE: u32 = 40;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn medians_and_means_are_those_of_the_laws() {
        let median = Duration::from_secs(600);
        for law in [Law::Exponential, Law::Weibull] {
            let (sessions, mut dice) = (Sessions { median, law }, Dice::new(1));
            let mut drawn: Vec<_> = (0..100_000).map(|_| sessions.draw(&mut dice)).collect();
            let mean = drawn.iter().sum::<Duration>() / 100_000;
            drawn.sort();
            assert!(drawn[50_000].abs_diff(median) < median / 25, "{law:?}");
            let expected = sessions.mean();
            assert!(mean.abs_diff(expected) < expected / 20, "{law:?} {mean:?}");
            // A node met at random stays longer than a new node on average (Weibull), or as long.
            let rests = (0..2_000)
                .map(|_| sessions.rest(&mut dice))
                .sum::<Duration>()
                / 2_000;
            match law {
                Law::Exponential => assert!(rests.abs_diff(expected) < expected / 8),
                Law::Weibull => assert!(rests > expected * 2),
            }
        }
    }
}
