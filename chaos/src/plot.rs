//! Draws latency over time: the fastest, median and slowest answer of each tenth of a second,
//! failed requests as dots at the top, and faults as shaded stripes with their kinds and nodes.
//! Expected refusals, such as a failed condition, count as answers.

use std::fmt::Write as _;

use ranch_api::admin::Node;

use crate::history::Operation;
use crate::verdict::FaultRecord;

const WIDTH: f64 = 1_200.0;
const HEIGHT: f64 = 440.0;
const LEFT: f64 = 60.0;
const RIGHT: f64 = 24.0;
const TOP: f64 = 30.0;
const BOTTOM: f64 = 60.0;
/// The scale is logarithmic, from 0.1 ms to 10 s.
const LEAST_US: f64 = 100.0;
const DECADES: i32 = 5;
const SLOT_US: u64 = 100_000;
/// Approximate width of a character in a label, in pixels.
const CHAR_WIDTH: f64 = 6.0;
/// Maximum rows of fault labels.
const LANES: usize = 6;

const MEDIAN: &str = "#1f5c99";
const RANGE: &str = "#9bb8d3";
const FAILURE: &str = "#c0392b";
const FAULT: &str = "#cfc8e0";
const RECOVERY: &str = "#fbe3bd";

/// The answers that came within one slot of time.
#[derive(Clone, Default)]
struct Slot {
    latencies_us: Vec<u64>,
    failed: u32,
}

/// Draws a run as an SVG picture. A node that is not in `nodes` is named after its id.
pub fn svg(title: &str, history: &[Operation], faults: &[FaultRecord], nodes: &[Node]) -> String {
    let slots = slots(history);
    let scale = Scale { slots: slots.len().max(1) as f64 };
    let mut out = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {HEIGHT}\" \
         font-family=\"sans-serif\" font-size=\"11\">\n\
         <rect width=\"{WIDTH}\" height=\"{HEIGHT}\" fill=\"white\"/>\n\
         <text x=\"{LEFT}\" y=\"16\" font-size=\"13\">{}</text>\n",
        escaped(title)
    );
    for fault in faults {
        stripe(&mut out, &scale, fault);
    }
    axes(&mut out, &scale);
    for (at, slot) in slots.iter().enumerate() {
        bar(&mut out, &scale, at as f64, slot);
    }
    labels(&mut out, &scale, faults, nodes);
    legend(&mut out, slots.iter().map(|slot| slot.failed).sum());
    out.push_str("</svg>\n");
    out
}

struct Scale {
    slots: f64,
}

impl Scale {
    fn x(&self, slot: f64) -> f64 {
        LEFT + slot / self.slots * (WIDTH - LEFT - RIGHT)
    }

    fn x_us(&self, us: u64) -> f64 {
        self.x(us as f64 / SLOT_US as f64)
    }

    fn y(latency_us: f64) -> f64 {
        let height = HEIGHT - TOP - BOTTOM;
        let decades = (latency_us.max(LEAST_US) / LEAST_US).log10();
        HEIGHT - BOTTOM - (decades / f64::from(DECADES)).min(1.0) * height
    }
}

fn slots(history: &[Operation]) -> Vec<Slot> {
    let mut slots = Vec::<Slot>::new();
    // Events of watchers have no latency.
    let waited = |one: &&Operation| !one.action.is_watching() || one.has_failed();
    for operation in history.iter().filter(waited) {
        let end = operation.returned_us.unwrap_or(operation.invoked_us);
        let at = (end / SLOT_US) as usize;
        if slots.len() <= at {
            slots.resize(at + 1, Slot::default());
        }
        if operation.has_failed() {
            slots[at].failed += 1;
        } else {
            slots[at].latencies_us.push(end - operation.invoked_us);
        }
    }
    for slot in &mut slots {
        slot.latencies_us.sort_unstable();
    }
    slots
}

// Writing to a String cannot fail, so the results of `write!` below are ignored.

fn stripe(out: &mut String, scale: &Scale, fault: &FaultRecord) {
    let FaultRecord { kind, target, nodes, began_us, healed_us, .. } = fault;
    let recovered_us = fault.recovered_us.unwrap_or(fault.calm_us);
    let height = HEIGHT - TOP - BOTTOM;
    for (from, to, colour) in
        [(*began_us, *healed_us, FAULT), (*healed_us, recovered_us.max(*healed_us), RECOVERY)]
    {
        let (x, width) = (scale.x_us(from), scale.x_us(to) - scale.x_us(from));
        let _ = writeln!(
            out,
            "<rect x=\"{x:.1}\" y=\"{TOP}\" width=\"{width:.1}\" height=\"{height}\" \
             fill=\"{colour}\" fill-opacity=\"0.6\">\
             <title>{kind:?} {target:?} {nodes:?}</title></rect>",
        );
    }
}

/// Names each fault and its nodes, in the first row that has room.
fn labels(out: &mut String, scale: &Scale, faults: &[FaultRecord], nodes: &[Node]) {
    let name = |id: &u32| {
        let node = nodes.iter().find(|node| node.id == *id);
        node.map_or_else(|| format!("node{id}"), |node| node.name.clone())
    };
    let mut lane_ends = [0.0; LANES];
    for (index, fault) in faults.iter().enumerate() {
        let names: Vec<_> = fault.nodes.iter().map(name).collect();
        let label = format!("{:?} {}", fault.kind, names.join(", "));
        let width = label.len() as f64 * CHAR_WIDTH;
        let x = scale.x_us(fault.began_us).min(WIDTH - width);
        let lane = lane_ends.iter().position(|end| *end <= x).unwrap_or(index % LANES);
        lane_ends[lane] = x + width;
        let (y, label) = (TOP + 20.0 + lane as f64 * 12.0, escaped(&label));
        let _ = writeln!(out, "<text x=\"{x:.1}\" y=\"{y}\" font-size=\"10\">{label}</text>");
    }
}

