//! Random delays of messages and other continuous random values, drawn from seeded dice.

use std::time::Duration;

use harness::random::Dice;

/// How long a message takes from one node to another, one way.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Delay {
    Fixed(Duration),
    /// Drawn for each message, uniform from zero to this.
    UpTo(Duration),
    /// Drawn for each message, uniform from half of this mean to one and a half.
    Uniform(Duration),
    /// Drawn for each message, exponential with this mean (Stoica et al. 2003, section VI-A).
    Exponential(Duration),
    /// Drawn for each pair of nodes, as distances in the Internet are: exponential over the pairs
    /// with this mean, but at most four times the mean. Each message takes up to a tenth longer.
    Pairs(Duration),
}

impl Delay {
    /// The delay of one message from node `from` to node `to`.
    pub(crate) fn draw(&self, from: u32, to: u32, dice: &mut Dice) -> Duration {
        match *self {
            Self::Fixed(delay) => delay,
            Self::UpTo(most) => most.mul_f64(unit(dice)),
            Self::Uniform(mean) => mean / 2 + mean.mul_f64(unit(dice)),
            Self::Exponential(mean) => mean.mul_f64(exponential(dice)),
            Self::Pairs(mean) => {
                let pair = u64::from(from.min(to)) << 32 | u64::from(from.max(to));
                let distance = exponential(&mut Dice::new(pair)).clamp(0.02, 4.0);
                mean.mul_f64(distance * (1.0 + unit(dice) / 10.0))
            }
        }
    }
}

/// The delay of one message between two nodes at random points of a square. Like [`Delay::Pairs`], it
/// is at least a fiftieth of the `mean`, and each message takes up to a tenth longer.
pub(super) fn on_plane(from: u32, to: u32, mean: Duration, dice: &mut Dice) -> Duration {
    let [one, other] = [from, to].map(|node| {
        let mut dice = Dice::new(!u64::from(node));
        (unit(&mut dice), unit(&mut dice))
    });
    let distance = (one.0 - other.0).hypot(one.1 - other.1) / MEAN_DISTANCE;
    mean.mul_f64(distance.max(0.02) * (1.0 + unit(dice) / 10.0))
}

/// A uniform value from 0 up to but not including 1.
pub fn unit(dice: &mut Dice) -> f64 {
    (dice.roll() >> 11) as f64 / (1u64 << 53) as f64
}

/// An exponential value with mean 1.
pub fn exponential(dice: &mut Dice) -> f64 {
    -(1.0 - unit(dice)).ln()
}

/// The mean distance between two random points of a square whose sides have the length 1.
const MEAN_DISTANCE: f64 = 0.5214;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_have_their_means_and_pairs_keep_theirs() {
        let mean = Duration::from_millis(50);
        let mut dice = Dice::new(1);
        for delay in [
            Delay::Fixed(mean),
            Delay::Uniform(mean),
            Delay::Exponential(mean),
            Delay::Pairs(mean),
        ] {
            let sum: Duration = (0..20_000).map(|to| delay.draw(1, to + 2, &mut dice)).sum();
            let drawn = sum / 20_000;
            assert!(drawn.abs_diff(mean) < mean / 10, "{delay:?}: {drawn:?}");
        }
        let there = Delay::Pairs(mean).draw(3, 9, &mut dice);
        let back = Delay::Pairs(mean).draw(9, 3, &mut dice);
        assert!(there.abs_diff(back) <= there / 9);
    }
}
