//! Commands on large values and large collections.
