//! Judges whether the calls on one object of a [`history`] are linearizable, in the order of their
//! connections. The search is that of Porcupine.

mod conflict;
mod model;
mod order;

pub use self::conflict::{Verdict, describe, judge};
pub use self::model::{Limit, NEVER};
