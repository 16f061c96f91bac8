//! Reports signals to commands that have to tidy up before they end, with tokio's signal handler,
//! because that needs no `unsafe` here.

use std::future::poll_fn;
use std::io;
use std::task::Poll;

use tokio::signal::unix::{Signal, SignalKind, signal};

use super::background;
use super::failure::Failure;

/// Calls `tell` for each signal of these kinds from now on, until it returns `false`.
pub(crate) fn watch(
    kinds: &[SignalKind],
    mut tell: impl FnMut() -> bool + Send + 'static,
) -> Result<(), Failure> {
    background::run("signals", || {
        let signals: io::Result<Vec<Signal>> = kinds.iter().copied().map(signal).collect();
        let mut signals = signals?;
        Ok(async move {
            loop {
                poll_fn(|context| {
                    let mut polled = signals.iter_mut().map(|it| it.poll_recv(context));
                    if polled.any(|it| it.is_ready()) {
                        Poll::Ready(())
                    } else {
                        Poll::Pending
                    }
                })
                .await;
                if !tell() {
                    return;
                }
            }
        })
    })
}

/// The signals of Ctrl-C and of service managers.
pub(crate) const END: [SignalKind; 2] = [SignalKind::interrupt(), SignalKind::terminate()];
