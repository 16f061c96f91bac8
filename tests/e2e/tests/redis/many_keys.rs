//! Commands on more keys of one slot than one atomic step can hold.
