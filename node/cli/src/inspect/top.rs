//! `chordite top`: shows a ring and one of its nodes live in the terminal.
//!
//! Threads ask the node and read the keys, and send events to the main thread. `Watch` turns the
//! events into a `View`, and `draw` shows it.

mod draw;
mod metrics;
mod prompt;
mod questions;
mod rates;
mod screen;
mod view;
mod watch;

use std::io::{self, IsTerminal as _};
use std::sync::mpsc::{self, Receiver, Sender};
use std::time::{Duration, Instant};

use clap::Args;
use files::exit::Exit;
use ratatui::crossterm::event::KeyEvent;
use tokio::signal::unix::SignalKind;

use crate::admin::AdminArgs;
use crate::endpoint::Url;
use crate::failure::Failure;
use crate::signals;
use draw::Look;
use prompt::{Order, Prompt};
use questions::Reading;
use screen::Screen;
use watch::Watch;

/// Watch a ring and one of its nodes live in the terminal
#[derive(Args, Debug)]
#[command(
    after_help = "Keys: q, Esc or Ctrl-C end it; up and down select a node; \
                        : opens a line for the commands of `chordite shell`."
)]
pub(crate) struct Top {
    /// The node's address, the same as --node
    #[arg(value_name = "HOST:PORT", value_parser = Url::parse, conflicts_with = "address")]
    asked: Option<Url>,
    #[command(flatten)]
    admin: AdminArgs,
}

#[derive(Debug)]
enum Event {
    /// The answers of the node asked, or the reason why there are none.
    Reading(Result<Box<Reading>, Failure>),
    /// A key, or a new size of the terminal.
    Input(Option<KeyEvent>),
    Output(String),
    /// No more keys can be read.
    InputLost(io::Error),
    Signal,
}

impl Top {
    pub(crate) fn run(mut self) -> Result<Exit, Failure> {
        if !io::stdout().is_terminal() {
            return Err(Failure::usage(
                "`top` needs a terminal, and standard output is none; `chordite status` prints the \
                 state of a node once",
            ));
        }
        self.admin.address.url = self.asked.unwrap_or(self.admin.address.url);
        // A wrong file for TLS ends the command before it takes the screen.
        self.admin.address.tls()?;
        let (sender, events) = mpsc::channel();
        let told = sender.clone();
        let kinds = [&signals::END[..], &[SignalKind::hangup()]].concat();
        signals::watch(&kinds, move || told.send(Event::Signal).is_ok())?;
        let mut screen = Screen::open()?;
        screen::read_keys(sender.clone());
        let commands = questions::run_commands(self.admin.clone(), sender.clone());
        questions::start(self.admin.clone(), sender);
        let watch = Watch::new(&self.admin.address.to_string());
        until_end(watch, &mut screen, &events, &commands)
    }
}

/// Draws the view after each event until a key or a signal ends the command.
fn until_end(
    mut watch: Watch,
    screen: &mut Screen,
    events: &Receiver<Event>,
    commands: &Sender<String>,
) -> Result<Exit, Failure> {
    let (start, look) = (Instant::now(), Look::of_environment());
    let mut prompt = Prompt::default();
    loop {
        screen.draw(&watch.view(start.elapsed()), &prompt, look)?;
        // While the node is silent, the age of its figures grows.
        let first = events.recv_timeout(REDRAW).ok();
        let now = start.elapsed();
        for event in first.into_iter().chain(events.try_iter()) {
            match event {
                Event::Reading(reading) => watch.handle_reading(reading, now),
                Event::Input(key) => match key.and_then(|key| prompt.handle_key(key)) {
                    Some(Order::Move(step)) => watch.select(step),
                    Some(Order::Run(line)) => commands.send(line).expect("its thread lives"),
                    Some(Order::End) => return Ok(Exit::Ok),
                    None => {}
                },
                Event::Output(output) => prompt.handle_output(&output),
                Event::Signal => return Ok(Exit::Ok),
                Event::InputLost(error) => {
                    let why = format!("cannot read keys from the terminal: {error}");
                    return Err(Failure::usage(why));
                }
            }
        }
    }
}

const REDRAW: Duration = Duration::from_secs(1);
