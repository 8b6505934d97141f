//! The plot of detection time against false events, as SVG.
//!
//! The background is transparent, and all colours are mid-tones that contrast with white and black.

use super::case::{self, FIXED_MEMBERS, System};

const WIDTH: f64 = 720.0;
const HEIGHT: f64 = 460.0;
// The edges of the plotted area.
const LEFT: f64 = 70.0;
const RIGHT: f64 = 690.0;
const TOP: f64 = 50.0;
const BOTTOM: f64 = 370.0;
/// Space between the vertical axis and zero false events.
const INSET: f64 = 20.0;
const LINE_HEIGHT: f64 = 14.0;
/// An estimate of a character's width, for keeping labels apart.
const CHAR_WIDTH: f64 = 7.5;
const GREY: &str = "#747d87";
const TITLE: &str = "Crash detection time against false events";

/// The mean figures of one setting.
#[derive(Debug)]
pub(super) struct Point {
    pub(super) system: System,
    pub(super) label: String,
    /// Seconds until all members know of a crash.
    pub(super) detection: f64,
    pub(super) n_false: f64,
}

/// Returns the SVG document.
pub(super) fn render(points: &[Point]) -> String {
    let axes = Axes::fit(points);
    let mut svg = vec![
        format!(
            "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{WIDTH}\" height=\"{HEIGHT}\" \
             viewBox=\"0 0 {WIDTH} {HEIGHT}\" role=\"img\" font-family=\"sans-serif\" \
             font-size=\"13\" fill=\"{GREY}\">"
        ),
        format!("<title>{TITLE}</title>"),
    ];
    svg.extend(captions());
    svg.extend(axes.grid());
    svg.extend([System::Id, System::Serf].map(|system| curve(&axes, points, system)));
    let positions = points.iter().map(|point| (axes.x(point.n_false), axes.y(point.detection)));
    let mut taken = positions.map(|(x, y)| [x - 6.0, x + 6.0, y + 5.0]).collect();
    svg.extend(points.iter().flat_map(|point| marker(&axes, point, &mut taken)));
    svg.join("\n") + "\n</svg>\n"
}

/// Logarithmic scales. The horizontal one is shifted by one, so that it includes zero.
#[derive(Debug)]
struct Axes {
    /// False events at the grid lines, ascending.
    events: Vec<f64>,
    /// Seconds at the grid lines, ascending.
    secs: Vec<f64>,
}

impl Axes {
    fn fit(points: &[Point]) -> Self {
        let times = || points.iter().map(|point| point.detection);
        let (fastest, slowest) = (times().fold(1.0, f64::min), times().fold(10.0, f64::max));
        let most = points.iter().map(|point| point.n_false).fold(10.0, f64::max);
        let events = [0.0].into_iter().chain(ticks(&[1.0, 3.0], 1.0, most)).collect();
        Self { events, secs: ticks(&[1.0, 2.0, 5.0], fastest, slowest) }
    }

    fn x(&self, n_false: f64) -> f64 {
        let share = n_false.ln_1p() / self.events[self.events.len() - 1].ln_1p();
        LEFT + INSET + share * (RIGHT - LEFT - INSET)
    }

    fn y(&self, secs: f64) -> f64 {
        let (least, most) = (self.secs[0], self.secs[self.secs.len() - 1]);
        BOTTOM - (secs.max(least) / least).log(most / least) * (BOTTOM - TOP)
    }

