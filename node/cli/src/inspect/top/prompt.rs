//! The meaning of key presses, and the line for commands of `chordite shell`.

use ratatui::Frame;
use ratatui::crossterm::event::{KeyCode, KeyEvent, KeyModifiers};
use ratatui::layout::{Constraint, Layout};
use ratatui::widgets::{Block, Borders, Clear, Paragraph};

/// The command line, and the output of the last command.
#[derive(Debug, Default)]
pub(super) struct Prompt {
    /// The text typed so far; `None` while the command line is closed.
    line: Option<String>,
    output: Vec<String>,
}

#[derive(PartialEq, Eq, Debug)]
pub(super) enum Order {
    End,
    /// Moves the selection down, or up if negative.
    Move(isize),
    Run(String),
}

impl Prompt {
    pub(super) fn handle_key(&mut self, key: KeyEvent) -> Option<Order> {
        if key.modifiers.contains(KeyModifiers::CONTROL) {
            return (key.code == KeyCode::Char('c')).then_some(Order::End);
        }
        match (&mut self.line, key.code) {
            (_, KeyCode::Up) => return Some(Order::Move(-1)),
            (_, KeyCode::Down) => return Some(Order::Move(1)),
            (None, KeyCode::Char('q') | KeyCode::Esc) => return Some(Order::End),
            (None, KeyCode::Char(':')) => self.line = Some(String::new()),
            (Some(_), KeyCode::Esc) => *self = Self::default(),
            (Some(line), KeyCode::Char(letter)) => line.push(letter),
            (Some(line), KeyCode::Backspace) => drop(line.pop()),
            (Some(line), KeyCode::Enter) if matches!(line.trim(), "quit" | "exit") => {
                return Some(Order::End);
            }
            (Some(line), KeyCode::Enter) => {
                self.output = vec![format!("waiting for the answer to `{line}`")];
                return Some(Order::Run(std::mem::take(line)));
            }
            _ => {}
        }
        None
    }

    /// Shows the output of a command. Control characters in a value are replaced.
    pub(super) fn handle_output(&mut self, output: &str) {
        let lines = output
            .lines()
            .map(|line| line.replace(char::is_control, "?"));
        self.output = lines.collect();
    }

    /// Draws over the bottom of the screen while the command line is open.
    pub(super) fn draw(&self, frame: &mut Frame) {
        let Some(line) = &self.line else { return };
        let height = u16::try_from(self.output.len() + 1).unwrap_or(u16::MAX);
        let height = height.min(frame.area().height.saturating_sub(2));
        let parts = [
            Constraint::Fill(1),
            Constraint::Length(height),
            Constraint::Length(1),
        ];
        let [_, output, input] = Layout::vertical(parts).areas(frame.area());
        let title = "get KEY, put KEY VALUE, del KEY, lookup KEY; Esc closes ";
        let block = Block::new().borders(Borders::TOP).title(title);
        frame.render_widget(Clear, output.union(input));
        frame.render_widget(Paragraph::new(self.output.join("\n")).block(block), output);
        // A long line shows its end.
        let hidden = (line.chars().count() + 2).saturating_sub(input.width.into());
        let shown: String = line.chars().skip(hidden).collect();
        frame.render_widget(format!(":{shown}_"), input);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn letters_are_text_only_while_the_command_line_is_open() {
        let mut prompt = Prompt::default();
        let interrupt = KeyEvent::new(KeyCode::Char('c'), KeyModifiers::CONTROL);
        assert_eq!(prompt.handle_key(interrupt), Some(Order::End));
        let mut press = |code: KeyCode| prompt.handle_key(code.into());
        assert_eq!(press(KeyCode::Char('q')), Some(Order::End));
        assert_eq!(press(KeyCode::Up), Some(Order::Move(-1)));
        assert!(
            "c:get qq"
                .chars()
                .all(|it| press(KeyCode::Char(it)).is_none())
        );
        press(KeyCode::Backspace);
        assert_eq!(press(KeyCode::Enter), Some(Order::Run("get q".into())));
        assert_eq!(press(KeyCode::Esc), None);
        assert_eq!(press(KeyCode::Esc), Some(Order::End));
    }

    #[test]
    fn a_value_cannot_control_the_terminal() {
        let mut prompt = Prompt::default();
        prompt.handle_output("a\u{1b}[2J\nb");
        assert_eq!(prompt.output, ["a?[2J", "b"]);
    }
}
