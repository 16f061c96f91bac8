//! The terminal: draws views, reads keys, and restores the terminal on every way out.

use std::io::{self, Stdout};
use std::sync::mpsc::Sender;
use std::{panic, thread};

use ratatui::Terminal;
use ratatui::backend::CrosstermBackend;
use ratatui::crossterm::cursor::Show;
use ratatui::crossterm::terminal::{self, EnterAlternateScreen, LeaveAlternateScreen};
use ratatui::crossterm::{event, execute};

use super::Event;
use super::draw::{self, Look};
use super::prompt::Prompt;
use super::view::View;
use crate::failure::Failure;

#[derive(Debug)]
pub(super) struct Screen {
    terminal: Terminal<CrosstermBackend<Stdout>>,
}

impl Screen {
    pub(super) fn open() -> Result<Self, Failure> {
        let terminal =
            Terminal::new(CrosstermBackend::new(io::stdout())).map_err(|error| failed(&error))?;
        // From here on, every return drops the screen.
        let screen = Self { terminal };
        // A panic ends the process without dropping anything.
        let report = panic::take_hook();
        panic::set_hook(Box::new(move |panic| {
            restore();
            report(panic);
        }));
        terminal::enable_raw_mode().map_err(|error| failed(&error))?;
        execute!(io::stdout(), EnterAlternateScreen).map_err(|error| failed(&error))?;
        Ok(screen)
    }

    pub(super) fn draw(&mut self, view: &View, prompt: &Prompt, look: Look) -> Result<(), Failure> {
        let drawn = self.terminal.draw(|frame| {
            draw::draw(frame, view, look);
            prompt.draw(frame);
        });
        drawn.map(drop).map_err(|error| failed(&error))
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        restore();
    }
}

/// Gives the terminal back to the shell. If it is gone, there is nothing to restore.
fn restore() {
    let _ = terminal::disable_raw_mode();
    let _ = execute!(io::stdout(), LeaveAlternateScreen, Show);
}

fn failed(error: &io::Error) -> Failure {
    Failure::usage(format!("cannot use the terminal: {error}"))
}

/// Sends an event for each key and each change of the terminal's size.
pub(super) fn read_keys(events: Sender<Event>) {
    thread::spawn(move || {
        loop {
            let input = event::read();
            let is_lost = input.is_err();
            let event = input.map_or_else(Event::InputLost, |input| {
                Event::Input(input.as_key_press_event())
            });
            if events.send(event).is_err() || is_lost {
                return;
            }
        }
    });
}
