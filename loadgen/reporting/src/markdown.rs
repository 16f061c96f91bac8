//! Markdown tables whose columns also line up in a terminal.

use std::fmt;

/// Writes `rows`, of which the first is the head. `is_right` tells which columns are right-aligned.
pub fn table(
    f: &mut fmt::Formatter<'_>,
    rows: &[Vec<String>],
    is_right: impl Fn(usize) -> bool,
) -> fmt::Result {
    let escape = |row: &Vec<String>| Vec::from_iter(row.iter().map(|it| it.replace('|', "\\|")));
    let rows = Vec::from_iter(rows.iter().map(escape));
    let width = |column: usize| {
        let cells = rows.iter().filter_map(|row| row.get(column));
        cells.fold(3, |width, cell| cell.chars().count().max(width))
    };
    let widths = Vec::from_iter((0..rows.first().map_or(0, Vec::len)).map(width));
    for (index, row) in rows.iter().enumerate() {
        for (column, (cell, width)) in row.iter().zip(&widths).enumerate() {
            match is_right(column) {
                true => write!(f, "| {cell:>width$} ")?,
                false => write!(f, "| {cell:width$} ")?,
            }
        }
        writeln!(f, "|")?;
        if index == 0 {
            for (column, width) in widths.iter().enumerate() {
                let end = if is_right(column) { ':' } else { '-' };
                write!(f, "|{}{end}", "-".repeat(width + 1))?;
            }
            writeln!(f, "|")?;
        }
    }
    Ok(())
}
