//! What the drills, the soak, the sweep and the paper's experiments print.
#![expect(clippy::print_stdout, reason = "a drill takes minutes, so it reports as it goes")]

/// Prints a formatted line after the time of day.
macro_rules! say {
    ($($text:tt)+) => { $crate::console::line(format_args!($($text)+)) };
}
pub(crate) use say;

pub(crate) fn line(text: std::fmt::Arguments<'_>) {
    println!("{} {text}", dynamo_chaos::clock::time_of_day());
}

/// Prints a table whose cells are separated by `|`. All columns but the first are aligned right.
pub(crate) fn table(heading: &str, rows: &[String]) {
    let rows = || [heading].into_iter().chain(rows.iter().map(String::as_str));
    let width = |column| rows().filter_map(|row| row.split('|').nth(column)).map(str::len).max();
    for row in rows() {
        for (column, cell) in row.split('|').enumerate() {
            let width = width(column).unwrap_or(0);
            if column == 0 { print!("  {cell:<width$}") } else { print!("  {cell:>width$}") }
        }
        println!();
    }
    println!();
}
