//! Everything that the screen shows, as plain values. `None` is a figure that is not known.

use super::rates::{Load, Thread};

#[derive(Clone, PartialEq, Debug)]
pub(super) struct View {
    /// The name of the node asked, or its given address until it has answered.
    pub(super) node: String,
    pub(super) trouble: Option<String>,
    /// The last answer; `None` before the first one.
    pub(super) answer: Option<Answer>,
}

#[derive(Clone, PartialEq, Debug)]
pub(super) struct Answer {
    /// The age of the figures in seconds.
    pub(super) age_s: u64,
    pub(super) ring: String,
    /// The first difference from an ideal ring, if there is one.
    pub(super) flaw: Option<String>,
    pub(super) hosts: Vec<Host>,
    pub(super) selected: Option<usize>,
    pub(super) records: u64,
    pub(super) memory: u64,
    pub(super) memory_max: u64,
    pub(super) slots: Slots,
    /// The days until the node's certificates end, if they are few.
    pub(super) certificate_days: Option<i64>,
    pub(super) loads: Vec<Load>,
    pub(super) threads: Vec<Thread>,
    /// Requests in each of the last seconds, the newest last.
    pub(super) history: Vec<Option<u64>>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, serde::Deserialize)]
pub(super) struct Slots {
    #[serde(rename = "slots_served")]
    pub(super) served: u64,
    /// Slots that belong to the node, and that it does not serve yet.
    #[serde(rename = "slots_unserved")]
    pub(super) unserved: u64,
    /// Slots of which some copy may lack values.
    #[serde(rename = "slots_lacking")]
    pub(super) lacking: u64,
}

#[derive(Clone, PartialEq, Debug)]
pub(super) struct Host {
    pub(super) name: String,
    pub(super) is_asked: bool,
    pub(super) state: String,
    /// The part of the circle that it owns, from 0 to 1.
    pub(super) share: f64,
    pub(super) zone: Option<String>,
    pub(super) records: Option<u64>,
    pub(super) memory: Option<u64>,
    /// The round trip from the node asked.
    pub(super) rtt_us: Option<u64>,
}
