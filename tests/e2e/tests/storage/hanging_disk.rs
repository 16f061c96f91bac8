//! A host whose disk hangs steps aside, and comes back.
