//! Markdown tables whose columns also line up in a terminal, and the number format that all tables
//! share.

use std::fmt;

use reporting::markdown;

/// A head and rows of the same width.
#[derive(Clone, Debug)]
pub struct Table {
    pub(super) rows: Vec<Vec<String>>,
}

impl Table {
    #[must_use]
    pub(crate) fn new(head: &[&str]) -> Self {
        Self {
            rows: vec![head.iter().map(ToString::to_string).collect()],
        }
    }

    /// Adds a row. Missing cells stay empty.
    pub(crate) fn row(&mut self, cells: impl IntoIterator<Item = String>) {
        let mut row = Vec::from_iter(cells);
        row.resize(self.rows[0].len(), String::new());
        self.rows.push(row);
    }

    /// Whether there are no rows below the head.
    #[must_use]
    pub(crate) fn is_empty(&self) -> bool {
        self.rows.len() == 1
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        markdown::table(f, &self.rows, |_| false)
    }
}

/// A figure with about three significant digits: `0.0123`, `4.57`, `45.7`, `457`, `45700`.
#[must_use]
pub(crate) fn figure(value: f64) -> String {
    match value.abs() {
        size if size == 0.0 || size >= 100.0 => format!("{value:.0}"),
        size if size >= 10.0 => format!("{value:.1}"),
        size if size >= 0.1 => format!("{value:.2}"),
        _ => format!("{value:.4}"),
    }
}

/// The name or unit of a measure as pages show it. Files have `rpcs` for hops.
pub(super) fn shown(stored: &str) -> String {
    stored.replace("rpcs", "hops")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_line_up_and_bars_are_escaped() {
        let mut table = Table::new(&["a", "name"]);
        table.row(["µs".into(), "x|y".into()]);
        table.row(["1".into()]);
        assert_eq!(
            table.to_string(),
            "| a   | name |\n|-----|------|\n| µs  | x\\|y |\n| 1   |      |\n"
        );
    }

    #[test]
    fn figures_keep_three_digits() {
        let shown: Vec<String> = [0.0, 0.0123, 0.5, 4.567, 45.67, 456.7].map(figure).into();
        assert_eq!(shown, ["0", "0.0123", "0.50", "4.57", "45.7", "457"]);
    }
}
