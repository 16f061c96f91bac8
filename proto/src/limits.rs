//! The bounds of the protocol, each with its unit. Relations between them are checked at compile
//! time.

/// The most shards of a node, however many cores its host has.
pub const SHARDS_MAX: usize = 64;

/// The most worker threads of a node, with those of its shards.
pub const THREADS_MAX: usize = SHARDS_MAX;

/// Largest value in bytes that every node and client takes. A ring may allow longer ones.
pub const VALUE_BYTES_MAX: usize = 1024 * 1024;

/// Longest program, and longest reply to one, in bytes: a value and the words around it.
pub const PROGRAM_BYTES_MAX: usize = VALUE_BYTES_MAX + 32 * 1024;

/// Largest `value_max` in bytes.
pub const LONG_VALUE_BYTES_MAX: usize = 16 * VALUE_BYTES_MAX;

/// Longest program, and longest reply to one, in a ring with this `value_max`.
#[must_use]
pub const fn program_bytes_max(value_max: usize) -> usize {
    PROGRAM_BYTES_MAX + value_max.saturating_sub(VALUE_BYTES_MAX)
}

/// Largest body of a frame in a ring with this `value_max`. One above [`FRAME_BODY_BYTES_MAX`]
/// travels in chunks.
#[must_use]
pub(crate) const fn frame_body_bytes_max(value_max: usize) -> usize {
    FRAME_BODY_BYTES_MAX + value_max.saturating_sub(VALUE_BYTES_MAX)
}

/// Longest program in any ring.
pub(crate) const LONG_PROGRAM_BYTES_MAX: usize = program_bytes_max(LONG_VALUE_BYTES_MAX);

/// Largest body of a frame in any ring.
pub const LONG_FRAME_BODY_BYTES_MAX: usize = frame_body_bytes_max(LONG_VALUE_BYTES_MAX);

/// Longest name of a key, in bytes, that a node keeps. Of a longer one it has only the hash.
pub const NAME_BYTES_MAX: usize = 4096;

/// Longest pattern for names, in bytes. A search takes longer with a longer one.
pub const PATTERN_BYTES_MAX: usize = 1024;

/// Largest body of a frame in bytes: a value and room for the fields around it, or the longest
/// list of peers.
pub const FRAME_BODY_BYTES_MAX: usize = VALUE_BYTES_MAX + 64 * 1024;

/// Largest `host:port` in bytes: 255 for a DNS name, a colon, five digits, two brackets.
pub(crate) const NODE_NAME_BYTES_MAX: usize = 263;

/// Largest ring name in bytes.
pub(crate) const RING_NAME_BYTES_MAX: usize = 64;

/// Most virtual nodes of one host that a ring may allow.
pub const VIRTUAL_NODES_MAX: u16 = 256;

/// Longest successor list (`successors`) that a ring may use.
pub const SUCCESSORS_MAX: usize = 64;

/// Most peers one message may name: a successor list, its predecessor, or the path of a lookup.
pub const PEERS_IN_MESSAGE_MAX: usize = 256;

/// Largest replication factor (`replication`) of a ring.
pub const REPLICATION_MAX: u8 = 16;

/// Longest reason in bytes that a refusal or a failure carries.
pub(crate) const REASON_BYTES_MAX: usize = 512;

/// Most bytes of TLS, certificate chains included, that a peer may send until its Hello is
/// accepted.
pub(crate) const HANDSHAKE_BYTES_MAX: usize = 64 * 1024;

/// Largest body of a Hello or Refuse in bytes.
pub(crate) const HELLO_BYTES_MAX: usize = 1024;

const _: () = assert!(HELLO_BYTES_MAX > NODE_NAME_BYTES_MAX + RING_NAME_BYTES_MAX + 64);
const _: () = assert!(HELLO_BYTES_MAX > REASON_BYTES_MAX + 64);
const _: () = assert!(FRAME_BODY_BYTES_MAX > PROGRAM_BYTES_MAX + NAME_BYTES_MAX + 1024);
const _: () = assert!(PEERS_IN_MESSAGE_MAX > SUCCESSORS_MAX + 1);
const _: () = assert!(FRAME_BODY_BYTES_MAX > PEERS_IN_MESSAGE_MAX * (NODE_NAME_BYTES_MAX + 64));
const _: () = assert!(REPLICATION_MAX as usize <= SUCCESSORS_MAX + 1);
