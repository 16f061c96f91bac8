//! Tells a loss of contact from a stop of the whole ring. To the generator, both are a silence of all nodes.
//!
//! If a host's kernel has answered meanwhile, the fault is not in the network. Otherwise only the nodes can tell
//! whether they have kept each other, so the silence is *doubtful* until the view has asked them.

use std::time::{Duration, Instant};

use driver::protocol::probe::{Knock, Sign};

use super::sight::{AILING_MAX, Sight};

#[derive(Default)]
pub(crate) struct Contact {
    open: Option<Silence>,
    doubtful: Vec<Silence>,
    /// From when to when the generator had lost contact.
    pub(super) lost: Vec<(Instant, Instant)>,
    /// The silences whose cause is unknown. They count against the ring.
    pub(super) unexplained: Vec<(Instant, Instant)>,
}

struct Silence {
    from: Instant,
    /// While the silence is open, this is the time at which its first node was heard again.
    until: Option<Instant>,
    /// The nodes that were heard just before.
    nodes: Vec<usize>,
    /// Whether this machine had no route to any of them.
    has_no_route: bool,
}

impl Contact {
    /// Takes the sights after each sign, and as time passes.
    pub(super) fn handle_sights(&mut self, sights: &[Sight], now: Instant) {
        let is_silent = |sight: &Sight| sight.sign == Sign::Silent;
        let Some(silence) = &mut self.open else {
            let last = sights.iter().filter_map(|it| it.heard_at).max();
            let mut known = sights.iter().filter(|it| it.is_in_ring());
            self.open = last.filter(|_| known.all(is_silent)).map(|from| {
                let was_heard = |node: &usize| {
                    sights[*node]
                        .heard_at
                        .is_some_and(|at| at + AILING_MAX >= from)
                };
                Silence {
                    from,
                    until: None,
                    nodes: (0..sights.len()).filter(was_heard).collect(),
                    has_no_route: false,
                }
            });
            return;
        };
        let silent = silence
            .nodes
            .iter()
            .filter(|it| is_silent(&sights[**it]))
            .count();
        if silent < silence.nodes.len() {
            let first = *silence.until.get_or_insert(now);
            if silent == 0 || now > first + AILING_MAX {
                self.close(sights, now);
            }
        }
    }

    /// Ends the silence, if there is one.
    pub(super) fn close(&mut self, sights: &[Sight], now: Instant) {
        let Some(mut silence) = self.open.take() else {
            return;
        };
        let knocks = Vec::from_iter(silence.nodes.iter().filter_map(|it| sights[*it].knock));
        if !knocks.is_empty() && !knocks.contains(&Knock::Answered) {
            silence.until = Some(now);
            silence.has_no_route = knocks.iter().all(|it| *it == Knock::NoRoute);
            self.doubtful.push(silence);
        }
    }

    /// Whether a node is silent together with all others. Nothing is known about its keys then.
    pub(super) fn covers(&self, node: usize) -> bool {
        self.open
            .as_ref()
            .is_some_and(|it| it.nodes.contains(&node))
    }

    pub(super) const fn is_silent(&self) -> bool {
        self.open.is_some()
    }

    pub(super) const fn is_in_doubt(&self) -> bool {
        !self.doubtful.is_empty()
    }

    /// Settles the doubt by whether the nodes have kept each other, if they could tell. That proves something only
    /// if there are several, and the silence was `long` enough for them to notice a loss.
    pub(super) fn handle_evidence(&mut self, have_kept_each_other: Option<bool>, long: Duration) {
        for silence in self.doubtful.drain(..) {
            let span = (silence.from, silence.until.expect("it is closed"));
            let is_telling = silence.nodes.len() > 1 && span.1 - span.0 >= long;
            match have_kept_each_other.filter(|have_kept| is_telling || !have_kept) {
                Some(false) => {}
                None if !silence.has_no_route => self.unexplained.push(span),
                Some(true) | None => self.lost.push(span),
            }
        }
    }
}
