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
