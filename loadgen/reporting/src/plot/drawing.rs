//! Lays out a plot and writes its SVG. From the top it has the title, the legend, the series, a row
//! for each kind of event, and the horizontal axis. Every text has its own place.

use std::fmt::Write as _;

use super::axis::Range;
use super::text::{self, escape};
use super::{Plot, Series, Shape};

pub(super) fn draw<'a>(plot: &'a Plot, across: Range<'a>, up: Range<'a>) -> String {
    let (width, height, em) = if plot.is_small { SMALL } else { LARGE };
    let mut drawing = Drawing {
        plot,
        svg: String::new(),
        across,
        up,
        em,
        width,
        frame: Frame::default(),
    };
    let rows = drawing.rows();
    let top = drawing.head();
    let below = (rows.len() as f64 * LINE + 3.7) * em;
    let height = height.max(top + FRAME_HEIGHT_MIN + below);
    drawing.vertical_axis(top, height - below, &rows);
    drawing.horizontal_axis(height);
    drawing.events(&rows);
    for (index, (series, colour)) in coloured(plot).enumerate() {
        drawing.series(index, series, colour);
    }
    format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{width}\" height=\"{height:.0}\" \
         viewBox=\"0 0 {width} {height:.0}\" font-family=\"system-ui, sans-serif\" \
         font-size=\"{em}\" stroke-linejoin=\"round\">\n\
         <rect width=\"100%\" height=\"100%\" fill=\"#fff\"/>\n{}</svg>\n",
        drawing.svg
    )
}

struct Drawing<'a> {
    plot: &'a Plot,
    svg: String,
    across: Range<'a>,
    up: Range<'a>,
    /// The size of the font.
    em: f64,
    width: f64,
    frame: Frame,
}

/// The edges of the area with the series.
#[derive(Clone, Copy, Default)]
struct Frame {
    left: f64,
    right: f64,
    top: f64,
    bottom: f64,
}

