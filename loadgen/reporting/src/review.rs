//! The figures that come from the histogram log of a run: those of each mode of lookups, and their split into
//! rest and churn.

use std::collections::BTreeMap;
use std::io;

use latency::{Latencies, hlog};
use serde::{Serialize, Serializer};
use serde_json::json;

use crate::html::events::{Events, State};
use crate::seen::Seen;
use crate::{Hops, Summary};

#[derive(Default, Serialize)]
pub struct Review {
    /// All seconds in which the generator had contact with the ring.
    #[serde(skip)]
    pub(crate) whole: Option<Part>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) split: Option<Split>,
}

#[derive(Default, Serialize)]
pub(crate) struct Split {
    /// The seconds in which the ring was whole, and nothing happened to it.
    pub(crate) at_rest: Part,
    pub(crate) under_churn: Part,
    /// These seconds say nothing about the ring.
    #[serde(skip_serializing_if = "Part::is_empty")]
    pub(crate) without_contact: Part,
}

#[derive(Default, Serialize)]
pub(crate) struct Part {
    pub(crate) seconds: usize,
    /// All requests, lookups included.
    pub(crate) requests: Samples,
    pub(crate) lookups: Samples,
    #[serde(skip)]
    pub(crate) reads: Samples,
    /// The lookups by their mode. A stored log may lack the modes of those without an answer.
    modes: BTreeMap<String, Samples>,
}

#[derive(Default)]
pub(crate) struct Samples {
    pub(crate) latencies: Latencies,
    /// The number of answers, by their hops.
    hops: Vec<u64>,
}

impl Review {
    /// The review has no figures if the histogram `log` is missing or damaged.
    #[must_use]
    pub fn new(summary: &Summary, log: &[u8]) -> Self {
        let read = read(summary, log).ok().filter(|_| !log.is_empty());
        let (whole, split) = read.unzip();
        let has_gaps = Seen::of(summary).is_some_and(|it| it.without_contact_s > 0.0);
        let split = split.filter(|_| summary.churn.is_some() || has_gaps);
        Self { whole, split }
    }
}

fn read(summary: &Summary, log: &[u8]) -> io::Result<(Part, Split)> {
    let (events, mut state) = (Events::of(summary), State::AtRest);
    let (mut whole, mut split) = (Part::default(), Split::default());
    for entry in hlog::entries(log) {
        let entry = entry?;
        let tag = entry.tag.as_deref();
        // Each second begins with the line of all its requests.
        if tag.is_none() {
            // A request that ends in this second may have been due while a node was away.
            let since_s = entry.start.as_secs_f64() - entry.latencies.at(1.0).us / 1e6;
            state = events.state(since_s, (entry.start + entry.length).as_secs_f64());
        }
        let part = match state {
            State::AtRest => &mut split.at_rest,
            State::UnderChurn => &mut split.under_churn,
            State::WithoutContact => &mut split.without_contact,
        };
        part.add(tag, &entry.latencies);
        if state != State::WithoutContact {
            whole.add(tag, &entry.latencies);
        }
    }
    Ok((whole, split))
}

impl Split {
    pub(crate) fn parts(&self) -> Vec<(&'static str, &Part)> {
        let mut parts = vec![
            ("at rest", &self.at_rest),
            ("under churn", &self.under_churn),
        ];
        if !self.without_contact.is_empty() {
            parts.push(("without contact", &self.without_contact));
        }
        parts
    }
}

impl Part {
    pub(crate) const fn is_empty(&self) -> bool {
        self.seconds == 0
    }

    fn add(&mut self, tag: Option<&str>, latencies: &Latencies) {
        let Some(tag) = tag else {
            self.seconds += 1;
            return self.requests.latencies.add(latencies);
        };
        if tag == "lookup" {
            self.lookups.latencies.add(latencies);
        } else if tag == "get" {
            self.reads.latencies.add(latencies);
        } else if let Some(mode) = Hops::parse_waits_tag(tag) {
            let waits = Latencies::split(latencies.answers(), latencies.len());
            self.mode(mode).latencies.add(&waits);
        } else if let Some((way, hops)) = Hops::parse_tag(tag) {
            self.requests.add_hops(hops, latencies.len());
            if way != "requests" {
                self.lookups.add_hops(hops, latencies.len());
                self.mode(way).add_hops(hops, latencies.len());
                self.mode(way).latencies.add(latencies);
            }
        }
    }

    fn mode(&mut self, mode: &str) -> &mut Samples {
        self.modes.entry(mode.to_owned()).or_default()
    }

    /// The lookups, or all requests if the run has no lookups. A run with several modes of lookups has samples
    /// for each one, because their mean would describe none of them.
    pub(crate) fn shown<'a>(&'a self, summary: &Summary) -> Vec<(Option<&'a str>, &'a Samples)> {
        let modes = summary.hops.iter().filter(|it| it.way != "requests");
        match summary.lookup_stats() {
            None => vec![(None, &self.requests)],
            Some(_) if modes.count() < 2 || self.modes.is_empty() => vec![(None, &self.lookups)],
            Some(_) => self
                .modes
                .iter()
                .map(|(mode, it)| (Some(&**mode), it))
                .collect(),
        }
    }
}

impl Samples {
    fn add_hops(&mut self, hops: u64, answers: u64) {
        let hops = usize::from(u8::try_from(hops).unwrap_or(u8::MAX));
        self.hops.resize(self.hops.len().max(hops + 1), 0);
        self.hops[hops] += answers.min(u32::MAX.into());
    }

    pub(crate) fn hops(&self) -> Option<Hops> {
        Hops::of("", &self.hops, 0, 0)
    }

    pub(crate) fn hops_mean(&self) -> Option<f64> {
        self.hops().map(|it| it.rpcs_mean)
    }
}

impl Serialize for Samples {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let figures = self.latencies.figures();
        json!({
            "latency": figures.percentiles,
            "lower_bounds": figures.lower_bounds(),
            "unanswered": figures.unanswered,
            "hops_mean": self.hops_mean(),
        })
        .serialize(to)
    }
}

/// The name of some samples: that of their part, with their mode if they have one.
pub(crate) fn label(part: &str, mode: Option<&str>) -> String {
    mode.map_or(part.to_owned(), |mode| format!("{mode}, {part}"))
}
