//! Draws a view. Lines that do not fit are cut off, and small terminals get fewer parts.

mod hosts;
mod numbers;
mod threads;

use std::env;

use ratatui::Frame;
use ratatui::layout::{Constraint, Layout, Rect};
use ratatui::style::{Color, Modifier, Style};
use ratatui::text::{Line, Span};
use ratatui::widgets::{Paragraph, Sparkline};

use super::rates::WINDOW;
use super::view::{Answer, View};
use numbers::{latency, mebibytes, rate};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Look {
    has_colours: bool,
}

impl Look {
    /// See <https://no-color.org>.
    pub(super) fn of_environment() -> Self {
        let is_plain = env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
        Self {
            has_colours: !is_plain,
        }
    }

    fn colour(self, colour: Color) -> Style {
        if self.has_colours {
            Style::new().fg(colour)
        } else {
            Style::new()
        }
    }
}

pub(super) fn draw(frame: &mut Frame, view: &View, look: Look) {
    let [head, trouble, body, foot] = Layout::vertical([
        Constraint::Length(1),
        Constraint::Length(u16::from(view.trouble.is_some())),
        Constraint::Fill(1),
        Constraint::Length(1),
    ])
    .areas(frame.area());
    frame.render_widget(headline(view, look), head);
    if let Some(why) = &view.trouble {
        let age = view.answer.as_ref().map_or_else(String::new, |answer| {
            format!("figures are {} s old: ", answer.age_s)
        });
        let style = look.colour(Color::Red).add_modifier(Modifier::BOLD);
        frame.render_widget(
            Line::styled(format!("no answer, {age}{why}"), style),
            trouble,
        );
    }
    match &view.answer {
        Some(answer) => draw_answer(frame, answer, look, body),
        None if view.trouble.is_none() => {
            frame.render_widget("waiting for the node's answer", body);
        }
        None => {}
    }
    if view.trouble.is_some() {
        frame.buffer_mut().set_style(body, Modifier::DIM);
    }
    let keys = "q ends, up and down select a host, : reads and writes values";
    frame.render_widget(Line::styled(keys, Modifier::DIM), foot);
}

fn headline(view: &View, look: Look) -> Line<'_> {
    let mut line = Line::from(Span::styled(&*view.node, Modifier::BOLD));
    if let Some(answer) = &view.answer {
        let count = answer.hosts.len();
        let hosts = if count == 1 { "host" } else { "hosts" };
        line.push_span(format!("  ring {}  {count} {hosts}  ", answer.ring));
        line.push_span(match &answer.flaw {
            None => Span::styled("ideal", look.colour(Color::Green)),
            Some(flaw) => Span::styled(format!("not ideal: {flaw}"), look.colour(Color::Yellow)),
        });
    }
    line
}

fn draw_answer(frame: &mut Frame, answer: &Answer, look: Look, area: Rect) {
    let gap = Constraint::Length(u16::from(area.height >= TALL));
    let loads = Constraint::Length(answer.loads.len() as u16 + 1);
    let mut lines = threads::lines(&answer.threads, area.width);
    // The hosts keep most of the screen. A blank line ends the threads.
    lines.truncate(usize::from(area.height >= TALL) * usize::from(area.height / 9 * 3));
    let threads = Constraint::Length(lines.len() as u16 + u16::from(!lines.is_empty()));
    let [_, figures, _, load, _, threads, hosts] = Layout::vertical([
        gap,
        Constraint::Length(2),
        gap,
        loads,
        gap,
        threads,
        Constraint::Min(3),
    ])
    .areas(area);
    draw_figures(frame, answer, look, figures);
    let [load, chart] =
        Layout::horizontal([Constraint::Length(LOAD_WIDTH), Constraint::Fill(1)]).areas(load);
    draw_loads(frame, answer, load);
    draw_history(frame, answer, look, chart);
    frame.render_widget(Paragraph::new(lines), threads);
    hosts::draw(frame, answer, look, hosts);
}

/// The records, memory, slots and certificates of the node asked.
fn draw_figures(frame: &mut Frame, answer: &Answer, look: Look, area: Rect) {
    let (used, max) = (mebibytes(answer.memory), mebibytes(answer.memory_max));
    let mut first = Line::from(format!(
        "records {}  memory {used} of {max}",
        answer.records
    ));
    if let Some(days) = answer.certificate_days {
        let text = match days {
            ..0 => "  certificates have ended".to_owned(),
            days => format!("  certificates end in {days} days"),
        };
        first.push_span(Span::styled(text, look.colour(Color::Yellow)));
    }
    let slots = answer.slots;
    let mut second = Line::from(format!("slots {} served  ", slots.served));
    for (count, what) in [
        (slots.unserved, "not served yet  "),
        (slots.lacking, "with incomplete copies"),
    ] {
        let style = if count > 0 {
            look.colour(Color::Yellow)
        } else {
            Style::new()
        };
        second.push_span(Span::styled(format!("{count} {what}"), style));
    }
    frame.render_widget(Paragraph::new(vec![first, second]), area);
}