impl<'a> Drawing<'a> {
    /// The kinds of event, in the order of their first mark.
    fn rows(&self) -> Vec<&'a str> {
        let mut rows = Vec::new();
        for mark in &self.plot.marks {
            if !rows.contains(&mark.kind.as_str()) {
                rows.push(mark.kind.as_str());
            }
        }
        rows
    }

    /// Writes the title, the legend and the name of the vertical axis. Returns where they end.
    fn head(&mut self) -> f64 {
        let (em, room) = (self.em, self.width / self.em - 0.5);
        let title = text::shortened(&self.plot.title, room / 1.35);
        let bold = "font-size=\"115%\" font-weight=\"600\"";
        self.text((2.0, 1.3 * em), bold, &title);
        let (mut x, mut y) = (2.0, 3.0 * em);
        for (sample, label) in legend(self.plot) {
            let label = text::shortened(label, room - SAMPLE_WIDTH / em);
            let width = SAMPLE_WIDTH + text::width(&label) * em;
            if x + width > self.width {
                (x, y) = (2.0, y + LINE * em);
            }
            let place = format!("translate({x:.1} {:.1})", y - 0.35 * em);
            let _ = writeln!(self.svg, "<g transform=\"{place}\">{sample}</g>");
            self.text((x + SAMPLE_WIDTH, y), "", &label);
            x += width + em;
        }
        let label = text::shortened(&self.plot.up.label, room);
        self.text((2.0, y + 1.7 * em), PALE, &label);
        y + 2.7 * em
    }

    /// Sets the frame, whose left edge leaves room for the labels of ticks and of `rows`.
    fn vertical_axis(&mut self, top: f64, bottom: f64, rows: &[&str]) {
        let (em, up) = (self.em, self.up);
        let ticks = up.ticks(|_| 2.0 * em / (bottom - top));
        let labels = Vec::from_iter(ticks.iter().map(|tick| up.label(*tick)));
        let texts = labels
            .iter()
            .map(String::as_str)
            .chain(rows.iter().copied());
        let widest = texts.map(text::width).fold(1.0, f64::max);
        let left = (widest.min(MARGIN_MAX) + 0.8) * em;
        let right = self.width - 1.8 * em;
        self.frame = Frame {
            left,
            right,
            top,
            bottom,
        };
        for (from, to) in self.plot.shade.iter().flat_map(|it| &it.spans) {
            self.rect((self.x(*from), top), (self.x(*to), bottom), SHADE, "");
        }
        for (tick, label) in ticks.iter().zip(&labels) {
            self.line((left, self.y(*tick)), (right, self.y(*tick)), GRID);
            self.margin_text(self.y(*tick), label);
        }
    }

    fn horizontal_axis(&mut self, height: f64) {
        let (em, frame, across) = (self.em, self.frame, self.across);
        let room = |label: &str| (text::width(label) + 0.6) * em / (frame.right - frame.left);
        let centred = format!("{PALE} text-anchor=\"middle\"");
        for tick in across.ticks(room) {
            let (x, label) = (self.x(tick), across.label(tick));
            self.line((x, frame.top), (x, height - 3.1 * em), GRID);
            if text::width(&label) * em / 2.0 <= x.min(self.width - x) {
                self.text((x, height - 2.0 * em), &centred, &label);
            }
        }
        let ends = [frame.left, frame.right].map(|x| (x, frame.bottom));
        self.line(ends[0], ends[1], "stroke=\"#666\"");
        let middle = f64::midpoint(frame.left, frame.right);
        let label = text::shortened(&self.plot.across.label, (self.width - middle) * 2.0 / em);
        self.text((middle, height - 0.5 * em), &centred, &label);
    }

    fn events(&mut self, rows: &[&str]) {
        let (em, frame) = (self.em, self.frame);
        for (index, row) in rows.iter().enumerate() {
            let y = frame.bottom + (index as f64 * LINE + 1.2) * em;
            self.margin_text(y + 0.1 * em, row);
            self.line((frame.left, y), (frame.right, y), GRID);
            for mark in self.plot.marks.iter().filter(|mark| mark.kind == *row) {
                let colour = if mark.is_fault { "#b3261e" } else { "#444" };
                let _ = writeln!(
                    self.svg,
                    "<path d=\"M{:.1} {:.1}l4 9h-8z\" fill=\"{colour}\"><title>{}</title></path>",
                    self.x(mark.at),
                    y - 5.0,
                    escape(&mark.note)
                );
            }
        }
    }

    fn series(&mut self, index: usize, series: &Series, colour: &str) {
        let (top, bottom) = (self.frame.top, self.frame.bottom);
        let runs = (series.points).chunk_by(|a, b| (b.0 - a.0).abs() <= series.step_max);
        for bar in &series.error_bars {
            self.error_bar(*bar, colour);
        }
        match series.shape {
            Shape::Line => {
                runs.for_each(|run| self.polyline(run, &solid(colour)));
                self.polyline(&series.bounds, &dashed(colour));
                let last = series.bounds.len().saturating_sub(1);
                self.dots(index, &series.bounds[last..], &hollow(colour), "≥");
            }
            Shape::Measured => {
                for run in runs {
                    self.polyline(run, &solid(colour));
                    // Many markers would hide their line.
                    if run.len() == 1 || series.points.len() <= DOTS_MAX {
                        self.dots(index, run, &small_dot(colour), "");
                    }
                }
            }
            Shape::Points => self.dots(index, &series.points, &dot(colour), ""),
            Shape::Cloud => self.dots(index, &series.points, &small_dot(colour), ""),
            Shape::Bars => self.bars(index, series, colour),
            Shape::Rule => {
                for (at, _) in &series.points {
                    self.line((self.x(*at), top), (self.x(*at), bottom), &dashed(colour));
                }
            }
        }
        if series.shape != Shape::Line {
            self.dots(index, &series.bounds, &hollow(colour), "≥");
        }
    }

    /// Draws a line along one axis, with a short one across each of its ends.
    fn error_bar(&mut self, ends: [(f64, f64); 2], colour: &str) {
        let cap = if ends[0].0 == ends[1].0 {
            "m-4 0h8"
        } else {
            "m0 -4v8"
        };
        let [from, to] = ends.map(|(x, y)| format!("{:.1} {:.1}", self.x(x), self.y(y)));
        let _ = writeln!(
            self.svg,
            "<path class=\"error\" d=\"M{from}{cap}M{from}L{to}{cap}\" stroke=\"{colour}\" fill=\"none\"/>"
        );
    }

    fn bars(&mut self, index: usize, series: &Series, colour: &str) {
        let (offset, width) = self.column(index).unwrap_or_default();
        for &(at, height) in &series.points {
            let corner = (self.x(at + offset), self.y(height));
            let opposite = (self.x(at + offset + width), self.y(0.0));
            let note = self.note(series, (at, height), "");
            self.rect(corner, opposite, colour, &note);
        }
    }

    /// The offset from a whole number and the width of the latest bars up to this series.
    fn column(&self, index: usize) -> Option<(f64, f64)> {
        let count = |all: &[Series]| all.iter().filter(|it| it.shape == Shape::Bars).count();
        let before = count(&self.plot.series[..=index]).checked_sub(1)?;
        let width = 0.8 / count(&self.plot.series) as f64;
        Some((before as f64 * width - 0.4, width))
    }

    /// Markers that follow bars lie on the middle of these.
    fn dots(&mut self, index: usize, points: &[(f64, f64)], style: &str, sign: &str) {
        let series = &self.plot.series[index];
        let (offset, width) = self.column(index).unwrap_or_default();
        for &point in points {
            let (x, y) = (self.x(point.0 + offset + width / 2.0), self.y(point.1));
            let note = self.note(series, point, sign);
            let _ = writeln!(
                self.svg,
                "<circle cx=\"{x:.1}\" cy=\"{y:.1}\" {style}>{note}</circle>"
            );
        }
    }

    /// The figures of a point, which the browser shows under the pointer.
    fn note(&self, series: &Series, (x, y): (f64, f64), sign: &str) -> String {
        let (label, x, y) = (&series.label, self.across.label(x), self.up.label(y));
        format!(
            "<title>{}</title>",
            escape(&format!("{label}: {x}, {sign}{y}"))
        )
    }

    fn polyline(&mut self, points: &[(f64, f64)], style: &str) {
        if points.len() > 1 {
            let place = |(x, y): &(f64, f64)| format!("{:.1},{:.1}", self.x(*x), self.y(*y));
            let points = Vec::from_iter(points.iter().map(place)).join(" ");
            let _ = writeln!(
                self.svg,
                "<polyline points=\"{points}\" fill=\"none\" {style}/>"
            );
        }
    }

    fn line(&mut self, (x1, y1): (f64, f64), (x2, y2): (f64, f64), style: &str) {
        let _ = writeln!(
            self.svg,
            "<path d=\"M{x1:.1} {y1:.1}L{x2:.1} {y2:.1}\" {style}/>"
        );
    }

    fn rect(&mut self, (x, y): (f64, f64), (x2, y2): (f64, f64), colour: &str, note: &str) {
        let (width, height) = (x2 - x, y2 - y);
        let _ = writeln!(
            self.svg,
            "<rect x=\"{x:.1}\" y=\"{y:.1}\" width=\"{width:.1}\" height=\"{height:.1}\" \
             fill=\"{colour}\">{note}</rect>"
        );
    }

    /// Writes a label to the left of the frame, centred at the height `y`.
    fn margin_text(&mut self, y: f64, label: &str) {
        let place = (self.frame.left - 0.6 * self.em, y + 0.35 * self.em);
        let style = format!("{PALE} text-anchor=\"end\"");
        self.text(place, &style, &text::shortened(label, MARGIN_MAX));
    }

    fn text(&mut self, (x, y): (f64, f64), style: &str, text: &str) {
        let text = escape(text);
        let _ = writeln!(
            self.svg,
            "<text x=\"{x:.1}\" y=\"{y:.1}\" {style}>{text}</text>"
        );
    }

    fn x(&self, figure: f64) -> f64 {
        self.frame.left + self.across.place(figure) * (self.frame.right - self.frame.left)
    }

    fn y(&self, figure: f64) -> f64 {
        self.frame.bottom - self.up.place(figure) * (self.frame.bottom - self.frame.top)
    }
}

