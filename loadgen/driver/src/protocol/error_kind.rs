//! The kinds of error, the same for all protocols.

/// How a request or a connection attempt can fail.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ErrorKind {
    /// No answer arrived before the deadline.
    Timeout,
    /// The connection broke while the request was in flight.
    Broken,
    /// A connection could not be opened.
    Connect,
    /// The target violated the protocol.
    Violation,
    /// The target calls the request invalid.
    Invalid,
    /// The role in the client's certificate does not allow the request.
    Forbidden,
    /// The target has reached its memory limit.
    MemoryFull,
    /// The target is too busy.
    Overloaded,
    /// No path to the owner was found.
    NoRoute,
    /// The node is not a member of the ring.
    NotMember,
    /// The target does not know whether the write was applied.
    Unknown,
    /// The owner's disk is full.
    StorageFull,
    /// The owner's disk failed.
    StorageFailed,
    /// Too few hosts are in reach to store copies.
    TooFewHosts,
}

impl ErrorKind {
    /// In the order of the variants.
    pub const NAMES: [&'static str; 14] = [
        "timeout",
        "broken",
        "connect",
        "violation",
        "invalid",
        "forbidden",
        "memory_full",
        "overloaded",
        "no_route",
        "not_member",
        "unknown",
        "storage_full",
        "storage_failed",
        "too_few_hosts",
    ];

    /// Whether a host that is cut off from its ring fails like this. CLUSTERDOWN is `Invalid`.
    pub(crate) const fn suggests_partition(self) -> bool {
        matches!(
            self,
            Self::Timeout
                | Self::Invalid
                | Self::NoRoute
                | Self::NotMember
                | Self::Unknown
                | Self::TooFewHosts
        )
    }
}
