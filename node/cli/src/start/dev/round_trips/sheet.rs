//! The cells of a table as a spreadsheet saves it, with any usual separator and decimal sign.

use std::io::{Cursor, SeekFrom};

pub(super) struct Sheet {
    pub(super) rows: Vec<Row>,
    /// The sign that may group thousands: a point where semicolons separate the cells.
    thousands: char,
}

/// A row that is not empty, without the empty cells at its end.
pub(super) struct Row {
    pub(super) line: usize,
    pub(super) cells: Vec<String>,
    /// The empty columns to the left of the table.
    margin: usize,
}

impl Sheet {
    /// Leaves out comments, a title above the table, and empty columns before it.
    pub(super) fn parse(text: &str, rows_max: usize) -> Result<Self, String> {
        let is_content = |(_, line): &(usize, &str)| {
            !line.trim().is_empty() && !is_comment(line) && !line.starts_with("sep=")
        };
        let lines = Vec::from_iter((1..).zip(text.lines()).filter(is_content));
        let separator = separator(&lines);
        // Building a reader takes far longer than reading a line, so one reader serves all lines.
        let mut reader = csv::ReaderBuilder::new()
            .delimiter(separator)
            .has_headers(false)
            .flexible(true)
            .from_reader(Cursor::new(""));
        let (mut rows, mut record) = (Vec::new(), csv::StringRecord::new());
        for (line, text) in lines {
            if text.bytes().all(|it| it == separator) {
                continue;
            }
            *reader.get_mut() = Cursor::new(text);
            reader
                .seek_raw(SeekFrom::Start(0), csv::Position::new())
                .and_then(|()| reader.read_record(&mut record))
                .map_err(|error| format!("line {line}: {error}"))?;
            if record.len() > COLUMNS_MAX {
                return Err(format!(
                    "line {line}: a row has at most {COLUMNS_MAX} cells"
                ));
            }
            let mut cells = Vec::from_iter(record.iter().map(|it| it.trim().to_owned()));
            while cells.pop_if(|cell| cell.is_empty()).is_some() {}
            rows.extend((!cells.is_empty()).then_some(Row {
                line,
                cells,
                margin: 0,
            }));
            if rows.len() > rows_max + TITLE_ROWS_MAX {
                return Err(format!(
                    "line {line}: a local ring has at most {rows_max} nodes"
                ));
            }
        }
        rows.drain(..title_rows(&rows));
        let margin = rows.iter().map(Row::indent).min().unwrap_or(0);
        for row in &mut rows {
            row.cells.drain(..margin);
            row.margin = margin;
        }
        let thousands = if separator == b';' { '.' } else { ',' };
        Ok(Self { rows, thousands })
    }

    /// Whether a cell may mean about one as well as about a thousand, such as `1,000`. Several
    /// thousands are no plausible round trip.
    pub(super) fn is_ambiguous(&self, cell: &str) -> bool {
        digits(cell)
            .split_once(self.thousands)
            .is_some_and(|(whole, rest)| whole == "1" && rest.len() == 3)
    }
}

impl Row {
    /// The line and the column of a cell, as a message names them.
    pub(super) fn place(&self, cell: usize) -> String {
        format!("line {}, column {}", self.line, self.margin + cell + 1)
    }

    /// Whether the row has nothing but one text.
    pub(super) fn is_note(&self) -> bool {
        matches!(&self.cells[self.indent()..], [only] if is_word(only))
    }

    fn indent(&self) -> usize {
        self.cells.iter().take_while(|it| it.is_empty()).count()
    }
}

pub(super) fn number(cell: &str) -> Option<f64> {
    digits(cell).replace(',', ".").parse().ok()
}

pub(super) fn is_blank(cell: &str) -> bool {
    matches!(cell, "" | "-")
}

pub(super) fn is_word(cell: &str) -> bool {
    !is_blank(cell) && number(cell).is_none()
}

fn digits(cell: &str) -> &str {
    cell.trim_end_matches("ms").trim()
}

/// `#1` and a lone `#` are labels.
fn is_comment(line: &str) -> bool {
    line.strip_prefix('#').is_some_and(|rest| {
        !rest.starts_with(|it: char| it.is_ascii_digit() || ",;\t".contains(it))
    })
}

/// Semicolons or tabs count if half of the lines have them, because cells may then have commas.
fn separator(lines: &[(usize, &str)]) -> u8 {
    let is_usual = |sign: &u8| {
        let has_sign = |(_, line): &&(usize, &str)| {
            let mut unquoted = line.trim_end().split('"').step_by(2);
            unquoted.any(|part| part.as_bytes().contains(sign))
        };
        2 * lines.iter().filter(has_sign).count() >= lines.len()
    };
    [b';', b'\t'].into_iter().find(is_usual).unwrap_or(b',')
}

fn title_rows(rows: &[Row]) -> usize {
    let notes = rows.iter().take_while(|it| it.is_note()).count();
    // The first row of a lower triangle has only its label.
    let continues_triangle = |row: &Row| matches!(&row.cells[row.indent()..], [label, time] if is_word(label) && number(time).is_some_and(|it| it > 0.0));
    notes.saturating_sub(rows.get(notes).is_some_and(continues_triangle).into())
}

/// A spreadsheet may save all its columns, even the empty ones.
const COLUMNS_MAX: usize = 16_384;
/// With the row of labels.
const TITLE_ROWS_MAX: usize = 10;
