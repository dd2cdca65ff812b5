//! Tables of results, whose rows are lines of text with the heading first.

/// Prints a table whose cells are separated by `|`. All columns but the first are aligned right.
pub(crate) fn print(rows: &[String]) {
    let width =
        |column| rows.iter().filter_map(|row| row.split('|').nth(column)).map(str::len).max();
    println!();
    for row in rows {
        for (column, cell) in row.split('|').enumerate() {
            let width = width(column).unwrap_or(0);
            if column == 0 { print!("{cell:<width$}") } else { print!("   {cell:>width$}") }
        }
        println!();
    }
}

/// The text of a CSV file. Cells are numbers and plain words, so nothing needs quoting.
///
/// # Panics
/// If a row does not have one cell per column, or if a cell would need quoting.
pub(crate) fn csv(rows: &[String]) -> String {
    for row in rows {
        assert_eq!(row.split(',').count(), rows[0].split(',').count(), "the cells of {row}");
        assert!(!row.contains(['"', '\n']), "{row} needs quotes");
    }
    rows.join("\n") + "\n"
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_row_is_a_line() {
        let rows = ["nodes,balance", "3,1.000"].map(String::from);
        assert_eq!(super::csv(&rows), "nodes,balance\n3,1.000\n");
    }
}
