//! The places of an HTTP server's connections. While newcomers wait for one, each answer tells its client to
//! connect anew, and connections without a request are closed after a grace.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use crate::limits::{ADMIN_CONNECTIONS_MAX, ADMIN_PEER_DEADLINE, PLACE_PAUSE};

/// The places at one address.
pub(super) struct HttpPlaces {
    free: Arc<Semaphore>,
    taken: Vec<Weak<HttpPlace>>,
    /// When a newcomer last had to wait.
    crowded_at: Instant,
    crowd: Arc<Crowd>,
}

/// The place of one connection. Dropping it lets the next one in.
pub(super) struct HttpPlace {
    _permit: OwnedSemaphorePermit,
    /// The end of its grace; `None` while the client waits for an answer.
    due: Mutex<Option<Instant>>,
    wanted: Notify,
    crowd: Arc<Crowd>,
}

#[derive(Default)]
struct Crowd {
    is_waiting: AtomicBool,
    /// The excess of recent connections that lost their places before a request, over those that sent one.
    stalled: AtomicUsize,
}

impl HttpPlaces {
    pub(super) fn new() -> Self {
        Self {
            free: Arc::new(Semaphore::new(ADMIN_CONNECTIONS_MAX)),
            taken: Vec::new(),
            crowded_at: Instant::now(),
            crowd: Arc::default(),
        }
    }

    /// Waits for a place.
    pub(super) async fn take(&mut self) -> Arc<HttpPlace> {
        if self.crowded_at.elapsed() > ADMIN_PEER_DEADLINE {
            // Any flood is over.
            self.crowd.stalled.store(0, Relaxed);
        }
        let permit = loop {
            if let Ok(permit) = Arc::clone(&self.free).try_acquire_owned() {
                break permit;
            }
            self.crowd.is_waiting.store(true, Relaxed);
            self.crowded_at = Instant::now();
            let overdue = self
                .taken
                .iter()
                .filter_map(Weak::upgrade)
                .filter(|it| it.is_overdue());
            if let Some(longest) = overdue.min_by_key(|it| *it.due()) {
                longest.wanted.notify_one();
            }
            let _ = timeout(PLACE_PAUSE, self.free.acquire()).await;
        };
        self.crowd.is_waiting.store(false, Relaxed);
        let place = Arc::new(HttpPlace {
            _permit: permit,
            due: Mutex::default(),
            wanted: Notify::new(),
            crowd: Arc::clone(&self.crowd),
        });
        self.taken.retain(|it| it.strong_count() > 0);
        self.taken.push(Arc::downgrade(&place));
        place
    }
}

impl HttpPlace {
    /// Whether a newcomer waits.
    pub(super) fn is_crowded(&self) -> bool {
        self.crowd.is_waiting.load(Relaxed)
    }

    /// The next step is the client's, which has this `grace` for it. Its bytes so far are read in any case.
    pub(super) fn await_client(&self, grace: Duration) {
        *self.due() = Some(Instant::now() + grace.max(PLACE_PAUSE));
    }

    /// Gives a TLS client the whole deadline for a step before its first request: a pool with one thread begins all its
    /// handshakes before it continues any. That time cannot pass in the kernel's queue, so it is short while most
    /// clients stall. Otherwise they would keep the others there for minutes.
    pub(super) fn await_step(&self) {
        let is_flood = self.crowd.stalled.load(Relaxed) >= FLOOD_STALLS_MIN;
        self.await_client(if is_flood {
            FLOOD_STEP_MIN
        } else {
            ADMIN_PEER_DEADLINE
        });
    }

    /// The connection loses its place or reaches its deadline before its first request.
    pub(super) fn note_stalled(&self) {
        let stalled = &self.crowd.stalled;
        stalled.store(
            (stalled.load(Relaxed) + 1).min(FLOOD_STALLS_MIN * 3 / 2),
            Relaxed,
        );
    }

    pub(super) fn note_first_request(&self) {
        let stalled = &self.crowd.stalled;
        stalled.store(stalled.load(Relaxed).saturating_sub(1), Relaxed);
    }

    pub(super) fn note_busy(&self) {
        *self.due() = None;
    }

    /// Waits until the connection has to make room. Poll the connection first: a request may just have come.
    pub(super) async fn wanted(&self) {
        loop {
            self.wanted.notified().await;
            if self.is_overdue() {
                return self.note_busy();
            }
        }
    }

    fn is_overdue(&self) -> bool {
        self.due().is_some_and(|it| it <= Instant::now())
    }

    fn due(&self) -> MutexGuard<'_, Option<Instant>> {
        self.due.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A flood has to show before all places have new connections. Two deadlines in a row would exceed the timeout of commands.
const FLOOD_STALLS_MIN: usize = ADMIN_CONNECTIONS_MAX / 2;
const FLOOD_STEP_MIN: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn half_of_the_places_have_the_short_grace_after_one_round_of_stalls() {
        let (mut places, mut short) = (HttpPlaces::new(), 0);
        let place = places.take().await;
        for _ in 0..ADMIN_CONNECTIONS_MAX {
            place.note_stalled();
            place.await_step();
            short += usize::from(place.due().unwrap() <= Instant::now() + FLOOD_STEP_MIN);
        }
        assert_eq!(short, ADMIN_CONNECTIONS_MAX / 2 + 1);
    }

    #[tokio::test]
    async fn connections_in_a_row_leave_nothing_behind() {
        let mut places = HttpPlaces::new();
        let _open = places.take().await;
        for _ in 0..1000 {
            places.take().await;
        }
        assert_eq!(places.taken.len(), 2);
    }
}