fn legend(out: &mut String, failed: u32) {
    let (mut x, y) = (LEFT, HEIGHT - 16.0);
    for (colour, width, height, radius, label) in [
        (MEDIAN, 4.0, 4.0, 2, "median latency per 0.1 s"),
        (RANGE, 2.0, 12.0, 0, "fastest to slowest"),
        (FAULT, 12.0, 12.0, 0, "fault"),
        (RECOVERY, 12.0, 12.0, 0, "recovery"),
        (FAILURE, 6.0, 6.0, 3, &format!("failed requests: {failed}")),
    ] {
        let (top, text_x, text_y) = (y - height / 2.0, x + width + 5.0, y + 4.0);
        let _ = writeln!(
            out,
            "<rect x=\"{x}\" y=\"{top}\" width=\"{width}\" height=\"{height}\" rx=\"{radius}\" \
             fill=\"{colour}\"/><text x=\"{text_x}\" y=\"{text_y}\">{label}</text>"
        );
        x = text_x + label.len() as f64 * CHAR_WIDTH + 20.0;
    }
}

fn axes(out: &mut String, scale: &Scale) {
    for decade in 0..=DECADES {
        let us = LEAST_US * 10f64.powi(decade);
        let y = Scale::y(us);
        let label = if us < 1e6 { format!("{} ms", us / 1e3) } else { format!("{} s", us / 1e6) };
        let _ = writeln!(
            out,
            "<line x1=\"{LEFT}\" y1=\"{y:.1}\" x2=\"{}\" y2=\"{y:.1}\" stroke=\"#ddd\"/>\
             <text x=\"4\" y=\"{:.1}\">{label}</text>",
            WIDTH - RIGHT,
            y + 4.0
        );
    }
    let seconds = scale.slots * SLOT_US as f64 / 1e6;
    for part in 0..=10 {
        let at = seconds * f64::from(part) / 10.0;
        let x = scale.x(at * 1e6 / SLOT_US as f64);
        let y = HEIGHT - BOTTOM + 18.0;
        let _ =
            writeln!(out, "<text x=\"{x:.1}\" y=\"{y}\" text-anchor=\"middle\">{at:.0} s</text>");
    }
}

fn bar(out: &mut String, scale: &Scale, at: f64, slot: &Slot) {
    let x = scale.x(at + 0.5);
    let latencies = &slot.latencies_us;
    if let (Some(first), Some(last)) = (latencies.first(), latencies.last()) {
        let middle = latencies[latencies.len() / 2];
        let [low, mid, high] = [*first, middle, *last].map(|us| Scale::y(us as f64));
        let _ = writeln!(
            out,
            "<line x1=\"{x:.1}\" y1=\"{low:.1}\" x2=\"{x:.1}\" y2=\"{high:.1}\" \
             stroke=\"{RANGE}\"/>\
             <circle cx=\"{x:.1}\" cy=\"{mid:.1}\" r=\"1\" fill=\"{MEDIAN}\"/>"
        );
    }
    if slot.failed > 0 {
        let _ = writeln!(
            out,
            "<circle cx=\"{x:.1}\" cy=\"{}\" r=\"3\" fill=\"{FAILURE}\"><title>{} failed</title>\
             </circle>",
            TOP + 4.0,
            slot.failed
        );
    }
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fault::{FaultKind, Target};
    use crate::history::{Action, Outcome};

    #[test]
    fn a_picture_shows_answers_failures_and_faults() {
        let operation = |at_us: u64, outcome| {
            let action = Action::Append(at_us.to_string());
            Operation::example(at_us, Some(at_us + 1_500), action, outcome)
        };
        let history = [
            operation(10, Outcome::Acked { revision: 1 }),
            operation(20, Outcome::Refused { status: 412 }),
            operation(250_000, Outcome::Refused { status: 503 }),
        ];
        let fault = FaultRecord {
            kind: FaultKind::Kill,
            target: Target::Leader,
            nodes: vec![2],
            began_us: 100_000,
            healed_us: 200_000,
            calm_us: 200_000,
            episode: 0,
            effects: None,
            reported_ready: false,
            recovered_us: Some(300_000),
        };
        let node = Node { id: 2, name: "barn".to_owned(), ..Node::default() };
        let picture = svg("a <b> & c", &history, &[fault], &[node]);
        assert!(picture.starts_with("<svg") && picture.ends_with("</svg>\n"));
        assert!(picture.contains("a &lt;b> &amp; c"));
        assert!(picture.contains("<title>1 failed</title>"));
        assert!(picture.contains("<title>Kill Leader [2]</title>"));
        assert!(picture.contains(">Kill barn</text>") && picture.contains(">failed requests: 1<"));
        assert_eq!(slots(&history).len(), 3);
        // 100 times the minimum is two of the scale's five decades above the bottom.
        let up = (HEIGHT - BOTTOM - Scale::y(LEAST_US * 100.0)) / (HEIGHT - TOP - BOTTOM);
        assert!((up - 0.4).abs() < 1e-9);
    }
}
