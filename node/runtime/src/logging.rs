//! The program's log: text, text for systemd's journal, or JSON. A separate thread writes it, so
//! that no shard waits for a disk or a terminal. Its level and its file may change while the node
//! runs. Values and secrets are never logged.

mod libraries;

use std::fmt;
use std::fs::{File, OpenOptions};
use std::io::{self, IsTerminal as _, Write};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use files::config::{Config, LogFormat, LogLevel};
use tracing::{Event, Level, Subscriber};
use tracing_appender::non_blocking::WorkerGuard;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::fmt::format::{self, Format, Full, Writer};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::{SubscriberInitExt as _, TryInitError};
use tracing_subscriber::{Layer as _, Registry, reload};

use self::libraries::LibraryLimit;
use crate::disk::blocking;
use crate::error::ServeError;

/// A running log. Dropping it writes the lines that are still queued.
pub(crate) struct Log {
    pub(crate) control: LogControl,
    _worker: WorkerGuard,
}

/// Changes the level and the file of a running log.
#[derive(Clone)]
pub(crate) struct LogControl {
    output: Output,
    filter: reload::Handle<Targets, Registry>,
}

/// Starts the log with the configured format, level and file. If the process has a log already,
/// that one stays.
pub(crate) fn init(config: &Config) -> Result<Log, ServeError> {
    let target = Target::open(config.log_file.as_deref()).map_err(|it| open_error(config, it))?;
    let (is_terminal, is_journal) = match target {
        Target::StandardError => (io::stderr().is_terminal(), is_journal()),
        Target::File(_) => (false, false),
    };
    let output = Output(Arc::new(Mutex::new(Arc::new(target))));
    let (writer, worker) = tracing_appender::non_blocking(output.clone());
    let (filter, handle) = reload::Layer::new(filter(config.log_level));
    let lines = tracing_subscriber::fmt::layer()
        .with_target(false)
        .with_thread_names(true)
        .with_ansi(is_terminal)
        .with_writer(writer);
    let lines = match config.log_format {
        LogFormat::Json => lines.json().boxed(),
        LogFormat::Text if is_journal => lines.event_format(ForJournal::new()).boxed(),
        LogFormat::Text => lines.boxed(),
    };
    // This fails if a program that embeds the node has set up a log of its own: keep that one.
    let _: Result<(), TryInitError> = tracing_subscriber::registry()
        .with(filter)
        .with(lines)
        .with(LibraryLimit::new())
        .try_init();
    Ok(Log {
        control: LogControl {
            output,
            filter: handle,
        },
        _worker: worker,
    })
}

impl LogControl {
    /// Opens the log file again, because it may have been moved away, and sets the level.
    pub(crate) async fn renew(&self, config: &Config) -> Result<(), ServeError> {
        let path = config.log_file.clone();
        let target = blocking::run(move || Target::open(path.as_deref())).await;
        *self.output.lock() = Arc::new(target.map_err(|it| open_error(config, it))?);
        self.set_level(config.log_level);
        Ok(())
    }

    /// Logs messages of this level and of more severe ones.
    pub(crate) fn set_level(&self, level: LogLevel) {
        // This fails if the log is that of an embedding program: its level is not ours to set.
        let _ = self.filter.reload(filter(level));
    }
}

/// Other crates log only warnings and errors.
fn filter(level: LogLevel) -> Targets {
    let ours = match level {
        LogLevel::Error => LevelFilter::ERROR,
        LogLevel::Warn => LevelFilter::WARN,
        LogLevel::Info => LevelFilter::INFO,
        LogLevel::Debug => LevelFilter::DEBUG,
        LogLevel::Trace => LevelFilter::TRACE,
    };
    let others = ours.min(LevelFilter::WARN);
    let own_crates = OWN_CRATES.map(|name| (name, ours));
    Targets::new().with_default(others).with_targets(own_crates)
}

enum Target {
    StandardError,
    File(File),
}

impl Target {
    fn open(path: Option<&Path>) -> io::Result<Self> {
        let Some(path) = path else {
            return Ok(Self::StandardError);
        };
        let file = OpenOptions::new().create(true).append(true).open(path);
        file.map(Self::File)
    }
}

fn open_error(config: &Config, error: io::Error) -> ServeError {
    ServeError::LogFile {
        at: config.place_of("log_file").to_owned(),
        path: config.log_file.clone().unwrap_or_default(),
        error,
    }
}

/// The target of the writing thread, which a reload may replace.
#[derive(Clone)]
struct Output(Arc<Mutex<Arc<Target>>>);

impl Output {
    fn lock(&self) -> MutexGuard<'_, Arc<Target>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // A write may hang, so it must not hold the lock.
        let target = Arc::clone(&self.lock());
        match &*target {
            Target::StandardError => io::stderr().write(bytes),
            Target::File(file) => (&*file).write(bytes),
        }
    }

    /// Neither target has a buffer.
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Whether standard error goes to systemd's journal: `JOURNAL_STREAM` then holds its device and
/// inode.
fn is_journal() -> bool {
    let Ok(stream) = std::env::var("JOURNAL_STREAM") else {
        return false;
    };
    rustix::fs::fstat(io::stderr())
        .is_ok_and(|stat| stream == format!("{}:{}", stat.st_dev, stat.st_ino))
}

/// Formats lines for systemd's journal, which adds the time itself and reads the priority from the
/// beginning of a line.
struct ForJournal(Format<Full, ()>);

impl ForJournal {
    fn new() -> Self {
        let format = format::format().with_target(false).with_thread_names(true);
        Self(format.with_ansi(false).without_time())
    }
}

impl<S, N> FormatEvent<S, N> for ForJournal
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        write!(writer, "<{}>", priority(*event.metadata().level()))?;
        self.0.format_event(context, writer, event)
    }
}

const fn priority(level: Level) -> u8 {
    match level {
        Level::ERROR => 3,
        Level::WARN => 4,
        Level::INFO => 6,
        Level::DEBUG | Level::TRACE => 7,
    }
}

const OWN_CRATES: [&str; 4] = ["data", "files", "proto", "runtime"];
