//! Threads that run asynchronous tasks beside the main thread.

use std::future::Future;
use std::{io, thread};

use files::exit::Exit;
use tokio::runtime::Builder;

use super::failure::Failure;

/// Runs a task on a thread of its own until the program ends. `prepare` makes the task, and may use
/// the functions of tokio.
pub(crate) fn run<T: Future<Output = ()> + Send + 'static>(
    name: &str,
    prepare: impl FnOnce() -> io::Result<T>,
) -> Result<(), Failure> {
    let failed = |error| {
        let why = format!("cannot start the thread {name}: {error}");
        Failure::new(Exit::Bug, why)
    };
    let runtime = Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(failed)?;
    let entered = runtime.enter();
    let task = prepare().map_err(failed)?;
    drop(entered);
    let thread = thread::Builder::new().name(name.into());
    thread
        .spawn(move || runtime.block_on(task))
        .map_err(failed)?;
    Ok(())
}
