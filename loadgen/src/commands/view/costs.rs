//! The bytes and the CPU time of the nodes. A node that is killed takes its counters with it, so the view reads
//! them every second. Only a sweep does that, because each reading costs the node about a millisecond.

use std::sync::PoisonError;
use std::time::{Duration, Instant};

use reporting::Metric;
use reporting::curve::{NODE_CPU, NODE_SENT};
use tokio::time::sleep;

use super::sight::Stage;
use super::{View, in_time};
use crate::commands::fleet::admin::Server;
use crate::commands::fleet::facts::{self, Usage};

/// The work of one node between two readings.
#[derive(Clone, Copy)]
pub(super) struct Span {
    from: Instant,
    length: Duration,
    sent_bytes: f64,
    cpu_s: f64,
}

/// Turns the readings of one node into spans.
struct Meter {
    last: Option<(Instant, Usage)>,
    /// The time of the last attempt. A process that is seen for the first time has started since then.
    asked_at: Instant,
    /// Whether the first process that answers will have started during the run.
    is_new: bool,
}

impl View {
    pub(super) async fn meter(&self, node: usize, admin: &Server) {
        let Some(spans) = &self.spans else {
            return;
        };
        let (begin, stage) = {
            let journal = self.journal();
            (journal.begin, journal.sights[node].stage)
        };
        let mut meter = Meter {
            last: None,
            asked_at: Instant::now(),
            is_new: stage != Stage::Member,
        };
        // The nodes may share a machine, so they are not read at the same time.
        let offset = STAGGER * (node as u32 % PERIOD.div_duration_f64(STAGGER) as u32);
        sleep(
            begin.map_or(Duration::ZERO, |it| {
                it.saturating_duration_since(Instant::now())
            }) + offset,
        )
        .await;
        loop {
            let usage = in_time(facts::usage(admin)).await;
            let span = meter.handle_reading(usage, Instant::now());
            spans
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .extend(span);
            sleep(PERIOD).await;
        }
    }

    /// The costs of a node in a measured part of this length, if there are readings.
    pub(super) fn costs(&self, length: Duration) -> Option<[Metric; 2]> {
        let end = self.journal().begin? + length;
        let spans = self.spans.as_ref()?;
        means(&spans.lock().unwrap_or_else(PoisonError::into_inner), end)
    }
}

impl Meter {
    fn handle_reading(&mut self, usage: Option<Usage>, now: Instant) -> Option<Span> {
        let asked_at = std::mem::replace(&mut self.asked_at, now);
        let usage = usage?;
        let (from, before) = match self.last.replace((now, usage)) {
            Some(last) if last.1.start_time_s == usage.start_time_s => last,
            None if !self.is_new => return None,
            Some(_) | None => (asked_at, Usage::default()),
        };
        Some(Span {
            from,
            length: now - from,
            sent_bytes: usage.sent_bytes - before.sent_bytes,
            cpu_s: usage.cpu_s - before.cpu_s,
        })
    }
}

/// The means of the spans that lie mostly before `end`.
fn means(spans: &[Span], end: Instant) -> Option<[Metric; 2]> {
    let measured = spans.iter().filter(|it| it.from + it.length / 2 < end);
    let sum = |of: fn(&Span) -> f64| measured.clone().map(of).sum::<f64>();
    let seconds = Some(sum(|it| it.length.as_secs_f64())).filter(|it| *it > 0.0)?;
    Some([
        Metric::new(NODE_SENT, "bytes/s", sum(|it| it.sent_bytes) / seconds),
        Metric::new(NODE_CPU, "ms/s", sum(|it| it.cpu_s) * 1e3 / seconds),
    ])
}

const PERIOD: Duration = Duration::from_secs(1);
const STAGGER: Duration = Duration::from_millis(30);

#[cfg(test)]
mod tests {
    use super::*;

    /// The bytes and the milliseconds of CPU time for a reading each second, of which `length_s` are measured. A
    /// reading has the start of its process and its bytes.
    fn costs(is_new: bool, readings: &[Option<(f64, f64)>], length_s: u32) -> Option<[f64; 2]> {
        let begin = Instant::now();
        let mut meter = Meter {
            last: None,
            asked_at: begin,
            is_new,
        };
        let spans = readings.iter().zip(1..).filter_map(|(reading, second)| {
            let usage = reading.map(|(start_time_s, sent_bytes)| Usage {
                start_time_s,
                sent_bytes,
                cpu_s: sent_bytes / 2e3,
            });
            meter.handle_reading(usage, begin + PERIOD * second)
        });
        let means = means(&Vec::from_iter(spans), begin + PERIOD * length_s)?;
        Some(means.map(|it| it.value.round()))
    }

    #[test]
    fn a_node_counts_while_it_runs_and_a_new_process_counts_from_zero() {
        let (first, second) = (Some((1.0, 9_000.0)), Some((1.0, 9_100.0)));
        assert_eq!(costs(false, &[first], 9), None);
        assert_eq!(costs(false, &[first, second], 9), Some([100.0, 50.0]));
        assert_eq!(costs(false, &[first, None, second], 9), Some([50.0, 25.0]));
        assert_eq!(costs(true, &[None, first], 9), Some([9_000.0, 4_500.0]));
        let restart = [first, second, None, None, Some((2.0, 500.0))];
        assert_eq!(costs(false, &restart, 9), Some([300.0, 150.0]));
        assert_eq!(costs(false, &restart, 4), Some([100.0, 50.0]));
    }
}
