//! Long replies wait for room.