/// A sample as SVG and a label for everything that the plot shows.
fn legend(plot: &Plot) -> Vec<(String, &str)> {
    let line = |style: String| format!("<path d=\"M0 0h18\" {style}/>");
    let circle = |style: String| format!("<circle cx=\"9\" {style}/>");
    let area = |colour: &str| format!("<path d=\"M2 -5h14v10h-14z\" fill=\"{colour}\"/>");
    let sample = |shape, colour| match shape {
        Shape::Line | Shape::Measured => line(solid(colour)),
        Shape::Points | Shape::Cloud => circle(dot(colour)),
        Shape::Bars => area(colour),
        Shape::Rule => line(dashed(colour)),
    };
    let series = coloured(plot).map(|(it, colour)| (sample(it.shape, colour), &*it.label));
    let mut legend = Vec::from_iter(series);
    legend.extend(plot.shade.iter().map(|it| (area(SHADE), &*it.label)));
    if let Some(series) = plot.series.iter().find(|it| !it.bounds.is_empty()) {
        let sample = match series.shape {
            Shape::Line => line(dashed("#444")),
            _ => circle(hollow("#444")),
        };
        legend.push((sample, "no answer: a lower bound"));
    }
    legend
}

fn coloured(plot: &Plot) -> impl Iterator<Item = (&Series, &'static str)> {
    let mut colours = COLOURS.into_iter().cycle();
    plot.series.iter().scan(COLOURS[0], move |colour, series| {
        if !series.is_companion {
            *colour = colours.next()?;
        }
        Some((series, *colour))
    })
}

