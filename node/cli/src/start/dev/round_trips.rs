//! The CSV of `--delay`: a square table of round trips in milliseconds, with a row for each node.

mod sheet;

use std::time::Duration;

use files::config::ROUND_TRIP_MAX;

use self::sheet::{Row, Sheet, is_blank, is_word, number};

#[derive(PartialEq, Debug, Default)]
pub(super) struct RoundTrips(pub(super) Vec<Vec<Duration>>);

/// Whether the first row and the first column have labels.
struct Labels {
    has_row: bool,
    has_column: bool,
}

impl RoundTrips {
    /// Reads the table for a ring of `nodes`. The first row and column may have labels. An empty cell
    /// takes the time of the way back.
    pub(super) fn parse(text: &str, nodes: usize) -> Result<Self, String> {
        let mut sheet = Sheet::parse(text, NODES_MAX)?;
        let labels = Labels::of(&sheet.rows, nodes)?;
        let skipped = usize::from(labels.has_column);
        if labels.has_row {
            let head = sheet.rows.remove(0).cells;
            // R writes no corner, so its rows are longer than the labels.
            let has_corner =
                head[0].is_empty() || sheet.rows.iter().all(|row| row.cells.len() <= head.len());
            let names = &head[usize::from(labels.has_column && has_corner)..];
            while sheet.rows.len() > names.len() && sheet.rows.pop_if(|it| it.is_note()).is_some() {
            }
            if let Some(Row { line, .. }) = sheet.rows.get(names.len()) {
                return Err(format!(
                    "line {line}: this row has no column, so remove it or add one"
                ));
            }
            if labels.has_column {
                check_order(names, &sheet.rows)?;
            }
        }
        let rows = &sheet.rows;
        let times = (0..rows.len())
            .map(|node| times_of(&sheet, node, skipped))
            .collect::<Result<Vec<_>, _>>()?;
        let given = |from: usize, to: usize| *times[from].get(to)?;
        let time = |from: usize, to| {
            (from == to)
                .then_some(Duration::ZERO)
                .or(given(from, to))
                .or(given(to, from))
                .ok_or_else(|| format!("{}: the time is missing", rows[from].place(skipped + to)))
        };
        (0..rows.len())
            .map(|from| (0..rows.len()).map(|to| time(from, to)).collect())
            .collect::<Result<_, _>>()
            .map(Self)
    }

    pub(super) fn mean(&self) -> Duration {
        let pairs = self.0.len() * self.0.len().saturating_sub(1);
        self.0.iter().flatten().sum::<Duration>() / pairs.max(1) as u32
    }
}

impl Labels {
    fn of(rows: &[Row], nodes: usize) -> Result<Self, String> {
        let (top, body) = rows.split_first().ok_or("the file has no rows")?;
        let (corner, names) = (&top.cells[0], &top.cells[1..]);
        let is_square = names.len() == body.len();
        let is_mirrored =
            is_square && names.len() > 1 && names.iter().eq(body.iter().map(|row| &row.cells[0]));
        let is_numbered = if counts(names) {
            number(corner).is_none() || is_square && names.len() > 2
        } else if is_mirrored && corner.is_empty() && number(&names[0]).is_some() {
            // The first row of a symmetric table mirrors its first column too.
            let has_diagonal = body[0].cells.get(1).is_some_and(|it| !it.is_empty());
            if !has_diagonal && rows.len() > nodes {
                return Err(format!(
                    "line {}: its numbers may be labels or times; write 0 as each node's time to itself",
                    top.line
                ));
            }
            has_diagonal
        } else {
            is_mirrored && is_word(corner)
        };
        let has_row = is_numbered
            || !names.is_empty() && names.iter().all(|it| is_word(it))
            || counts(&top.cells) && rows.len() > top.cells.len();
        let body = &rows[usize::from(has_row)..];
        let words = body.iter().filter(|row| is_word(&row.cells[0])).count();
        Ok(Self {
            has_row,
            has_column: is_numbered || has_row && corner.is_empty() || 2 * words > body.len(),
        })
    }
}

/// Whether the cells count up from 0 or 1.
fn counts(cells: &[String]) -> bool {
    let counts_from = |from: usize| {
        cells
            .iter()
            .zip(from..)
            .all(|(it, at)| *it == at.to_string())
    };
    cells.len() > 1 && (counts_from(0) || counts_from(1))
}

/// Rows that use the `names` of the columns need their order.
fn check_order(names: &[String], rows: &[Row]) -> Result<(), String> {
    if !rows.iter().any(|row| names.contains(&row.cells[0])) {
        return Ok(());
    }
    let is_misplaced = |(row, name): &(&Row, &String)| {
        let label = &row.cells[0];
        label != *name && (names.contains(label) || !is_word(label))
    };
    match rows.iter().zip(names).find(is_misplaced) {
        Some((row, name)) => Err(format!(
            "line {}: the rows need the labels of the columns in the same order, so {:?} here",
            row.line,
            format!("{name:.40}")
        )),
        None => Ok(()),
    }
}

