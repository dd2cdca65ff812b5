//! Charts as SVG: the lines of the paper's experiments, and in [`speed`] the bars of the README.
//!
//! This module draws only what they need. It needs no plotting library, and the same data gives the
//! same bytes.

pub mod speed;

use std::fmt::Display;

const WIDTH: f64 = 760.0;
const HEIGHT: f64 = 440.0;
const LEFT: f64 = 76.0;
const RIGHT: f64 = 24.0;
const TOP: f64 = 44.0;
const BOTTOM: f64 = 58.0;
/// Colours that colour-blind readers can tell apart too (Okabe and Ito).
const COLOURS: [&str; 6] = ["#0072b2", "#d55e00", "#009e73", "#cc79a7", "#e69f00", "#56b4e9"];
const DASHES: [&str; 6] = ["none", "7 3", "2 3", "9 3 2 3", "12 4", "4 2"];
const CENTRED: &str = " text-anchor=\"middle\"";
const RIGHT_ALIGNED: &str = " text-anchor=\"end\"";

/// A quantity with its unit, and the range that the chart shows.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Axis {
    Linear(&'static str, f64, f64),
    /// Spreads the powers of ten evenly. Both ends are greater than 0.
    Logarithmic(&'static str, f64, f64),
}

/// The name in the legend, and the points (x, y) in ascending order of x.
pub(crate) type Line = (String, Vec<(f64, f64)>);

impl Axis {
    /// The position of a value on the axis, from 0 to 1.
    fn place(self, value: f64) -> f64 {
        match self {
            Self::Linear(_, from, to) => (value - from) / (to - from),
            Self::Logarithmic(_, from, to) => {
                (value.max(from).log10() - from.log10()) / (to.log10() - from.log10())
            }
        }
        .clamp(0.0, 1.0)
    }

    fn label_and_ticks(self) -> (&'static str, Vec<f64>) {
        match self {
            Self::Linear(label, from, to) => {
                (label, (0..=5).map(|i| from + (to - from) * f64::from(i) / 5.0).collect())
            }
            Self::Logarithmic(label, from, to) => {
                let powers = (-9..=12).map(|power| 10f64.powi(power));
                (label, powers.filter(|tick| (from * 0.999..=to * 1.001).contains(tick)).collect())
            }
        }
    }
}

/// Draws at most six lines. Each has its own colour and dashes.
pub(crate) fn lines(title: &str, x: Axis, y: Axis, lines: &[Line]) -> String {
    let x_of = |value| LEFT + x.place(value) * (WIDTH - LEFT - RIGHT);
    let y_of = |value| HEIGHT - BOTTOM - y.place(value) * (HEIGHT - TOP - BOTTOM);
    let ((x_label, x_ticks), (y_label, y_ticks)) = (x.label_and_ticks(), y.label_and_ticks());
    let (right, bottom) = (WIDTH - RIGHT, HEIGHT - BOTTOM);
    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {HEIGHT}\" \
         font-family=\"sans-serif\" font-size=\"12\">\n\
         <rect width=\"{WIDTH}\" height=\"{HEIGHT}\" fill=\"#ffffff\"/>\n"
    );
    svg += &text(WIDTH / 2.0, 24.0, &format!("{CENTRED} font-size=\"15\""), title);
    for tick in x_ticks {
        svg += &format!("<path d=\"M{:.1} {TOP}V{bottom}\" stroke=\"#e0e0e0\"/>\n", x_of(tick));
        svg += &text(x_of(tick), bottom + 18.0, CENTRED, &short(tick));
    }
    for tick in y_ticks {
        svg += &format!("<path d=\"M{LEFT} {:.1}H{right}\" stroke=\"#e0e0e0\"/>\n", y_of(tick));
        svg += &text(LEFT - 8.0, y_of(tick) + 4.0, RIGHT_ALIGNED, &short(tick));
    }
    svg +=
        &format!("<path d=\"M{LEFT} {TOP}V{bottom}H{right}\" fill=\"none\" stroke=\"#404040\"/>\n");
    svg += &text(f64::midpoint(LEFT, right), HEIGHT - 16.0, CENTRED, x_label);
    let middle = f64::midpoint(TOP, bottom);
    svg +=
        &text(18.0, middle, &format!("{CENTRED} transform=\"rotate(-90 18 {middle})\""), y_label);
    for (number, (_, points)) in lines.iter().enumerate() {
        let path = points.iter().map(|(x, y)| format!("{:.1},{:.1}", x_of(*x), y_of(*y)));
        let (path, colour) = (Vec::from_iter(path).join(" "), COLOURS[number % 6]);
        svg += &format!("<polyline points=\"{path}\" fill=\"none\" {}/>\n", stroke(number));
        for (x, y) in points.iter().map(|(x, y)| (x_of(*x), y_of(*y))) {
            svg += &format!("<circle cx=\"{x:.1}\" cy=\"{y:.1}\" r=\"2.5\" fill=\"{colour}\"/>\n");
        }
    }
    svg + &legend(x, y, lines) + "</svg>\n"
}

