//! Decides whether the generator itself limited a run. Then its figures say nothing about the
//! targets.

use std::time::Duration;

use crate::Bottleneck;

/// The figures that the decision is based on.
#[derive(Clone, Copy, Debug)]
pub struct Signs {
    /// CPU time over wall time of the busiest thread, without spinning.
    pub busy: f64,
    /// 99th percentile of the send lag; `None` in a closed loop.
    pub lag_p99: Option<Duration>,
    /// The largest acceptable send lag.
    pub lag_max: Duration,
    /// Requests that were due but never sent.
    pub unsent: u64,
    /// Requests that were due.
    pub intended: u64,
}

#[must_use]
pub fn judge(signs: &Signs) -> Bottleneck {
    let mut reasons = Vec::new();
    if signs.busy >= BUSY_MAX {
        let percent = signs.busy * 100.0;
        reasons.push(format!(
            "a generator thread used {percent:.0} % of a core: raise --threads or lower the load"
        ));
    }
    if let Some(lag) = signs.lag_p99.filter(|&lag| lag > signs.lag_max) {
        reasons.push(format!(
            "1 % of the requests were sent more than {:.1} ms late (limit {:.1} ms)",
            lag.as_secs_f64() * 1e3,
            signs.lag_max.as_secs_f64() * 1e3,
        ));
    }
    if signs.unsent > 0 {
        reasons.push(format!(
            "{} of {} due requests were never sent: --connections or --depth is too low, or the \
             targets cannot keep up with the rate",
            signs.unsent, signs.intended
        ));
    }
    Bottleneck {
        limited: !reasons.is_empty(),
        reasons,
    }
}

/// A thread above this share of a core has no reserve: requests wait for it.
const BUSY_MAX: f64 = 0.95;

#[cfg(test)]
mod tests {
    use super::*;

    fn signs() -> Signs {
        Signs {
            busy: 0.5,
            lag_p99: Some(Duration::from_micros(80)),
            lag_max: Duration::from_millis(1),
            unsent: 0,
            intended: 100,
        }
    }

    #[test]
    fn a_generator_with_reserve_is_no_bottleneck() {
        assert_eq!(judge(&signs()), Bottleneck::default());
        assert!(
            !judge(&Signs {
                lag_p99: None,
                ..signs()
            })
            .limited
        );
    }

    #[test]
    fn every_sign_alone_is_enough() {
        let busy = judge(&Signs {
            busy: 0.96,
            ..signs()
        });
        assert!(
            busy.limited && busy.reasons[0].contains("96 % of a core"),
            "{busy:?}"
        );
        let lag = judge(&Signs {
            lag_p99: Some(Duration::from_millis(3)),
            ..signs()
        });
        assert!(lag.limited && lag.reasons[0].contains("3.0 ms"), "{lag:?}");
        let unsent = judge(&Signs {
            unsent: 7,
            ..signs()
        });
        assert!(
            unsent.limited && unsent.reasons[0].contains("7 of 100"),
            "{unsent:?}"
        );
    }
}
