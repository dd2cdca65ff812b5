//! What the drills, the soak and the sweep print.
#![expect(clippy::print_stdout, reason = "a drill takes minutes, so it reports as it goes")]

/// Prints a formatted line after the time of day.
macro_rules! say {
    ($($text:tt)+) => { $crate::console::line(format_args!($($text)+)) };
}
pub(crate) use say;

pub(crate) fn line(text: std::fmt::Arguments<'_>) {
    println!("{} {text}", dynamo_chaos::clock::time_of_day());
}

/// Prints a table whose cells are separated by `|`, between empty lines.
pub(crate) fn table(heading: &str, rows: &[String]) {
    crate::table::print(&[&[heading.to_owned()], rows].concat());
    println!();
}

/// A value's name on the command line, which reports and directories use too.
pub(crate) fn name_of(value: impl clap::ValueEnum) -> String {
    value.to_possible_value().expect("no value is hidden").get_name().to_owned()
}
