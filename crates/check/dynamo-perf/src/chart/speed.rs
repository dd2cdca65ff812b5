//! The README's bar chart, and the CSV file with its throughputs. `cargo xtask bench --save` writes the
//! file, and `cargo xtask chart` draws it.

use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use fs_err as fs;

use super::{CENTRED, RIGHT_ALIGNED, text};

const DATA: &str = "docs/speed.csv";
const IMAGE: &str = "docs/speed.svg";
const HEADER: &str = "operation,store,dynamo_per_second,store_per_second";
/// The operation and the title of each panel.
const PANELS: [(&str, &str); 2] = [("put", "Puts per second"), ("get", "Gets per second")];
const CAPTION: &str =
    "Longer is better. Each pair of bars comes from one run. The two panels have different scales.";

const PANEL_WIDTH: usize = 400;
const LABEL_WIDTH: usize = 140;
const LONGEST_BAR: f64 = 190.0;
const TOP: usize = 48;
const BAR_HEIGHT: usize = 18;
const PAIR_HEIGHT: usize = 54;
const DYNAMO_COLOUR: &str = "#0072b2";
const OTHER_COLOUR: &str = "#e69f00";

/// The throughputs of Dynamo and another store in the same run.
struct Pair<'text> {
    operation: &'text str,
    store: &'text str,
    ours: u32,
    theirs: u32,
}

/// Adds lines to a CSV file. Each replaces an earlier result for the same operation and store.
pub(crate) fn save(path: &Path, new: &[String]) -> Result<()> {
    let old = if path.exists() { fs::read_to_string(path)? } else { HEADER.to_owned() };
    let mut lines: Vec<&str> = old.lines().collect();
    for line in new {
        match lines.iter_mut().find(|old| old.split(',').take(2).eq(line.split(',').take(2))) {
            Some(old) => *old = line,
            None => lines.push(line),
        }
    }
    Ok(fs::write(path, lines.join("\n") + "\n")?)
}

/// Draws the chart of the checkout in the current directory.
pub fn draw_saved() -> Result<()> {
    let data = fs::read_to_string(DATA)?;
    fs::write(IMAGE, draw(&parse(&data).with_context(|| format!("cannot draw {DATA}"))?))?;
    println!("wrote {IMAGE}");
    Ok(())
}

fn parse(data: &str) -> Result<Vec<Pair<'_>>> {
    let mut lines = data.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    ensure!(lines.next() == Some(HEADER), "the header must be `{HEADER}`");
    let expected = "expected `put` or `get`, a store and two positive integers";
    let pairs = lines.map(|line| parse_line(line).with_context(|| format!("`{line}`: {expected}")));
    let mut pairs = pairs.collect::<Result<Vec<_>>>()?;
    ensure!(!pairs.is_empty(), "no results; run `cargo xtask bench --beside etcd --save {DATA}`");
    pairs.sort_by_key(|pair| pair.store.to_lowercase());
    Ok(pairs)
}

fn parse_line(line: &str) -> Option<Pair<'_>> {
    let [operation, store, ours, theirs] = line.split(',').collect::<Vec<_>>().try_into().ok()?;
    let rate = |text: &str| text.parse().ok().filter(|rate| *rate > 0);
    let pair = Pair { operation, store, ours: rate(ours)?, theirs: rate(theirs)? };
    PANELS.iter().any(|(known, _)| *known == operation).then_some(pair)
}

fn draw(pairs: &[Pair<'_>]) -> String {
    let (mut body, mut bottom) = (String::new(), TOP);
    for (column, (operation, title)) in PANELS.into_iter().enumerate() {
        let pairs: Vec<_> = pairs.iter().filter(|pair| pair.operation == operation).collect();
        body += &panel(column * PANEL_WIDTH + LABEL_WIDTH, title, &pairs);
        bottom = bottom.max(TOP + pairs.len() * PAIR_HEIGHT);
    }
    let (width, height) = (PANELS.len() * PANEL_WIDTH, bottom + 26);
    body += &text(width / 2, bottom + 10, &format!("{CENTRED} font-size=\"12\""), CAPTION);
    // An image cannot see the page's theme, so an opaque background keeps it readable on dark pages.
    format!(
        r##"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width} {height}" font-family="sans-serif" font-size="13">
<title>Throughput of Dynamo compared with other stores</title>
<rect width="{width}" height="{height}" rx="8" fill="#ffffff"/>
{body}</svg>
"##
    )
}

/// Draws bars that start at `x` and share one linear scale.
fn panel(x: usize, title: &str, pairs: &[&Pair<'_>]) -> String {
    let highest = pairs.iter().map(|pair| pair.ours.max(pair.theirs)).max().unwrap_or(1);
    let mut svg = text(x, TOP - 18, r#" font-size="15" font-weight="bold""#, title);
    for (row, pair) in pairs.iter().enumerate() {
        let top = TOP + row * PAIR_HEIGHT;
        for (y, name, rate, colour) in [
            (top, "Dynamo", pair.ours, DYNAMO_COLOUR),
            (top + BAR_HEIGHT + 2, pair.store, pair.theirs, OTHER_COLOUR),
        ] {
            let width = (LONGEST_BAR * f64::from(rate) / f64::from(highest)).round() as usize;
            svg += &text(x - 8, y + 14, RIGHT_ALIGNED, name);
            svg += &format!(
                "<rect x=\"{x}\" y=\"{y}\" height=\"{BAR_HEIGHT}\" width=\"{width}\" fill=\"{colour}\"/>\n"
            );
            svg += &text(x + width + 6, y + 14, "", &with_commas(rate));
        }
    }
    svg
}

fn with_commas(number: u32) -> String {
    match number / 1000 {
        0 => number.to_string(),
        thousands => format!("{},{:03}", with_commas(thousands), number % 1000),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_replaces_both_figures_of_its_own_lines_only() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("speed.csv");
        save(&path, &["put,etcd,1,1", "get,etcd,1,1", "put,Valkey,1,1"].map(String::from)).unwrap();
        save(&path, &["put,etcd,3,9".to_owned()]).unwrap();
        let expected = format!("{HEADER}\nput,etcd,3,9\nget,etcd,1,1\nput,Valkey,1,1\n");
        assert_eq!(fs::read_to_string(path).unwrap(), expected);
    }

    #[test]
    fn bars_are_proportional_and_labelled() {
        let svg = draw(&parse(&format!("# A comment\n{HEADER}\nput,a & b,1005,2010\n")).unwrap());
        assert!(svg.contains(&format!("width=\"95\" fill=\"{DYNAMO_COLOUR}\"")), "{svg}");
        assert!(svg.contains(&format!("width=\"190\" fill=\"{OTHER_COLOUR}\"")), "{svg}");
        assert!(svg.contains(">1,005<") && svg.contains(">a &amp; b<"), "{svg}");
    }

    #[test]
    fn missing_and_malformed_results_are_rejected() {
        for line in ["", "put,a,1", "put,a,1,2,000", "put,a,0,1", "put,a,1,x", "scan,a,1,1"] {
            assert!(parse(&format!("{HEADER}\n{line}")).is_err(), "{line}");
        }
        assert!(parse("put,a,1,1\nget,a,1,1").is_err());
    }
}
