//! A table of figures: columns with units, and rows. It is printed as Markdown, also on the
//! console, or written as CSV.

use std::fmt;

use reporting::markdown;

#[derive(Clone, PartialEq, Debug)]
pub struct Table {
    name: String,
    title: String,
    columns: Vec<Column>,
    rows: Vec<Vec<Cell>>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
struct Column {
    name: String,
    unit: String,
}

#[derive(Clone, PartialEq, Debug)]
pub enum Cell {
    /// Nothing was measured, or there is nothing to compare with.
    Empty,
    Text(String),
    Count(u64),
    /// A number and how many decimals to show; CSV has it in full.
    Figure(f64, u8),
}

impl Table {
    /// A table without rows. `name` also names its CSV file. A column is a name and a unit, which
    /// may be empty.
    #[must_use]
    pub fn new(name: &str, title: &str, columns: &[(&str, &str)]) -> Self {
        let column = |(name, unit): &(&str, &str)| Column {
            name: (*name).to_owned(),
            unit: (*unit).to_owned(),
        };
        Self {
            name: name.to_owned(),
            title: title.to_owned(),
            columns: columns.iter().map(column).collect(),
            rows: Vec::new(),
        }
    }

    /// Adds a row.
    ///
    /// # Panics
    /// Unless it has one cell for each column.
    pub fn row(&mut self, cells: impl IntoIterator<Item = Cell>) {
        let cells: Vec<Cell> = cells.into_iter().collect();
        assert_eq!(cells.len(), self.columns.len(), "a cell for each column");
        self.rows.push(cells);
    }

    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    #[must_use]
    pub fn title(&self) -> &str {
        &self.title
    }

    /// The table as CSV (RFC 4180), with the units in the header line.
    #[must_use]
    pub fn csv(&self) -> String {
        let head = self.columns.iter().map(Column::head);
        let head: Vec<String> = head.map(|head| quoted(&head)).collect();
        let mut text = head.join(",");
        for row in &self.rows {
            let row: Vec<String> = row.iter().map(|cell| quoted(&cell.full())).collect();
            text.push('\n');
            text.push_str(&row.join(","));
        }
        text.push('\n');
        text
    }

    pub(crate) fn lines(&self) -> Vec<Vec<String>> {
        let head = self.columns.iter().map(Column::head).collect();
        let rows = self.rows.iter();
        let rows = rows.map(|row| row.iter().map(ToString::to_string).collect());
        std::iter::once(head).chain(rows).collect()
    }
}

/// Markdown whose columns line up in a terminal too. Numbers are right-aligned.
impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_number = |column: usize| {
            !self
                .rows
                .iter()
                .any(|row| matches!(row[column], Cell::Text(_)))
        };
        markdown::table(f, &self.lines(), is_number)
    }
}

impl Column {
    fn head(&self) -> String {
        match &*self.unit {
            "" => self.name.clone(),
            unit => format!("{} ({unit})", self.name),
        }
    }
}

impl Cell {
    #[must_use]
    pub(crate) fn maybe(figure: Option<f64>, decimals: u8) -> Self {
        figure.map_or(Self::Empty, |figure| Self::Figure(figure, decimals))
    }

    fn full(&self) -> String {
        match self {
            Self::Figure(figure, _) => figure.to_string(),
            other => other.to_string(),
        }
    }
}

impl From<&str> for Cell {
    fn from(text: &str) -> Self {
        Self::Text(text.to_owned())
    }
}

impl From<String> for Cell {
    fn from(text: String) -> Self {
        Self::Text(text)
    }
}

impl From<u64> for Cell {
    fn from(count: u64) -> Self {
        Self::Count(count)
    }
}

impl From<usize> for Cell {
    fn from(count: usize) -> Self {
        Self::Count(count as u64)
    }
}

impl fmt::Display for Cell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Empty => Ok(()),
            Self::Text(text) => f.write_str(text),
            Self::Count(count) => write!(f, "{count}"),
            Self::Figure(figure, decimals) => {
                write!(f, "{figure:.decimals$}", decimals = usize::from(*decimals))
            }
        }
    }
}

fn quoted(text: &str) -> String {
    if text.contains(['"', ',', '\n']) {
        return format!("\"{}\"", text.replace('"', "\"\""));
    }
    text.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table() -> Table {
        let mut table = Table::new(
            "t",
            "A table.",
            &[("N", "nodes"), ("mean", ""), ("what", "")],
        );
        table.row([
            Cell::Count(128),
            Cell::Figure(3.389_5, 2),
            "a, \"b\"|c".into(),
        ]);
        table.row([Cell::Count(7), Cell::maybe(None, 2), "d".into()]);
        table
    }

    #[test]
    fn markdown_lines_up_with_numbers_to_the_right() {
        assert_eq!(
            table().to_string(),
            "| N (nodes) | mean | what      |\n\
             |----------:|-----:|-----------|\n\
             |       128 | 3.39 | a, \"b\"\\|c |\n\
             |         7 |      | d         |\n"
        );
    }

    #[test]
    fn csv_keeps_every_digit_and_quotes_what_needs_it() {
        let csv = "N (nodes),mean,what\n128,3.3895,\"a, \"\"b\"\"|c\"\n7,,d\n";
        assert_eq!(table().csv(), csv);
    }
}