/// The times in the row of a node, after `skipped` labels.
fn times_of(sheet: &Sheet, node: usize, skipped: usize) -> Result<Vec<Option<Duration>>, String> {
    let (row, nodes) = (&sheet.rows[node], sheet.rows.len());
    if row.cells.len() > skipped + nodes {
        let (line, columns) = (row.line, row.cells.len() - skipped);
        return Err(format!(
            "line {line} has {columns} columns of times, but there are {nodes} rows"
        ));
    }
    let (own, ms_max) = (skipped + node, ROUND_TRIP_MAX.as_millis());
    let time = |(column, cell): (usize, &String)| {
        let why = match number(cell) {
            _ if is_blank(cell) => return Ok(None),
            Some(_) if sheet.is_ambiguous(cell) => {
                format!("{cell} may have decimals or thousands; write whole milliseconds")
            }
            Some(ms) if column == own && ms >= 1.0 => {
                "a node's time to itself must be 0 or empty".to_owned()
            }
            Some(ms) if column != own && ms > 0.0 && ms < 0.5 => {
                format!("{ms} is under a millisecond; write 0, or convert seconds")
            }
            Some(ms) if (0.0..=ms_max as f64).contains(&ms) => {
                return Ok(Some(Duration::from_millis(ms.round() as u64)));
            }
            _ => format!(
                "{:?} is not 0 to {ms_max} milliseconds",
                format!("{cell:.40}")
            ),
        };
        Err(format!("{}: {why}", row.place(column)))
    };
    row.cells
        .iter()
        .enumerate()
        .skip(skipped)
        .map(time)
        .collect()
}

const NODES_MAX: usize = 1_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_are_read_as_spreadsheets_save_them() {
        let expected =
            [[0, 10, 20], [10, 0, 30], [20, 30, 0]].map(|row| row.map(Duration::from_millis));
        for text in [
            "0,10,20\n10,0,30\n20,30,0",
            ",10,20\n10,,30\n20,30,",
            "sep=;\n;a;b;c\na;0;9,812;20\nb;10;0;30\nc;20;30;0\n;;;\n",
            "ms,\"a; b\",c,d,\n\"a; b\",,10 ms,\"20,2\",\nc,,,30,\nd,,,,",
            "\t1\t2\t3\n1\t-\n2\t10\t-\n3\t20\t30\t-",
            "# ours\na,b,c\n0,10,20\n\n10,0,30\n20,30,0",
            "0,1,2\n0,10,20\n10,0,30\n20,30,0",
            "a,0,10,20\nb,10,0,30\nc,20,30,0",
            ",a,b,c\na (east),0,10,20\nb,10,0,30\nc,20,30,0",
            "a.1,b,c\na 1,0,10,20\nb,10,0,30\nc,20,30,0",
            "0,0,1,2\n0,0,10,20\n1,10,0,30\n2,20,30,0",
            "0;9.812;20\n10;0;30\n20;30;0",
            "a\nb,10\nc,20,30",
            "a,b,c\na,0,10,20\nb,10,0,30\nc,20,30,0",
            "0,1,2,3\n1,0,10,20\n2,10,0,30\n3,20,30,0",
            ",11,12,13\n11,0,10,20\n12,10,0,30\n13,20,30,0",
            ",11,12,13\n11,0.0,10,20\n12,10,0.0,30\n13,20,30,0.0",
            "port,7501,7502,7503\n7501,0,10,20\n7502,10,0,30\n7503,20,30,0",
            ",a,b,c\n0,0,10,20\n1,10,0,30\n2,20,30,0",
            "#,#1,#2,#3\n#1,0,10,20\n#2,10,0,30\n#3,20,30,0",
            ";Times, in ms;;;\n;;;;\n;;a;b;c\n;a;0;10;20\n;b;10;0;30\n;c;20;30;0\n;From ping;;;",
        ] {
            assert_eq!(
                RoundTrips::parse(text, 3).expect(text).0,
                expected,
                "{text}"
            );
        }
    }

    #[test]
    fn a_wrong_table_is_refused_with_its_line() {
        for (text, start) in [
            ("0,1O,20\n10,0,30\n20,30,0", "line 1, column 2"),
            ("0,10\n\n-10,0", "line 3, column 1"),
            ("0,10\nNaN,0", "line 2, column 1"),
            (",0,10\n,x,0", "line 2, column 2"),
            ("from,to,ms\n1,2,40\n1,3,80\n2,3,60", "line 2, column 1"),
            ("0,10,20\n0,30\n20,30,0", "line 2, column 2"),
            ("0,10,20\n10,0,30\n20;30;0", "line 3, column 1"),
            ("0,0.095\n0.095,0", "line 1, column 2"),
            ("0,10\n1001,0", "line 2, column 1"),
            ("0;1.000\n1.000;0", "line 1, column 2: 1.000 may"),
            ("0,\"1,000\"\n10,0", "line 1, column 2: 1,000 may"),
            (",a,b\na,0,10\nb,10,0\nTotal,10,10", "line 4: this row"),
            ("0,10\n10,0,5", "line 2 has 3"),
            ("0,10,20\n10,0\n20", "line 2, column 3"),
            (",a,b\nb,10,0\na,0,10", "line 2: the rows"),
            (
                ",a,b,c\na,0,10,20\na,10,0,30\nc,20,30,0",
                "line 3: the rows",
            ),
            (",a,b,c\na,0,10,20\n10,0,30\nc,20,30,0", "line 3: the rows"),
            (
                ",11,12,13\n11,,10,20\n12,10,,30\n13,20,30,",
                "line 1: its numbers",
            ),
        ] {
            let error = RoundTrips::parse(text, 3).expect_err(text);
            assert!(error.starts_with(start), "{text}: {error}");
        }
    }
}
