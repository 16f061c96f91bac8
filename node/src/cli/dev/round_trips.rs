//! The CSV of `--delay`: a square table of round trips in milliseconds, with a row for each node.

use std::time::Duration;

use node::config::ROUND_TRIP_MAX;

#[derive(PartialEq, Debug, Default)]
pub(super) struct RoundTrips(pub(super) Vec<Vec<Duration>>);

type Row = (u64, Vec<String>);

impl RoundTrips {
    /// The first row and column may have labels. An empty cell takes the time of the way back.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let mut rows = rows(text)?;
        let is_word = |cell: &String| !is_blank(cell) && number(cell).is_none();
        let first = &rows.first().ok_or("the file has no rows")?.1;
        let counts = |cells: &[String]| {
            cells.len() > 1
                && (0..2).any(|from| {
                    cells
                        .iter()
                        .zip(from..)
                        .all(|(cell, at)| *cell == at.to_string())
                })
        };
        let is_repeated = |label: (&String, &Row)| *label.0 == label.1.1[0];
        let is_numbered = (number(&first[0]).is_none()
            || first.len() > 3 && first.len() == rows.len())
            && counts(&first[1..])
            || first[0].is_empty()
                && first.len() == rows.len()
                && rows.len() > 2
                && first[1..].iter().zip(&rows[1..]).all(is_repeated)
                && rows[1].1.get(1).is_some_and(|it| it == "0");
        let has_head = is_numbered
            || first.len() > 1 && first[1..].iter().all(is_word)
            || counts(first) && rows.len() > first.len();
        let head = has_head.then(|| rows.remove(0).1);
        let skipped = usize::from(is_numbered || rows.iter().all(|(_, cells)| is_word(&cells[0])));
        let mut times = Vec::new();
        for (line, cells) in &rows {
            if cells.len() > skipped + rows.len() {
                return Err(format!(
                    "line {line} has {} columns of times, but there are {} rows",
                    cells.len() - skipped,
                    rows.len()
                ));
            }
            if let Some(at) = head
                .iter()
                .flat_map(|it| it.iter().rev().take(rows.len()).rev())
                .position(|label| skipped > 0 && *label == cells[0])
                && at > times.len()
            {
                return Err(format!(
                    "line {line}: the rows need the same order as the columns"
                ));
            }
            let own = skipped + times.len();
            let time = |(column, cell): (usize, &String)| match number(cell) {
                Some(ms) if column == own && ms >= 1.0 => Err(format!(
                    "line {line}, column {}: a node's time to itself must be 0 or empty",
                    column + 1
                )),
                Some(ms) if column != own && ms > 0.0 && ms < 0.5 => Err(format!(
                    "line {line}, column {}: {ms} is under a millisecond; write 0, or convert seconds",
                    column + 1
                )),
                Some(ms) if (0.0..=ROUND_TRIP_MAX.as_millis() as f64).contains(&ms) => {
                    Ok(Some(Duration::from_millis(ms.round() as u64)))
                }
                _ if is_blank(cell) => Ok(None),
                _ => Err(format!(
                    "line {line}, column {}: {:?} is not 0 to {} milliseconds",
                    column + 1,
                    format!("{cell:.40}"),
                    ROUND_TRIP_MAX.as_millis()
                )),
            };
            times.push(
                cells
                    .iter()
                    .enumerate()
                    .skip(skipped)
                    .map(time)
                    .collect::<Result<Vec<_>, _>>()?,
            );
        }
        let given = |from: usize, to: usize| *times[from].get(to)?;
        let time = |from: usize, to| {
            (from == to)
                .then_some(Duration::ZERO)
                .or(given(from, to))
                .or(given(to, from))
                .ok_or_else(|| {
                    format!(
                        "line {}, column {}: the time is missing",
                        rows[from].0,
                        skipped + to + 1
                    )
                })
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

/// The rows that are not empty, without the empty cells at their ends.
fn rows(text: &str) -> Result<Vec<Row>, String> {
    let lines = || {
        (1..)
            .zip(text.lines())
            .filter(|(_, line)| !line.starts_with('#') && !line.starts_with("sep="))
    };
    let is_used = |sign: &u8| {
        lines().any(|(_, line)| {
            line.trim_end()
                .split('"')
                .step_by(2)
                .any(|part| part.as_bytes().contains(sign))
        })
    };
    let mut format = csv::ReaderBuilder::new();
    format
        .delimiter(b";\t".iter().copied().find(is_used).unwrap_or(b','))
        .has_headers(false)
        .trim(csv::Trim::All);
    let mut rows = Vec::new();
    for (number, line) in lines().filter(|(_, line)| !line.is_empty()) {
        let record = format
            .from_reader(line.as_bytes())
            .into_records()
            .next()
            .and_then(Result::ok)
            .unwrap_or_default();
        let mut cells = Vec::from_iter(record.iter().map(str::to_owned));
        while cells.pop_if(|cell| cell.is_empty()).is_some() {}
        rows.extend((!cells.is_empty()).then_some((number, cells)));
        if rows.len() > 1_001 {
            return Err(format!(
                "line {number}: a local ring has at most 1000 nodes"
            ));
        }
    }
    Ok(rows)
}

/// `1,000` is none, because it may mean one or a thousand.
fn number(cell: &str) -> Option<f64> {
    let cell = cell.trim_end_matches("ms").trim();
    let is_ambiguous = cell
        .split_once(',')
        .is_some_and(|(whole, rest)| whole.len() == 1 && whole != "0" && rest.len() == 3);
    cell.replace(',', ".")
        .parse()
        .ok()
        .filter(|_| !is_ambiguous)
}

fn is_blank(cell: &str) -> bool {
    matches!(cell, "" | "-")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_are_read_as_spreadsheets_save_them() {
        let expected =
            [[0, 10, 20], [10, 0, 30], [20, 30, 0]].map(|row| row.map(Duration::from_millis));
        for text in [
            "0,10,20\n10,0,30\n20,30,0",
            "sep=;\n;a;b;c\na;0;9,8;20\nb;10;0;30\nc;20;30;0\n;;;\n",
            "ms,\"a; b\",c,d,\n\"a; b\",,10 ms,\"20,2\",\nc,,,30,\nd,,,,",
            "\t1\t2\t3\n1\t-\n2\t10\t-\n3\t20\t30\t-",
            "# ours\na,b,c\n0,10,20\n\n10,0,30\n20,30,0",
            "0,1,2\n0,10,20\n10,0,30\n20,30,0",
            "a,0,10,20\nb,10,0,30\nc,20,30,0",
            "0,1,2,3\n1,0,10,20\n2,10,0,30\n3,20,30,0",
            ",11,12,13\n11,0,10,20\n12,10,0,30\n13,20,30,0",
        ] {
            assert_eq!(RoundTrips::parse(text).expect(text).0, expected, "{text}");
        }
    }

    #[test]
    fn a_wrong_table_is_refused_with_its_line() {
        for (text, start) in [
            ("0,1O,20\n10,0,30\n20,30,0", "line 1, column 2"),
            ("0,10\n\n-10,0", "line 3, column 1"),
            ("0,10\nNaN,0", "line 2, column 1"),
            ("from,to,ms\n1,2,40\n1,3,80\n2,3,60", "line 2, column 1"),
            ("0,10,20\n0,30\n20,30,0", "line 2, column 2"),
            ("0,0.095\n0.095,0", "line 1, column 2"),
            ("0,10\n1001,0", "line 2, column 1"),
            ("0,10\n10,0,5", "line 2 has 3"),
            ("0,10,20\n10,0\n20", "line 2, column 3"),
            (",a,b\nb,10,0\na,0,10", "line 2: the rows"),
        ] {
            let error = RoundTrips::parse(text).expect_err(text);
            assert!(error.starts_with(start), "{error}");
        }
    }
}
