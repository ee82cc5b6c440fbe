//! Which coordinator holds the watermark back, over the time of a run.
//!
//! The watermark of a node is the lowest of the positions up to which a majority holds each
//! coordinator's stream. So at any moment each node waits for one coordinator.

use std::fmt::Write;

use super::chart::{AXIS_LEFT, AXIS_WIDTH, Line, css_color};
use crate::recording::Recording;
use crate::world::Glance;

/// The height of a node's strip, in pixels.
const STRIP: usize = 18;

fn awake(glance: &Option<Glance>) -> Option<&Glance> {
    glance.as_ref().filter(|glance| !glance.is_paused)
}

/// For each coordinator, how many milliseconds its stream is behind: the median of what the nodes
/// of the newest epoch know. A stream that is promised ahead counts as one millisecond behind.
pub(super) fn lags(recording: &Recording) -> Vec<Line> {
    let lag_ms = |coordinator: usize, at_us: u64, glances: &[Option<Glance>]| {
        let nodes = || glances.iter().filter_map(awake);
        let newest = nodes().map(|glance| glance.epoch).max()?;
        let streams = nodes()
            .filter(|glance| glance.epoch == newest)
            .flat_map(|glance| &glance.streams);
        let mut reached: Vec<f64> = streams
            .filter(|(of, _)| *of == coordinator)
            .map(|(_, ms)| *ms)
            .collect();
        reached.sort_by(f64::total_cmp);
        Some((at_us as f64 / 1e3 - reached.get(reached.len() / 2)?).max(1.0))
    };
    let topology = &recording.tape.topology;
    let line = |node: usize| {
        let looks = recording.looks.iter();
        let points =
            looks.map(|(at_us, glances)| (*at_us as f64 / 1e6, lag_ms(node, *at_us, glances).unwrap_or(f64::NAN)));
        Line {
            name: topology.id_of(node).to_string(),
            color: node,
            is_faint: false,
            points: points.collect(),
        }
    };
    (0..topology.node_count()).map(line).collect()
}

/// Writes a strip for each node, in the colours of the coordinators for which it waited.
pub(super) fn write(page: &mut String, recording: &Recording, end_s: f64) {
    let topology = &recording.tape.topology;
    let waits_of = |node: usize| -> Vec<Option<usize>> {
        let looks = recording.looks.iter();
        looks.map(|(_, glances)| awake(&glances[node])?.waits_for()).collect()
    };
    let waits: Vec<_> = (0..topology.node_count()).map(waits_of).collect();
    let all = || waits.iter().flatten().flatten();
    page.push_str("<figure>\n<figcaption>Which coordinator holds the watermark back<br>");
    for node in 0..waits.len() {
        let share = all().filter(|holder| **holder == node).count() as f64 / all().count().max(1) as f64;
        let (color, name) = (css_color(node), topology.id_of(node));
        let _ = write!(
            page,
            " <span style=\"color:{color}\">{name}: {:.0} %</span>",
            share * 100.0
        );
    }
    let height = waits.len() * STRIP + 6;
    let _ = writeln!(
        page,
        "</figcaption>\n<svg viewBox=\"0 0 960 {height}\" font-size=\"11\" shape-rendering=\"crispEdges\">"
    );
    for (node, waits) in waits.iter().enumerate() {
        let (top, mut from) = (6 + node * STRIP, 0.0);
        let _ = write!(
            page,
            "<text x=\"20\" y=\"{}\">at {}</text>",
            top + 12,
            topology.id_of(node)
        );
        for same in waits.chunk_by(PartialEq::eq) {
            let share = same.len() as f64 / waits.len() as f64;
            if let Some(holder) = same[0] {
                let x = AXIS_LEFT + from * AXIS_WIDTH;
                let width = share * AXIS_WIDTH;
                let color = css_color(holder);
                let _ = write!(
                    page,
                    "<rect x=\"{x:.1}\" y=\"{top}\" width=\"{width:.1}\" height=\"15\" fill=\"{color}\"><title>{} from {:.2} s on</title></rect>",
                    topology.id_of(holder),
                    from * end_s
                );
            }
            from += share;
        }
    }
    page.push_str("</svg>\n</figure>\n");
}
