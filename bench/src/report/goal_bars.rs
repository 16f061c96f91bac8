//! Draws how far each goal is from its bound, as bars on a logarithmic scale (SVG).

use std::fmt::Write as _;

/// Draws one bar for each goal. A goal is its name and its figure relative to the bound: above 1 it
/// is missed.
#[must_use]
pub(crate) fn draw<'a>(goals: impl IntoIterator<Item = (&'a str, f64)>) -> String {
    let (mut bars, mut height) = (String::new(), 40);
    for (row, (name, distance)) in goals.into_iter().enumerate() {
        let y = ROW * row + 30;
        let length = distance.clamp(0.1, 10.0).log10() * DECADE;
        let (left, width) = (BOUND_X + length.min(0.0), length.abs().max(1.0));
        let colour = if distance > 1.0 { "#c0392b" } else { "#2e7d4f" };
        let name = name.replace('&', "&amp;").replace('<', "&lt;");
        let _ = writeln!(
            bars,
            "<rect x=\"{left:.1}\" y=\"{y}\" width=\"{width:.1}\" height=\"12\" \
             fill=\"{colour}\"/>\n<text x=\"10\" y=\"{}\">{name}</text>",
            y + 11
        );
        height += ROW;
    }
    for (times, text) in [(-1.0, "a tenth"), (0.0, "the bound"), (1.0, "ten times")] {
        let x = BOUND_X + times * DECADE;
        let _ = writeln!(
            bars,
            "<line x1=\"{x}\" x2=\"{x}\" y1=\"22\" y2=\"{height}\" stroke=\"#888\"/>\n\
             <text x=\"{x}\" y=\"16\" text-anchor=\"middle\">{text}</text>"
        );
    }
    format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 900 {height}\" \
         font-family=\"sans-serif\" font-size=\"12\">\n<rect width=\"900\" height=\"{height}\" \
         fill=\"#fff\"/>\n{bars}</svg>\n"
    )
}

/// In pixels: the height of a row, the position of the middle line, and the width of a factor of
/// ten.
const ROW: usize = 18;
const BOUND_X: f64 = 670.0;
const DECADE: f64 = 180.0;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missed_goal_has_a_red_bar_beyond_the_bound() {
        let svg = draw([("p99 < 2 ms", 10.0), ("rate", 0.1)]);
        assert!(svg.contains("viewBox=\"0 0 900 76\""), "{svg}");
        let missed = "<rect x=\"670.0\" y=\"30\" width=\"180.0\" height=\"12\" fill=\"#c0392b\"/>";
        let met = "<rect x=\"490.0\" y=\"48\" width=\"180.0\" height=\"12\" fill=\"#2e7d4f\"/>";
        assert!(svg.contains(missed) && svg.contains(met), "{svg}");
        assert!(svg.contains(">p99 &lt; 2 ms</text>"), "{svg}");
    }
}
