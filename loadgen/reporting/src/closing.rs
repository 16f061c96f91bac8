//! The last screen of every command that makes or reads runs: its answer and its verdict. The details stand above it.

use std::fmt;

use crate::verdict::Verdict;

#[derive(Default)]
pub struct Closing {
    /// The lines with the figures.
    pub figures: Vec<String>,
    /// The circumstances that limit what the figures and the verdict say.
    pub cautions: Vec<String>,
    pub verdict: Verdict,
    /// A sentence that is the whole answer. It comes last, where a script finds it.
    pub answer: Option<String>,
}

/// Lines that do not fit stand above the screen, which keeps the head and the end of the figures.
impl fmt::Display for Closing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut end = Vec::from_iter(self.cautions.iter().map(|it| format!("caution: {it}")));
        if end.len() > CAUTIONS_MAX {
            end.iter().try_for_each(|line| writeln!(f, "{line}"))?;
            writeln!(f)?;
            let more = end.split_off(CAUTIONS_MAX - 1).len();
            end.push(format!("caution: {more} more stand above"));
        }
        end.push(format!("verdict: {}", self.verdict));
        end.extend(self.answer.clone());
        let (mut figures, room) = (self.figures.clone(), LINES_MAX - end.len());
        if figures.len() > room {
            figures.iter().try_for_each(|line| writeln!(f, "{line}"))?;
            writeln!(f)?;
            let more = figures.len() - room + 1;
            figures.splice(1..=more, [format!("({more} more lines stand above)")]);
        }
        // A server's error may have several lines.
        let mut lines = figures.iter().chain(&end).map(|it| it.replace('\n', " "));
        lines.try_for_each(|line| writeln!(f, "{line}"))
    }
}

/// With the line of a failure on standard error, the screen has 20.
const LINES_MAX: usize = 19;
const CAUTIONS_MAX: usize = 4;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_answer_keeps_its_head_and_its_verdict_on_one_screen() {
        let lines = |what, count| Vec::from_iter((0..count).map(|it| format!("{what} {it}")));
        let closing = Closing {
            figures: lines("row", 200),
            cautions: lines("doubt", 9),
            ..Closing::default()
        };
        let text = closing.to_string();
        let screen = Vec::from_iter(text.rsplit("\n\n").next().unwrap().lines());
        assert_eq!(screen.len(), LINES_MAX);
        assert_eq!(
            screen[..3],
            ["row 0", "(187 more lines stand above)", "row 188"]
        );
        assert_eq!(
            screen[17..],
            ["caution: 6 more stand above", "verdict: PASSED"]
        );
        assert!(text.contains("row 100\n") && text.contains("doubt 8\n"));
    }
}
