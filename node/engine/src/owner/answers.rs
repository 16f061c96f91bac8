//! The answers of an owner, and the reasons for its refusals.

use proto::label::Kind;
use proto::message::{Answer, Failed, FailureCode, Route, Value};
use proto::peer::NodeName;
use proto::slot::Slot;
use storage::shard::WriteError;
use storage::store::PutError;
use storage::store::record::{RecordRef, TIME_MS_MAX};
use storage::wal::log::{AppendError, Dropped};

/// The result of a read that was tried on this shard only.
#[derive(Debug)]
pub enum LocalRead<'a> {
    /// The value.
    Value(RecordRef<'a>),
    /// This shard has the key's slot and no value.
    Absent,
    /// This shard has the key's slot, and the read has to wait for a write or a confirmation, or finds a hash.
    Pending,
    /// Another shard of this node has the key's slot.
    Near(Slot),
    /// Another node has the key's slot, or this one cannot tell.
    Elsewhere(Slot),
}

/// The answer to a read.
#[inline(always)]
pub(crate) fn show(found: Option<RecordRef<'_>>) -> Answer<&[u8]> {
    let route = Route::default();
    let Some(record) = found else {
        return Answer::Absent(route);
    };
    let found = Value {
        version: record.version,
        expiry_ms: record.expiry_ms,
        route,
        value: record.value,
    };
    match record.kind {
        Kind::String => Answer::Value(found),
        Kind::Hash => Answer::hash(found),
    }
}

/// The expiry of a record that is written at `wall_ms` with a lifetime of `ttl_s` seconds. A
/// lifetime or an expiry of 0 means that the record does not expire.
pub(super) fn expiry_ms(ttl_s: u32, wall_ms: u64) -> u64 {
    match u64::from(ttl_s) {
        0 => 0,
        seconds => wall_ms.saturating_add(seconds * 1000).min(TIME_MS_MAX),
    }
}

/// The failure of a write that the log has dropped. If it was sent to other hosts, these may keep
/// it.
pub(super) fn given_up(dropped: &Dropped, was_sent: bool) -> Failed {
    let refusal = &dropped.refusal;
    if dropped.may_be_written || was_sent {
        return Failed {
            code: FailureCode::Unknown,
            reason: format!("{refusal}; this write may have been applied"),
        };
    }
    Failed {
        code: refusal_code(refusal),
        reason: refusal.to_string(),
    }
}

#[cold]
pub(super) fn refusal(error: &WriteError) -> Failed {
    let code = match error {
        WriteError::Store(PutError::Full { .. }) => FailureCode::MemoryFull,
        WriteError::Store(PutError::TooLong { .. }) => FailureCode::Invalid,
        WriteError::Log(error) => refusal_code(error),
        WriteError::NotOpen => FailureCode::NotMember,
    };
    Failed {
        code,
        reason: error.to_string(),
    }
}

const fn refusal_code(error: &AppendError) -> FailureCode {
    match error {
        AppendError::Full { .. } | AppendError::TooLong { .. } => FailureCode::StorageFull,
        AppendError::Poisoned { .. } => FailureCode::StorageFailed,
        AppendError::Busy => FailureCode::Overloaded,
    }
}

/// The failure of a write that too few hosts have room for.
#[cold]
pub(super) fn copies_full() -> Failed {
    Failed {
        code: FailureCode::StorageFull,
        reason:
            "too many hosts that copy this key have no room in memory or on a working disk: nothing was changed"
                .to_owned(),
    }
}

#[cold]
pub(super) fn replica_overfull(host: &NodeName) -> Failed {
    Failed {
        code: FailureCode::MemoryFull,
        reason: format!(
            "{host} copies this key, and has reached its memory_max: nothing was changed"
        ),
    }
}

/// The failure of a write that too few hosts have confirmed, for example because another host has
/// claimed the slot.
pub(super) fn unconfirmed() -> Failed {
    Failed {
        code: FailureCode::Unknown,
        reason: "too few hosts have confirmed the write: it may have been applied".to_owned(),
    }
}

/// The failure of a query that has seen a write whose outcome is unknown.
pub(super) fn unsettled() -> Failed {
    Failed {
        code: FailureCode::Overloaded,
        reason: "a write of these keys was not confirmed: try again".to_owned(),
    }
}

/// The failure of a request that has written nothing, and that no majority has confirmed.
pub(super) fn replaced() -> Failed {
    Failed {
        code: FailureCode::Overloaded,
        reason: "too few hosts have confirmed that this one serves the key: nothing was changed, try again".to_owned(),
    }
}
