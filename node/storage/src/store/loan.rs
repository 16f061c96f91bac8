//! A store's side of the host's [pool](crate::pool): it borrows when a record does not fit, and reports its changes.
//! The limits here hold for a store without a pool too, which is a host of one shard.

use std::time::Duration;

use proto::key::KEY_BYTES;

use super::record::HEAD_BYTES;
use super::{PutError, Store};
use crate::pool::{self, Lender, Terms, Usage};

pub(super) struct Loan {
    lender: Lender,
    /// The last report.
    usage: Usage,
    /// Changes of less than a step are reported from this time on.
    report_at: Duration,
    due: Option<Duration>,
    /// Whether the pool has refused a loan in this turn. A full host would otherwise ask for each record.
    is_refused: bool,
}

impl Store {
    /// Makes `memory_max` this shard's equal part of a pool.
    pub fn join_pool(&mut self, shard: u8, lender: Lender, value_max: u32, is_recovering: bool) {
        self.loan = Some(Box::new(Loan {
            lender,
            usage: Usage {
                shard,
                part: 0,
                used: 0,
                wanted: 0,
                values: 0,
                tombstones: 0,
                is_recovering,
                is_cache: false,
                value_max: value_max.into(),
            },
            report_at: Duration::ZERO,
            due: None,
            is_refused: false,
        }));
        self.settle(0);
    }

    /// Sets the limit of a store that has all records of its log. Returns false while other shards still read theirs.
    pub(crate) fn end_recovery(&mut self, memory_max: u64) -> bool {
        if let Some(loan) = &mut self.loan {
            loan.usage.is_recovering = false;
        }
        self.set_memory_max(memory_max);
        self.terms.others.recovering == 0
    }

    /// Raises the cap to this size, if the pool has the room.
    #[cold]
    pub(crate) fn borrow(&mut self, wanted: u64) -> bool {
        let ceiling = self.terms.ceiling;
        if (self.loan.as_ref()).is_some_and(|it| !it.is_refused || wanted <= ceiling) {
            self.settle(wanted);
        }
        let is_granted = wanted <= self.terms.cap;
        if let Some(loan) = &mut self.loan {
            loan.is_refused |= !is_granted;
        }
        is_granted
    }

    /// Returns free memory to the pool, and learns the needs of the other shards. Call this in each turn.
    /// `index_bytes` is memory beside the store that has to shrink when they grow.
    #[inline]
    pub fn tend_loan(&mut self, index_bytes: u64, now: Duration) {
        if self.loan.is_some() {
            self.review_loan(index_bytes, now);
        }
    }

    #[inline(never)]
    fn review_loan(&mut self, index_bytes: u64, now: Duration) {
        let (part, used, values) = (
            self.memory_max,
            self.used_and_promised(),
            self.value_bytes(),
        );
        let Some(loan) = &mut self.loan else { return };
        loan.is_refused = false;
        let mut is_changed =
            (used, values, 0) != (loan.usage.used, loan.usage.values, loan.usage.wanted);
        if now >= loan.report_at || used.abs_diff(loan.usage.used) > pool::step(part) {
            (loan.report_at, is_changed) = (now + REPORT_PAUSE, false);
            self.settle(0);
        }
        let has_surplus = self.drop_surplus_tombstones();
        // No shard wakes another one, so one that may have to make room looks by itself.
        let may_yield = self.is_cache() && used > part
            || self.tombstone_bytes() > self.tombstones_part()
            || index_bytes > part / 16;
        if let Some(loan) = &mut self.loan {
            let next = (is_changed || may_yield).then_some(loan.report_at);
            loan.due = if has_surplus { Some(now) } else { next };
        }
    }

    /// The time at which [`Store::tend_loan`] has work without a turn.
    #[inline]
    pub(crate) fn loan_timeout(&self) -> Option<Duration> {
        self.loan.as_ref()?.due
    }

    /// The time after which a turn brings new terms.
    pub(crate) fn next_report(&self) -> Option<Duration> {
        Some(self.loan.as_ref()?.report_at)
    }

    pub(super) fn settle(&mut self, wanted: u64) {
        let Some(mut loan) = self.loan.take() else {
            self.terms = Terms::alone(self.memory_max);
            return;
        };
        loan.usage = Usage {
            part: self.memory_max,
            used: self.used_and_promised(),
            wanted,
            values: self.value_bytes(),
            tombstones: self.tombstone_bytes(),
            is_cache: self.is_cache(),
            ..loan.usage
        };
        self.terms = (loan.lender)(&loan.usage);
        self.loan = Some(loan);
    }

    /// The error for a record that does not fit, with the figures of the host.
    pub(crate) const fn full(&self, bytes_used: u64, needed: u64) -> PutError {
        PutError::Full {
            bytes_used: bytes_used.saturating_add(self.terms.others.held),
            needed,
            memory_max: self.for_host(self.memory_max),
        }
    }

    /// The limit of the host that corresponds to one of a shard.
    pub(crate) const fn for_host(&self, part: u64) -> u64 {
        part.saturating_mul(self.terms.shards)
    }

    /// The memory that all shards hold, as far as this one knows.
    pub(crate) fn host_bytes(&self) -> u64 {
        self.bytes_used().saturating_add(self.terms.others.held)
    }

    /// The memory of the values without ends, index and unused parts of pages.
    #[inline]
    pub(crate) fn value_bytes(&self) -> u64 {
        let key_bytes = (self.values + self.tombstones) * KEY_BYTES as u64;
        self.payload_bytes - key_bytes + self.values * HEAD_BYTES as u64
    }

    /// The same for all shards.
    #[inline]
    pub(crate) fn host_value_bytes(&self) -> u64 {
        self.value_bytes() + self.terms.others.values
    }

    /// The limit by which a cache evicts: that of the host, divided fairly.
    #[inline]
    pub const fn cache_limit(&self) -> u64 {
        self.terms.cache_limit
    }

    /// The host's limit, divided in proportion to the memory that the shards hold.
    pub fn proportional_limit(&self) -> u64 {
        if self.terms.shards == 1 {
            return self.memory_max;
        }
        let own = u128::from(self.terms.cap.max(self.bytes_used()));
        let limit = u128::from(self.for_host(self.memory_max)) * own;
        (limit / (own + u128::from(self.terms.others.held))) as u64
    }

    fn used_and_promised(&self) -> u64 {
        self.bytes_used() + self.promised_growth()
    }
}

/// A shard with turns reports at least this often.
const REPORT_PAUSE: Duration = Duration::from_millis(20);