/// The legend, in the corner where it hides the fewest points, and has the fewest near it.
fn legend(x: Axis, y: Axis, lines: &[Line]) -> String {
    let height = 18.0 * lines.len() as f64;
    let crowd = |right: bool, top: bool, depth: f64| {
        let points = lines.iter().flat_map(|line| &line.1).map(|it| (x.place(it.0), y.place(it.1)));
        let is_near = |y: f64| if top { y > 1.0 - depth } else { y < depth };
        points.filter(|(x, y)| (*x > 0.5) == right && is_near(*y)).count()
    };
    let corners = [(true, false), (true, true), (false, true), (false, false)];
    let covered = (height + 6.0) / (HEIGHT - TOP - BOTTOM);
    let cost = |(r, t): &(bool, bool)| (crowd(*r, *t, covered), crowd(*r, *t, 0.4));
    let (is_right, is_top) = corners.into_iter().min_by_key(cost).expect("four corners");
    let x = if is_right { WIDTH - RIGHT - 250.0 } else { LEFT + 14.0 };
    let y = if is_top { TOP + 12.0 } else { HEIGHT - BOTTOM - height };
    let (left, top, height) = (x - 6.0, y - 12.0, height + 6.0);
    let mut svg = format!(
        "<rect x=\"{left}\" y=\"{top}\" width=\"246\" height=\"{height}\" fill=\"#ffffff\" \
         fill-opacity=\"0.85\"/>\n"
    );
    for (number, (name, _)) in lines.iter().enumerate() {
        let y = y + 18.0 * number as f64;
        svg += &format!("<path d=\"M{x} {y}h26\" {}/>\n", stroke(number));
        svg += &text(x + 32.0, y + 4.0, " text-anchor=\"start\"", name);
    }
    svg
}

fn stroke(number: usize) -> String {
    let (colour, dashes) = (COLOURS[number % 6], DASHES[number % 6]);
    format!("stroke=\"{colour}\" stroke-width=\"2\" stroke-dasharray=\"{dashes}\"")
}

/// Each attribute begins with a space.
fn text<T: Display>(x: T, y: T, attributes: &str, words: &str) -> String {
    let words = words.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
    format!("<text x=\"{x:.1}\" y=\"{y:.1}\"{attributes}>{words}</text>\n")
}

/// Shortens a number: 0.25, 3, 10k, 2M.
fn short(number: f64) -> String {
    let (number, unit) = match number {
        1e6.. => (number / 1e6, "M"),
        1e4.. => (number / 1e3, "k"),
        _ => (number, ""),
    };
    format!("{}{unit}", format!("{number:.4}").trim_end_matches('0').trim_end_matches('.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_goes_from_corner_to_corner() {
        let (x, y) = (Axis::Logarithmic("x", 1.0, 1000.0), Axis::Linear("y", 0.0, 1.0));
        let svg = lines("a < b", x, y, &[("l".to_owned(), vec![(1.0, 0.0), (1000.0, 1.0)])]);
        assert!(svg.contains("points=\"76.0,382.0 736.0,44.0\""), "{svg}");
        assert!(svg.contains("a &lt; b"));
        assert!(svg.ends_with("</svg>\n"));
    }

    #[test]
    fn numbers_are_short() {
        let texts = [0.001, 0.25, 3.0, 1000.0, 10_000.0, 2e6].map(short);
        assert_eq!(texts, ["0.001", "0.25", "3", "1000", "10k", "2M"]);
    }
}
