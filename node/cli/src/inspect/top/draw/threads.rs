//! Draws the connections and the busy time of a node's threads, in as many rows as they need.

use ratatui::style::Modifier;
use ratatui::text::Line;

use super::super::rates::Thread;

/// The lines for a screen of this width.
pub(super) fn lines(threads: &[Thread], width: u16) -> Vec<Line<'static>> {
    let across = (usize::from(width).saturating_sub(NAME_WIDTH) / CELL_WIDTH).max(1);
    let numbered = Vec::from_iter(threads.iter().enumerate());
    let rows = numbered.chunks(across).flat_map(|group| {
        let row = |name: &str, cell: fn(usize, &Thread) -> String| {
            let cells = group
                .iter()
                .map(|(at, it)| format!("{:>CELL_WIDTH$}", cell(*at, it)));
            format!("{name:NAME_WIDTH$}{}", String::from_iter(cells))
        };
        [
            Line::styled(row("THREAD", |at, _| at.to_string()), Modifier::BOLD),
            row("connections", |_, it| it.connections.to_string()).into(),
            row("busy %", |_, it| {
                it.busy
                    .map_or("-".into(), |it| format!("{:.0}", it * 100.0))
            })
            .into(),
        ]
    });
    rows.collect()
}

const NAME_WIDTH: usize = 11;
const CELL_WIDTH: usize = 6;
