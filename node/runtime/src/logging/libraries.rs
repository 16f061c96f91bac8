//! Limits the warnings of libraries like the node's own. A client can cause one with each connection.

use std::fmt::{Debug, Write as _};
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use tracing::field::Field;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::layer::{Context, Layer};

use super::OWN_CRATES;
use crate::log_limit::LogLimit;

pub(super) struct LibraryLimit {
    limit: Mutex<LogLimit>,
    start: Instant,
}

impl LibraryLimit {
    pub(super) fn new() -> Self {
        Self {
            limit: Mutex::default(),
            start: Instant::now(),
        }
    }
}

impl<S: Subscriber> Layer<S> for LibraryLimit {
    /// An event cannot get a further field, so one that passes is logged anew with the count.
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        let metadata = event.metadata();
        if OWN_CRATES
            .iter()
            .any(|it| metadata.target().starts_with(it))
        {
            return true;
        }
        // The text may vary, so the place in the source tells the kind. The crate `log` has that in fields.
        let (mut place, mut text) = (String::new(), String::new());
        event.record(&mut |field: &Field, value: &dyn Debug| {
            let _ = match field.name() {
                "message" => write!(text, "{value:?}"),
                name if name.starts_with("log.") => write!(place, "{value:?}"),
                name => write!(text, " {name}={value:?}"),
            };
        });
        let mut limit = self.limit.lock().unwrap_or_else(PoisonError::into_inner);
        match limit.pass(metadata.name(), &place, self.start.elapsed()) {
            Some(left_out) if *metadata.level() == Level::ERROR => {
                tracing::error!(left_out, "{text}");
            }
            Some(left_out) => tracing::warn!(left_out, "{text}"),
            None => {}
        }
        false
    }
}
