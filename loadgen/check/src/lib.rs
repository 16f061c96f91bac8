//! Judges whether the calls on one object of a [`history`] are linearizable. The search is
//! that of Porcupine.

mod conflict;
mod model;

pub use self::conflict::{Verdict, describe, judge};
pub use self::model::{Limit, NEVER};
