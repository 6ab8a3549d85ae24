//! An SVG of the results of `growth`: a small chart of each quantity over the number of messages.
//!
//! Invariant: the charts show raw measurements: one point per sample, axes from zero, no smoothing.

use std::fmt::Write as _;

use serde_json::Value;

const WIDTH: f64 = 300.0;
const HEIGHT: f64 = 190.0;
/// Margins for the title, the axis labels and the next chart.
const TOP: f64 = 34.0;
const LEFT: f64 = 58.0;
const BELOW: f64 = 36.0;
const RIGHT: f64 = 24.0;
const COLUMNS: usize = 3;

/// A chart's title, the divisor of its values, and the JSON field and label of each curve.
type Chart = (&'static str, f64, &'static [(&'static str, &'static str)]);

const CHARTS: [Chart; 6] = [
    (
        "acknowledgements, thousands per second",
        1e3,
        &[("acks_per_second", ""), ("new_shard_acks_per_second", "a new shard, the same minute")],
    ),
    ("file bytes per message", 1.0, &[("bytes_each", "")]),
    ("latency of acknowledgements, ms", 1e6, &[("p999_ns", "p99.9"), ("p99_ns", "p99"), ("p50_ns", "p50")]),
    ("cold page of 50, ms", 1e6, &[("page_p99_ns", "p99"), ("page_p50_ns", "p50")]),
    ("restart, ms", 1.0, &[("restart_all_ms", "of all"), ("restart_backup_ms", "of a backup")]),
    ("peak memory of a replica, MiB", 1.0, &[("memory_most_mib", "")]),
];
const COLOURS: [&str; 3] = ["#0b6e99", "#c0562f", "#5a7d2a"];

pub fn svg(samples: &[Value]) -> String {
    let rows = CHARTS.len().div_ceil(COLUMNS);
    let (cell_width, cell_height) = (LEFT + WIDTH + RIGHT, TOP + HEIGHT + BELOW);
    let (width, height) = (cell_width * COLUMNS as f64, cell_height * rows as f64);
    let mut out = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {width} {height}\" \
         font-family=\"sans-serif\" font-size=\"12\">\n<rect width=\"100%\" height=\"100%\" fill=\"#ffffff\"/>\n"
    );
    for (at, chart) in CHARTS.iter().enumerate() {
        let (x, y) = ((at % COLUMNS) as f64 * cell_width + LEFT, (at / COLUMNS) as f64 * cell_height + TOP);
        let _ = writeln!(out, "<g transform=\"translate({x} {y})\">");
        draw(&mut out, chart, samples);
        out.push_str("</g>\n");
    }
    out.push_str("</svg>\n");
    out
}

fn draw(out: &mut String, (title, unit, curves): &Chart, samples: &[Value]) {
    let of = |sample: &Value, name: &str| sample[name].as_f64().map(|value| value / unit);
    let all = samples.iter().flat_map(|sample| curves.iter().filter_map(move |(name, _)| of(sample, name)));
    let top = rounded_up(all.fold(0.0, f64::max));
    let most = samples.iter().filter_map(|sample| sample["messages"].as_f64()).fold(1.0, f64::max);
    let place = |messages: f64, value: f64| (messages / most * WIDTH, HEIGHT - value / top * HEIGHT);
    let _ = writeln!(out, "<text x=\"0\" y=\"-12\" font-weight=\"bold\">{title}</text>");
    for quarter in 0..=4_u8 {
        let value = top * f64::from(quarter) / 4.0;
        let y = place(0.0, value).1;
        let _ = writeln!(out, "<path d=\"M0 {y:.1}H{WIDTH}\" stroke=\"#dddddd\"/>");
        let _ =
            writeln!(out, "<text x=\"-6\" y=\"{:.1}\" text-anchor=\"end\">{}</text>", y + 4.0, number(value));
    }
    // Skip labels that would overlap.
    let mut free_from = f64::MIN;
    for messages in samples.iter().filter_map(|sample| sample["messages"].as_f64()) {
        let x = place(messages, 0.0).0;
        if x >= free_from {
            let text = number(messages / 1e6);
            let _ = writeln!(
                out,
                "<text x=\"{x:.1}\" y=\"{}\" text-anchor=\"middle\">{text} M</text>",
                HEIGHT + 16.0
            );
            free_from = x + 34.0;
        }
    }
    for ((name, label), colour) in curves.iter().zip(COLOURS) {
        let points: Vec<(f64, f64)> = samples
            .iter()
            .filter_map(|sample| Some(place(sample["messages"].as_f64()?, of(sample, name)?)))
            .collect();
        let line: Vec<String> = points.iter().map(|(x, y)| format!("{x:.1},{y:.1}")).collect();
        let _ = writeln!(
            out,
            "<polyline points=\"{}\" fill=\"none\" stroke=\"{colour}\" stroke-width=\"2\"/>",
            line.join(" ")
        );
        for (x, y) in &points {
            let _ = writeln!(out, "<circle cx=\"{x:.1}\" cy=\"{y:.1}\" r=\"3\" fill=\"{colour}\"/>");
        }
        if let Some((x, y)) = points.last().filter(|_| !label.is_empty()) {
            let (x, y) = (x - 8.0, y - 7.0);
            let _ = writeln!(
                out,
                "<text x=\"{x:.1}\" y=\"{y:.1}\" text-anchor=\"end\" fill=\"{colour}\">{label}</text>"
            );
        }
    }
}

/// The next of 1, 2, 4, 6, 8, 10 times a power of ten.
fn rounded_up(value: f64) -> f64 {
    let power = 10_f64.powf(value.max(1e-9).log10().floor());
    let steps = [1.0, 2.0, 4.0, 6.0, 8.0, 10.0];
    steps.into_iter().map(|step| step * power).find(|step| *step >= value).unwrap_or(value)
}

fn number(value: f64) -> String {
    let text = format!("{value:.2}");
    text.trim_end_matches('0').trim_end_matches('.').to_string()
}

/// The short form's check: each curve has one point per sample, and every coordinate is a number.
pub fn assert_plotted(svg: &str, samples: usize) {
    let curves: usize = CHARTS.iter().map(|(_, _, curves)| curves.len()).sum();
    assert_eq!(svg.matches("<circle").count(), curves * samples, "{svg}");
    assert_eq!(svg.matches("<polyline").count(), curves);
    assert!(!svg.contains("NaN") && !svg.contains("inf"), "{svg}");
}
