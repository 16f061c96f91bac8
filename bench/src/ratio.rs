//! Ratios between programs that took turns.
//!
//! On a shared machine a single figure can vary by a factor of two, but two figures measured right
//! after each other vary together. So each ratio is computed within a round, and then the median of
//! the ratios is taken.

use reporting::stats::Spread;

/// The spread of `of[i] / over[i]`. Rounds that only one side has are left out.
///
/// `None` if no round has both sides or a divisor is zero.
#[must_use]
pub fn of_rounds(of: &[f64], over: &[f64]) -> Option<Spread> {
    let ratios: Vec<f64> = of.iter().zip(over).map(|(of, over)| of / over).collect();
    Spread::of(&ratios)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_that_slows_down_for_both_leaves_the_ratio_alone() {
        let spread = of_rounds(&[2.0, 4.0, 20.0], &[1.0, 2.0, 10.0]).unwrap();
        assert_eq!((spread.low, spread.median, spread.high), (2.0, 2.0, 2.0));
    }

    #[test]
    fn unpaired_rounds_and_zero_divisors_count_for_nothing() {
        assert_eq!(of_rounds(&[3.0, 9.0], &[1.0]).unwrap().high, 3.0);
        assert_eq!(of_rounds(&[1.0], &[0.0]), None);
        assert_eq!(of_rounds(&[], &[]), None);
    }
}
