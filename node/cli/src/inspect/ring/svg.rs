//! The ring as an SVG picture: every member at its place on the circle, with its share of the keys.
//! If the hosts have many members, each host has a colour and a line below the circle instead.

use std::f64::consts::TAU;
use std::fmt::Write as _;

use engine::operators::member::RingMember;

use super::share::{of_hosts, place, shares};
use super::{is_crowded, is_inside, shown_name};

pub(super) fn render(members: &[RingMember]) -> String {
    if is_crowded(members) {
        return render_hosts(members);
    }
    let mut svg = head(HEIGHT);
    for (index, (member, share)) in members.iter().zip(shares(members)).enumerate() {
        let end = place(&member.id);
        let colour = COLOURS[index % COLOURS.len()];
        let _ = writeln!(svg, "{}", arc(end - share, share, colour));
        let ((x, y), (out_x, out_y)) = (at(end, RADIUS), at(end, RADIUS + 25.0));
        let anchor = if out_x < WIDTH / 2.0 { "end" } else { "start" };
        let name = shown_name(member);
        let percent = share * 100.0;
        let _ = writeln!(
            svg,
            "<circle cx=\"{x:.1}\" cy=\"{y:.1}\" r=\"9\" fill=\"{colour}\" stroke=\"#fff\" \
             stroke-width=\"2\"/>\n<text x=\"{out_x:.1}\" y=\"{out_y:.1}\" \
             text-anchor=\"{anchor}\">{name}\
             <tspan x=\"{out_x:.1}\" dy=\"18\" fill=\"#666\">\
             {percent:.0} % of the keys</tspan></text>"
        );
    }
    svg + "</svg>\n"
}

fn render_hosts(members: &[RingMember]) -> String {
    let hosts = of_hosts(members);
    let owners: Vec<_> = members.iter().filter(|member| is_inside(member)).collect();
    let arcs: Vec<_> = owners.iter().zip(shares(owners.iter().copied())).collect();
    let mut svg = head(HEIGHT + LINE_HEIGHT * hosts.len() as f64);
    for (index, (host, share)) in hosts.into_iter().enumerate() {
        // The golden angle keeps each further hue far from the last ones.
        let (hue, lightness) = ((210 + index * 137) % 360, [45, 62, 34][index % 3]);
        let colour = match COLOURS.get(index) {
            Some(colour) => (*colour).to_owned(),
            None => format!("hsl({hue},60%,{lightness}%)"),
        };
        for (member, part) in arcs.iter().filter(|(member, _)| member.node == host) {
            let _ = writeln!(svg, "{}", arc(place(&member.id) - part, *part, &colour));
        }
        let (x, y) = (
            WIDTH / 2.0 - RADIUS,
            HEIGHT + LINE_HEIGHT * (index as f64 - 0.5),
        );
        let _ = writeln!(
            svg,
            "<circle cx=\"{x}\" cy=\"{y}\" r=\"8\" fill=\"{colour}\"/>\n\
             <text x=\"{x}\" y=\"{y}\" dx=\"16\" dy=\"5\">{host} \
             <tspan fill=\"#666\">{:.1} % of the keys</tspan></text>",
            share * 100.0
        );
    }
    svg + "</svg>\n"
}

fn head(height: f64) -> String {
    format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {height}\" \
         font-family=\"sans-serif\" font-size=\"15\">\n\
         <rect width=\"{WIDTH}\" height=\"{height}\" fill=\"#fff\"/>\n"
    )
}

/// An arc of the circle. It is drawn in small steps, so that it can also be the whole circle.
fn arc(start: f64, share: f64, colour: &str) -> String {
    let steps = 1 + (share * f64::from(STEPS)) as u32;
    let point = |step: u32| {
        let (x, y) = at(start + share * f64::from(step) / f64::from(steps), RADIUS);
        format!("{x:.1},{y:.1}")
    };
    let points: Vec<String> = (0..=steps).map(point).collect();
    let points = points.join(" ");
    format!("<polyline points=\"{points}\" fill=\"none\" stroke=\"{colour}\" stroke-width=\"10\"/>")
}

/// The point at the fraction `turn` of the circle, clockwise from the top.
fn at(turn: f64, radius: f64) -> (f64, f64) {
    let (sine, cosine) = (turn * TAU).sin_cos();
    (WIDTH / 2.0 + radius * sine, HEIGHT / 2.0 - radius * cosine)
}

const WIDTH: f64 = 760.0;
const HEIGHT: f64 = 480.0;
const LINE_HEIGHT: f64 = 24.0;
const RADIUS: f64 = 180.0;
const STEPS: u32 = 180;
/// Colour-blind readers can tell these colours of Okabe and Ito apart. The web page begins with the same.
const COLOURS: [&str; 6] = [
    "#0072b2", "#e69f00", "#56b4e9", "#cc79a7", "#009e73", "#f0e442",
];

#[cfg(test)]
mod tests {
    use super::super::check::tests::member;
    use super::*;

    #[test]
    fn a_host_with_many_members_is_named_once() {
        let of_two = |at: u8| RingMember {
            node: format!("host:{}", at % 2),
            ..member(at * 4, 0, &[])
        };
        let ring: Vec<_> = (0..64).map(of_two).collect();
        let svg = render(&ring);
        assert_eq!(
            ["host:0", "host:1", "<polyline"].map(|it| svg.matches(it).count()),
            [1, 1, 64]
        );
        assert_eq!(
            super::super::render(&ring, &Default::default())
                .lines()
                .count(),
            7
        );
    }

    #[test]
    fn parts_of_all_members_make_the_whole_circle() {
        let ring = [member(64, 192, &[192]), member(192, 64, &[64])];
        let svg = render(&ring);
        assert_eq!(svg.matches("50 % of the keys").count(), 2, "{svg}");
        assert!(render(&ring[..1]).contains("100 % of the keys"));
    }
}
