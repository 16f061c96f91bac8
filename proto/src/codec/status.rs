//! The layouts of the messages in which a node tells its state: its load, clock, doubts, levels and report.

use super::body::{Body, Layout, Varied, code, read_names, zone};
use super::code::Code as _;
use super::encode::{append, names};
use super::{DecodeError, kind};
use crate::limits::PEERS_IN_MESSAGE_MAX;
use crate::message::Summary;
use crate::message::health::{ClockReading, Doubt};
use crate::message::level::{Format, LevelReport};
use crate::message::report::{Report, Vitals};
use crate::wire;

impl Layout<'_> for Box<Summary> {
    fn write(&self, out: &mut Vec<u8>) {
        let summary = wire::Summary {
            shards: self.shards,
            refuses_writes: u8::from(self.refuses_writes),
            slots_served: self.slots_served,
            slots_unserved: self.slots_unserved,
            slots_lacking: self.slots_lacking,
            records: self.records,
            store_bytes: self.store_bytes,
            records_sent: self.records_sent,
            bytes_sent: self.bytes_sent,
            clock_skew_ms: self.clock_skew_ms,
            requests: self.requests,
            zone: self.zone.as_str(),
        };
        append(out, &summary);
    }

    fn read(body: &Body<'_, '_>) -> Result<Self, DecodeError> {
        let summary = body.root::<wire::ArchivedSummary<'_>>()?;
        Ok(Self::new(Summary {
            shards: summary.shards,
            zone: zone(&summary.zone)?,
            refuses_writes: summary.refuses_writes != 0,
            slots_served: summary.slots_served.to_native(),
            slots_unserved: summary.slots_unserved.to_native(),
            slots_lacking: summary.slots_lacking.to_native(),
            records: summary.records.to_native(),
            store_bytes: summary.store_bytes.to_native(),
            records_sent: summary.records_sent.to_native(),
            bytes_sent: summary.bytes_sent.to_native(),
            clock_skew_ms: summary.clock_skew_ms.to_native(),
            requests: summary.requests.map(rkyv::Archived::<u64>::to_native),
        }))
    }
}

impl Layout<'_> for ClockReading {
    fn write(&self, out: &mut Vec<u8>) {
        let clock = wire::Clock {
            host_ms: self.host_ms,
            ring_ms: self.ring_ms,
            state: self.state.to_byte(),
        };
        append(out, &clock);
    }

    fn read(body: &Body<'_, '_>) -> Result<Self, DecodeError> {
        let clock = body.fixed::<wire::ArchivedClock>()?;
        Ok(Self {
            host_ms: clock.host_ms.to_native(),
            ring_ms: clock.ring_ms.to_native(),
            state: code(clock.state)?,
        })
    }
}

impl Layout<'_> for Doubt {
    fn write(&self, out: &mut Vec<u8>) {
        let doubt = wire::Doubt {
            shards: self.shards,
            clock: self.clock.to_byte(),
            slots: self.slots,
            without_room: self.without_room,
            awaited: &names(&self.awaited),
        };
        append(out, &doubt);
    }

    fn read(body: &Body<'_, '_>) -> Result<Self, DecodeError> {
        let doubt = body.root::<wire::ArchivedDoubt<'_>>()?;
        Ok(Self {
            shards: doubt.shards,
            clock: code(doubt.clock)?,
            slots: doubt.slots.to_native(),
            without_room: doubt.without_room.to_native(),
            awaited: read_names(&doubt.awaited)?,
        })
    }
}

impl Varied for LevelReport {
    fn kind(&self) -> u8 {
        match self.format {
            Format::Names => kind::LEVEL,
            Format::Ranks => kind::RANK_LEVEL,
            Format::Deltas => kind::DELTA_LEVEL,
        }
    }
}

impl Layout<'_> for LevelReport {
    fn write(&self, out: &mut Vec<u8>) {
        let (level, lost) = (self.level.to_byte(), &names(&self.lost));
        append(out, &wire::Level { level, lost });
    }

    fn read(body: &Body<'_, '_>) -> Result<Self, DecodeError> {
        let report = body.root::<wire::ArchivedLevel<'_>>()?;
        Ok(Self {
            format: match body.kind {
                kind::RANK_LEVEL => Format::Ranks,
                kind::DELTA_LEVEL => Format::Deltas,
                _ => Format::Names,
            },
            level: code(report.level)?,
            lost: read_names(&report.lost)?,
        })
    }
}

impl Varied for Report {
    fn kind(&self) -> u8 {
        match self.vitals.is_disk_hung {
            true => kind::HANG_REPORT,
            false => kind::REPORT,
        }
    }
}

impl Layout<'_> for Report {
    fn write(&self, out: &mut Vec<u8>) {
        let Self { vitals, down, gone } = self;
        let report = wire::Report {
            replication: vitals.replication,
            memory_max: vitals.memory_max,
            is_full: vitals.is_full,
            certificate_end_s: vitals.certificate_end_s,
            down: &names(down),
            gone: &names(gone.keys()),
            gone_at_ms: gone.values().copied().take(PEERS_IN_MESSAGE_MAX).collect(),
        };
        append(out, &report);
    }

    fn read(body: &Body<'_, '_>) -> Result<Self, DecodeError> {
        let report = body.root::<wire::ArchivedReport<'_>>()?;
        let gone: Vec<_> = read_names(&report.gone)?;
        if gone.len() != report.gone_at_ms.len() {
            return Err(body.malformed());
        }
        let times = report.gone_at_ms.iter().map(|it| it.to_native());
        Ok(Self {
            vitals: Vitals {
                replication: report.replication,
                memory_max: report.memory_max.to_native(),
                is_full: report.is_full,
                certificate_end_s: report.certificate_end_s.to_native(),
                is_disk_hung: body.kind == kind::HANG_REPORT,
            },
            down: read_names(&report.down)?,
            gone: gone.into_iter().zip(times).collect(),
        })
    }
}