fn solid(colour: &str) -> String {
    format!("stroke=\"{colour}\" stroke-width=\"2\"")
}

fn dashed(colour: &str) -> String {
    solid(colour) + " stroke-dasharray=\"4 3\""
}

fn dot(colour: &str) -> String {
    format!("r=\"4.5\" fill=\"{colour}\" stroke=\"#fff\" stroke-width=\"1.5\"")
}

fn small_dot(colour: &str) -> String {
    format!("r=\"2.5\" fill=\"{colour}\"")
}

fn hollow(colour: &str) -> String {
    format!("r=\"3.5\" fill=\"#fff\" stroke=\"{colour}\" stroke-width=\"1.5\"")
}

/// Colours that colour-blind people can tell apart, too (Okabe and Ito, 2008), and grey.
const COLOURS: [&str; 8] = [
    "#0072b2", "#d55e00", "#009e73", "#cc79a7", "#56b4e9", "#000", "#e69f00", "#999",
];
const SHADE: &str = "#fbeedd";
const GRID: &str = "stroke=\"#000\" stroke-opacity=\".1\"";
const PALE: &str = "fill=\"#555\"";

/// Width, height and size of the font in pixels.
const LARGE: (f64, f64, f64) = (800.0, 500.0, 15.0);
const SMALL: (f64, f64, f64) = (400.0, 380.0, 12.0);
/// In pixels. A long legend makes the drawing higher instead of squeezing the series.
const FRAME_HEIGHT_MIN: f64 = 150.0;
const SAMPLE_WIDTH: f64 = 23.0;

/// The height of a line of text and the width of the left margin, in units of the font size.
const LINE: f64 = 1.4;
const MARGIN_MAX: f64 = 9.0;

const DOTS_MAX: usize = 90;
