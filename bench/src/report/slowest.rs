//! Keeps the slowest requests of the turns with a fixed rate in one file of the result, so that a tail can be
//! explained after the turns' own folders are gone. In a closed loop, requests mostly wait for each other.

use std::path::{Path, PathBuf};

use anyhow::Result;
use reporting::Summary;
use reporting::slowest::{self, SLOWEST_FILE, SlowRequest};

/// The requests, each with the name of its turn.
#[derive(Default)]
pub(super) struct Slowest(Vec<(String, SlowRequest)>);

impl Slowest {
    /// `turns` are the generator's folders.
    pub(super) fn add(&mut self, turns: &[PathBuf], summaries: &[Summary]) -> Result<()> {
        let turns = turns.iter().zip(summaries);
        for (turn, _) in turns.filter(|it| it.1.workload.rate_per_s.is_some()) {
            let name = turn.file_name().unwrap_or_default().to_string_lossy();
            let requests = slowest::read(turn)?.into_iter().enumerate();
            let kept =
                requests.take_while(|(place, it)| *place < EACH_MIN || it.latency_ms > SLOW_MS);
            self.0.extend(kept.map(|(_, it)| (name.to_string(), it)));
        }
        Ok(())
    }

    pub(super) fn write(&self, folder: &Path) -> Result<()> {
        if !self.0.is_empty() {
            let mut file = slowest::create(&folder.join(SLOWEST_FILE), &["turn"])?;
            self.0.iter().try_for_each(|row| file.serialize(row))?;
            file.flush()?;
        }
        Ok(())
    }
}

/// A result has to stay small enough for the repository. Each turn keeps so many requests, and all that are slow.
const EACH_MIN: usize = 10;
const SLOW_MS: f64 = 100.0;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_turn_with_a_rate_keeps_its_ten_slowest_and_all_slow_requests() {
        let folder = tempfile::tempdir().unwrap();
        let mut kept = Slowest::default();
        for (name, rate_per_s, max_ms) in [
            ("calm", Some(1.0), 50),
            ("slow", Some(1.0), 115),
            ("closed", None, 115),
        ] {
            let (turn, mut summary) = (folder.path().join(name), Summary::default());
            summary.workload.rate_per_s = rate_per_s;
            summary.keep_slowest((1..=max_ms).map(|ms| SlowRequest {
                latency_ms: ms.into(),
                ..SlowRequest::default()
            }));
            std::fs::create_dir(&turn).unwrap();
            summary.write_slowest(&turn).unwrap();
            kept.add(&[turn], &[summary]).unwrap();
        }
        kept.write(folder.path()).unwrap();
        let text = std::fs::read_to_string(folder.path().join(SLOWEST_FILE)).unwrap();
        let rows =
            ["calm", "slow", "closed"].map(|it| text.matches(&format!("\n\"{it}\",")).count());
        assert_eq!(rows, [10, 15, 0], "{text}");
        assert_eq!(slowest::read(folder.path()).unwrap()[10].latency_ms, 115.0);
    }
}
