//! Draws a chart with lines as SVG, by `plotters`.

use std::ops::Range;

use plotters::coord::ranged1d::{AsRangedCoord, Ranged, ValueFormatter};
use plotters::prelude::*;

const SIZE: (u32, u32) = (960, 260);

/// Where the horizontal axis begins, and how long it is, in pixels. Strips that stand between the
/// charts use the same axis.
pub(super) const AXIS_LEFT: f64 = 66.0;
pub(super) const AXIS_WIDTH: f64 = 874.0;

/// Colours that colour-blind readers can tell apart.
const COLORS: [RGBColor; 10] = [
    RGBColor(0, 114, 178),
    RGBColor(213, 94, 0),
    RGBColor(0, 158, 115),
    RGBColor(204, 121, 167),
    RGBColor(230, 159, 0),
    RGBColor(86, 180, 233),
    RGBColor(90, 90, 90),
    RGBColor(140, 86, 75),
    RGBColor(51, 34, 136),
    RGBColor(153, 153, 51),
];

/// The scale of the left axis.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scale {
    Linear,
    /// Each step is ten times the one before.
    Logarithmic,
}

/// A line with its name and the number of its colour.
pub(super) struct Line {
    /// Empty if the line has no entry in the legend.
    pub(super) name: String,
    pub(super) color: usize,
    pub(super) is_faint: bool,
    /// The line is broken where a value is not a number.
    pub(super) points: Vec<(f64, f64)>,
}

/// A shaded part of the width.
pub(super) struct Span {
    pub(super) from: f64,
    pub(super) until: f64,
}

pub(super) struct Chart<'a> {
    /// As HTML.
    pub(super) title: &'a str,
    pub(super) x: &'a str,
    pub(super) y: &'a str,
    pub(super) scale: Scale,
    /// Where the right edge is; the left one is at 0.
    pub(super) until: f64,
    pub(super) lines: Vec<Line>,
    pub(super) spans: &'a [Span],
    /// Vertical lines.
    pub(super) marks: &'a [f64],
}

fn color(number: usize) -> RGBColor {
    COLORS[number % COLORS.len()]
}

/// The colour with this number, as CSS.
pub(super) fn css_color(number: usize) -> String {
    let RGBColor(red, green, blue) = color(number);
    format!("rgb({red},{green},{blue})")
}

/// A number as written at an axis.
fn number(value: f64) -> String {
    ((value * 100.0).round() / 100.0).to_string()
}

/// The labels of a logarithmic axis: 1, 2 and 5 times the powers of ten, or over a wide range the
/// powers alone. The labels that `plotters` would choose, such as 700, 800 and 900, overlap.
fn logarithmic_ticks(range: &Range<f64>) -> Vec<f64> {
    let is_wide = range.end / range.start > 1e3;
    let factors: &[f64] = if is_wide { &[1.0] } else { &[1.0, 2.0, 5.0] };
    let ticks = (-2..10).flat_map(|exponent| factors.iter().map(move |factor| factor * 10_f64.powi(exponent)));
    ticks.filter(|tick| range.contains(tick)).collect()
}

impl Chart<'_> {
    /// Returns the chart as HTML, with its title and the names of its lines above it.
    pub(super) fn draw(&self) -> String {
        let named = self.lines.iter().filter(|line| !line.name.is_empty());
        let names = named.map(|line| {
            let color = css_color(line.color);
            let name = super::escaped(&line.name);
            format!(" <span style=\"color:{color}\">{name}</span>")
        });
        let (title, names) = (self.title, names.collect::<String>());
        format!(
            "<figure>\n<figcaption>{title}<br>{names}</figcaption>\n{}</figure>\n",
            self.picture()
        )
    }

    fn picture(&self) -> String {
        let values = || self.lines.iter().flat_map(|line| &line.points).map(|(_, value)| *value);
        let highest = values().fold(0.0, f64::max).max(1.0);
        let drawn = match self.scale {
            Scale::Linear => self.draw_within(0.0..highest * 1.08),
            Scale::Logarithmic => {
                let lowest = values().fold(highest, f64::min).max(0.01);
                let range = lowest * 0.5..highest * 1.5;
                let ticks = logarithmic_ticks(&range);
                self.draw_within(range.log_scale().with_key_points(ticks))
            }
        };
        drawn.expect("a string takes everything that is drawn")
    }

    fn draw_within<Y>(&self, range: Y) -> Result<String, Box<dyn std::error::Error>>
    where
        Y: AsRangedCoord<Value = f64>,
        Y::CoordDescType: Ranged<ValueType = f64> + ValueFormatter<f64>,
    {
        let mut text = String::new();
        {
            let area = SVGBackend::with_string(&mut text, SIZE).into_drawing_area();
            let font = ("sans-serif", 13);
            let mut chart = ChartBuilder::on(&area)
                .margin(6)
                .margin_right(20)
                .x_label_area_size(38)
                .y_label_area_size(60)
                .build_cartesian_2d(0.0..self.until, range)?;
            let within = chart.as_coord_spec().y_spec().range();
            // Shades add up where spans overlap, and many of them must not hide the lines.
            let opacity = (0.25 / self.spans.len().max(1) as f64).min(0.05);
            for span in self.spans {
                let corners = [(span.from, within.start), (span.until, within.end)];
                chart.draw_series([Rectangle::new(corners, RED.mix(opacity).filled())])?;
            }
            for mark in self.marks {
                let line = PathElement::new([(*mark, within.start), (*mark, within.end)], BLACK.mix(0.35));
                chart.draw_series([line])?;
            }
            chart
                .configure_mesh()
                .disable_x_mesh()
                .light_line_style(TRANSPARENT)
                .bold_line_style(BLACK.mix(0.1))
                .axis_style(BLACK.mix(0.5))
                .label_style(font)
                .x_label_formatter(&|value| number(*value))
                .y_label_formatter(&|value| number(*value))
                .x_desc(self.x)
                .y_desc(self.y)
                .draw()?;
            for line in &self.lines {
                let color = color(line.color);
                let style = match line.is_faint {
                    true => color.mix(0.35).stroke_width(1),
                    false => color.stroke_width(2),
                };
                for piece in line.points.split(|(_, value)| value.is_nan()) {
                    match piece {
                        // A line through one point would be invisible.
                        [point] => chart.draw_series([Circle::new(*point, 2, style.filled())])?,
                        _ => chart.draw_series(LineSeries::new(piece.iter().copied(), style))?,
                    };
                }
            }
            area.present()?;
        }
        Ok(text)
    }
}