    fn grid(&self) -> Vec<String> {
        let line = |path| format!(r#"<path d="{path}" stroke="{GREY}" stroke-opacity="0.3"/>"#);
        let mut svg = Vec::new();
        for &events in &self.events {
            let x = self.x(events);
            svg.push(line(format!("M{x:.1} {TOP}V{BOTTOM}")));
            svg.push(text(x, BOTTOM + 18.0, r#"text-anchor="middle""#, &events.to_string()));
        }
        for &secs in &self.secs {
            let y = self.y(secs);
            svg.push(line(format!("M{LEFT} {y:.1}H{RIGHT}")));
            svg.push(text(LEFT - 8.0, y + 4.0, r#"text-anchor="end""#, &format!("{secs} s")));
        }
        svg
    }
}

/// Returns the fewest consecutive multiples of powers of ten that span `least` to `most`.
fn ticks(steps: &[f64], least: f64, most: f64) -> Vec<f64> {
    let decade = |power| steps.iter().map(move |step| step * 10_f64.powi(power) / 10.0);
    let all: Vec<_> = (0..8).flat_map(decade).collect();
    let first = all.iter().rposition(|tick| *tick <= least).unwrap_or(0);
    let last = all.iter().position(|tick| *tick >= most).unwrap_or(all.len() - 1);
    all[first..=last].to_vec()
}

fn captions() -> [String; 4] {
    let (centre, middle) = ((LEFT + RIGHT) / 2.0, (TOP + BOTTOM) / 2.0);
    let centred = r#"text-anchor="middle""#;
    let rotated = format!(r#"{centred} transform="rotate(-90 18 {middle})""#);
    let title = format!("{TITLE}, {FIXED_MEMBERS} members");
    [
        text(centre, 26.0, &format!(r#"{centred} font-size="15" font-weight="bold""#), &title),
        text(18.0, middle, &rotated, "time until all members know of a crash"),
        text(centre, BOTTOM + 44.0, centred, "false events (lower left is better) during"),
        text(centre, BOTTOM + 64.0, centred, &case::describe_mix()),
    ]
}

fn curve(axes: &Axes, points: &[Point], system: System) -> String {
    let position = |it: &Point| format!("{:.1},{:.1}", axes.x(it.n_false), axes.y(it.detection));
    let positions: Vec<_> = points.iter().filter(|it| it.system == system).map(position).collect();
    format!(
        r#"<polyline points="{}" fill="none" stroke="{}" stroke-width="1.5" opacity="0.5"/>"#,
        positions.join(" "),
        colour(system)
    )
}

/// The left edge, right edge and baseline of a label or marker.
type TextBox = [f64; 3];

/// Returns a point's marker, and its label outside the boxes in `taken`.
fn marker(axes: &Axes, point: &Point, taken: &mut Vec<TextBox>) -> [String; 2] {
    let (x, y) = (axes.x(point.n_false), axes.y(point.detection));
    let fill = format!(r#"fill="{}""#, colour(point.system));
    let shape = match point.system {
        System::Id => format!(r#"<circle cx="{x:.1}" cy="{y:.1}" r="5.5" {fill}/>"#),
        System::Serf => format!(r#"<path d="M{x:.1} {y:.1}m-5-5h10v10h-10z" {fill}/>"#),
    };
    let [left, _, baseline] = place(x, y, point.label.len() as f64 * CHAR_WIDTH, taken);
    [shape, text(left, baseline, &format!(r#"{fill} font-weight="bold""#), &point.label)]
}

/// Takes the nearest free box beside a point, or the first choice if none is free.
fn place(x: f64, y: f64, width: f64, taken: &mut Vec<TextBox>) -> TextBox {
    let sides = |dy: f64| [x + 10.0, x - 10.0 - width].map(|left| [left, left + width, y + dy]);
    let choices = [-7.0, 5.0, 17.0, -19.0, 29.0, -31.0].map(sides);
    let is_free = |&[left, right, baseline]: &TextBox| {
        let overlaps = |other: &TextBox| {
            left < other[1] && other[0] < right && (baseline - other[2]).abs() < LINE_HEIGHT
        };
        LEFT < left && right < WIDTH && !taken.iter().any(overlaps)
    };
    let chosen = choices.into_iter().flatten().find(is_free).unwrap_or(choices[0][0]);
    taken.push(chosen);
    chosen
}

fn text(x: f64, y: f64, attributes: &str, content: &str) -> String {
    format!(r#"<text x="{x:.1}" y="{y:.1}" {attributes}>{content}</text>"#)
}

fn colour(system: System) -> &'static str {
    match system {
        System::Id => "#2f7de1",
        System::Serf => "#c8650e",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn point(detection: f64, n_false: f64) -> Point {
        Point { system: System::Id, label: "id 1s".to_owned(), detection, n_false }
    }

    #[test]
    fn axes_include_zero_and_every_point() {
        let points = [point(0.8, 1200.0), point(45.0, 0.0)];
        let axes = Axes::fit(&points);
        assert_eq!(axes.secs, [0.5, 1.0, 2.0, 5.0, 10.0, 20.0, 50.0]);
        for point in points {
            assert!((LEFT..=RIGHT).contains(&axes.x(point.n_false)), "{point:?}");
            assert!((TOP..=BOTTOM).contains(&axes.y(point.detection)), "{point:?}");
        }
    }

    #[test]
    fn label_moves_to_a_free_side() {
        let mut taken = Vec::new();
        assert_eq!(place(300.0, 100.0, 50.0, &mut taken), [310.0, 360.0, 93.0]);
        assert_eq!(place(300.0, 100.0, 50.0, &mut taken), [240.0, 290.0, 93.0]);
        assert_eq!(place(300.0, 100.0, 50.0, &mut taken), [310.0, 360.0, 117.0]);
        assert!(place(RIGHT, 100.0, 50.0, &mut taken)[1] < RIGHT);
    }
}