fn draw_loads(frame: &mut Frame, answer: &Answer, area: Rect) {
    let window = WINDOW.as_secs();
    let head = format!("{:8}{:>9}  p99 of {window} s", "REQUESTS", "A SECOND");
    let mut lines = vec![Line::styled(head, Modifier::BOLD)];
    lines.extend(answer.loads.iter().map(|load| {
        let (rate, p99) = (rate(load.per_s), latency(load.p99));
        Line::from(format!("{:8}{rate:>9}  {p99}", load.operation))
    }));
    frame.render_widget(Paragraph::new(lines), area);
}

/// All requests a second as a chart, one column for each second.
fn draw_history(frame: &mut Frame, answer: &Answer, look: Look, area: Rect) {
    let [head, chart] = Layout::vertical([Constraint::Length(1), Constraint::Fill(1)]).areas(area);
    if area.width < CHART_WIDTH_MIN {
        return;
    }
    let old = answer.history.len().saturating_sub(chart.width.into());
    let shown = &answer.history[old..];
    let Some(most) = shown.iter().flatten().max() else {
        return;
    };
    let title = format!("requests a second, at most {most}");
    frame.render_widget(Line::styled(title, Modifier::BOLD), head);
    let bars = Sparkline::default().data(shown).absent_value_symbol(" ");
    frame.render_widget(bars.style(look.colour(Color::Cyan)), chart);
}

/// The height from which blank lines separate the parts.
const TALL: u16 = 16;

const LOAD_WIDTH: u16 = 34;

/// A narrower chart has no room for its title.
const CHART_WIDTH_MIN: u16 = 20;

#[cfg(test)]
mod tests {
    use ratatui::Terminal;
    use ratatui::backend::TestBackend;
    use ratatui::buffer::{Buffer, Cell};

    use super::super::watch::Watch;
    use super::super::watch::tests::{secs, watch};
    use super::*;
    use crate::failure::Failure;

    fn drawn(watch: &Watch, size: (u16, u16), has_colours: bool) -> Buffer {
        let mut terminal = Terminal::new(TestBackend::new(size.0, size.1)).unwrap();
        let view = watch.view(secs(1));
        let look = Look { has_colours };
        terminal.draw(|frame| draw(frame, &view, look)).unwrap();
        terminal.backend().buffer().clone()
    }

    /// The lines of a screen, without blanks at their ends.
    fn lines(buffer: &Buffer) -> Vec<String> {
        let rows = buffer.content().chunks(buffer.area.width.into());
        let lines = rows.map(|row| row.iter().map(Cell::symbol).collect::<String>());
        lines.map(|line| line.trim_end().to_owned()).collect()
    }

    #[test]
    fn a_usual_terminal_shows_everything() {
        let mut watch = watch();
        watch.select(-1);
        let shown = lines(&drawn(&watch, (80, 24), true));
        let wanted = [
            "n64:1  ring test  3 hosts  ideal",
            "",
            "records 42  memory 3.0 MiB of 64 MiB  certificates end in 3 days",
            "slots 8192 served  7 not served yet  5 with incomplete copies",
            "",
            "REQUESTS A SECOND  p99 of 10 s    requests a second, at most 20",
            "read           20  ≤ 1 ms          █",
            "",
            "THREAD          0     1",
            "connections    48     0",
            "busy %         20     0",
            "",
            "HOST   SHARE            STATE       RECORDS   ZONE         MEMORY   ROUND TRIP",
            "n64:1   49.8 % ████████ ready       42        rack-64      3.0 MiB  -",
            "n128:1  25.1 % ████     ready       43        rack-128     3.0 MiB  -",
            "n192:1  25.1 % ████     silent      -         -            -        -",
        ];
        assert_eq!(shown[..wanted.len()], wanted, "{shown:#?}");
        assert_eq!(
            shown[23],
            "q ends, up and down select a host, : reads and writes values"
        );
    }

    #[test]
    fn old_figures_are_marked() {
        let mut watch = watch();
        watch.handle_reading(Err(Failure::usage("connection refused")), secs(1));
        let shown = lines(&drawn(&watch, (80, 24), true));
        assert_eq!(
            shown[1],
            "no answer, figures are 0 s old: connection refused"
        );
        assert!(shown[3].starts_with("records 42"), "{shown:#?}");
        let silent = Watch::new("127.0.0.1:7601");
        let shown = lines(&drawn(&silent, (80, 24), true));
        assert_eq!(
            shown[..2],
            ["127.0.0.1:7601", "waiting for the node's answer"]
        );
    }

    #[test]
    fn every_size_works_and_a_small_one_shows_the_hosts() {
        let watch = watch();
        // The quick tier takes each width and each height, and the long tier each pair.
        let step: u16 = if cfg!(debug_assertions) { 7 } else { 1 };
        for width in 1..=45 {
            for height in (1 + width % step..=20).step_by(step.into()) {
                drawn(&watch, (width, height), true);
            }
        }
        let shown = lines(&drawn(&watch, (40, 10), true));
        assert!(shown[6].starts_with("n64:1   49.8 %"), "{shown:#?}");
    }

    #[test]
    fn colours_can_be_switched_off() {
        let mut watch = watch();
        watch.handle_reading(Err(Failure::usage("connection refused")), secs(1));
        for has_colours in [true, false] {
            let buffer = drawn(&watch, (80, 24), has_colours);
            let is_coloured = buffer.content().iter().any(|cell| cell.fg != Color::Reset);
            assert_eq!(is_coloured, has_colours);
        }
    }
}
