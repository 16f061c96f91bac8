//! The table of the ring's hosts. A narrow terminal shows fewer columns.

use ratatui::Frame;
use ratatui::layout::{Constraint, Rect};
use ratatui::style::{Color, Modifier, Style};
use ratatui::widgets::{Cell, Row, Table, TableState};

use super::super::view::{Answer, Host};
use super::Look;
use super::numbers::{duration, mebibytes};

/// A column after the names and the shares.
struct Column {
    title: &'static str,
    width: u16,
    text: fn(&Host) -> Option<String>,
}

pub(super) fn draw(frame: &mut Frame, answer: &Answer, look: Look, area: Rect) {
    let names = answer.hosts.iter().map(|host| host.name.chars().count());
    let names = u16::try_from(names.max().unwrap_or(0)).unwrap_or(u16::MAX);
    let mut left = area.width.saturating_sub(SHARE_WIDTH + 1);
    let names = names.min(left);
    left -= names;
    let has_zones = answer.hosts.iter().any(|host| host.zone.is_some());
    let columns = COLUMNS.iter().filter(|it| it.title != ZONE || has_zones);
    let columns = columns.take_while(|column| {
        let fits = column.width < left;
        left = left.saturating_sub(column.width + 1);
        fits
    });
    let columns: Vec<&Column> = columns.collect();
    let most = answer
        .hosts
        .iter()
        .map(|host| host.share)
        .fold(0.0, f64::max);
    let rows = answer.hosts.iter().map(|host| {
        let name = Cell::new(&*host.name);
        let share = Cell::new(share(host.share, most)).style(look.colour(Color::Cyan));
        let others = columns.iter().map(|column| {
            let text = (column.text)(host);
            Cell::new(text.unwrap_or_else(|| "-".into()))
        });
        let style = if host.is_asked {
            Modifier::BOLD.into()
        } else {
            Style::new()
        };
        Row::new([name, share].into_iter().chain(others)).style(style)
    });
    let titles = columns.iter().map(|column| column.title);
    let head = Row::new(["HOST", "SHARE"].into_iter().chain(titles));
    let widths = columns
        .iter()
        .map(|column| Constraint::Length(column.width));
    let own = [names, SHARE_WIDTH].map(Constraint::Length);
    let table = Table::new(rows, own.into_iter().chain(widths))
        .header(head.style(Modifier::BOLD))
        .row_highlight_style(Modifier::REVERSED);
    let mut state = TableState::new().with_selected(answer.selected);
    frame.render_stateful_widget(table, area, &mut state);
}

/// The part of the circle in per cent, and as a bar. The host with the greatest share has the
/// longest bar.
fn share(share: f64, most: f64) -> String {
    let eighths =
        (share / most.max(f64::MIN_POSITIVE) * f64::from(BAR_WIDTH) * 8.0).round() as usize;
    let part = ["", "▏", "▎", "▍", "▌", "▋", "▊", "▉"][eighths % 8];
    let percent = share * 100.0;
    format!("{percent:5.1} % {}{part}", "█".repeat(eighths / 8))
}

const ZONE: &str = "ZONE";

/// The most important column comes first.
const COLUMNS: [Column; 5] = [
    Column {
        title: "STATE",
        width: 11,
        text: |host| Some(host.state.clone()),
    },
    Column {
        title: "RECORDS",
        width: 9,
        text: |host| Some(host.records?.to_string()),
    },
    Column {
        title: ZONE,
        width: 12,
        text: |host| host.zone.clone(),
    },
    Column {
        title: "MEMORY",
        width: 8,
        text: |host| host.memory.map(mebibytes),
    },
    Column {
        title: "ROUND TRIP",
        width: 10,
        text: |host| Some(duration(host.rtt_us? as f64 / 1e6)),
    },
];

const BAR_WIDTH: u8 = 8;
const SHARE_WIDTH: u16 = 16;
