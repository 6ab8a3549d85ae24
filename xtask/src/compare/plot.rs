//! The comparison as an SVG image: a panel of bars for each row, each on a scale of its own that starts at zero.
//!
//! The image has its own background, so it is legible even where a page's theme differs from the browser's.

use super::report::figure;
use super::rows::{Measured, System};

const COLUMNS: usize = 2;
const PANEL_WIDTH: usize = 420;
const PANEL_HEIGHT: usize = 142;
const MARGIN: usize = 16;
const NAME_WIDTH: f64 = 104.0;
const BAR_MAX: f64 = 220.0;
const BAR_STEP: usize = 20;

const STYLE: &str = "\
text{font:12px system-ui,-apple-system,'Segoe UI',Helvetica,Arial,sans-serif;fill:#1f2328}\
.title{font-size:13px;font-weight:600}.note{font-size:11px;fill:#59636e}\
.page{fill:#fff}.ours{fill:#e8710a}.durable{fill:#6e7f92}.volatile{fill:#c5ced8}\
@media(prefers-color-scheme:dark){text{fill:#f0f6fc}.note{fill:#9198a1}\
.page{fill:#0d1117}.ours{fill:#f0883e}.durable{fill:#8b9bb0}.volatile{fill:#3d4754}}";

pub(super) fn svg(rows: &[Measured], caption: &str) -> String {
    let width = COLUMNS * PANEL_WIDTH + MARGIN;
    let height = rows.len().div_ceil(COLUMNS) * PANEL_HEIGHT + 2 * MARGIN + 8;
    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {width} {height}\" width=\"{width}\" role=\"img\">\n\
         <title>TigerChat compared with NATS and Redis</title>\n<style>{STYLE}</style>\n\
         <rect class=\"page\" width=\"{width}\" height=\"{height}\" rx=\"6\"/>\n"
    );
    for (at, measured) in rows.iter().enumerate() {
        let (x, y) = (MARGIN + at % COLUMNS * PANEL_WIDTH, MARGIN + at / COLUMNS * PANEL_HEIGHT);
        svg += &format!("<g transform=\"translate({x} {y})\">\n{}</g>\n", panel(measured));
    }
    svg + &format!("<text class=\"note\" x=\"{MARGIN}\" y=\"{}\">{caption}</text>\n</svg>\n", height - MARGIN)
}

fn panel(measured: &Measured) -> String {
    let (row, medians) = (measured.row, measured.medians());
    let largest = medians.into_iter().fold(0.0, f64::max);
    let length = |value: f64| (BAR_MAX * value / largest).max(1.0);
    let direction = if row.is_higher_better() { "Higher" } else { "Lower" };
    let title = row.title;
    let mut bars = format!(
        "<text class=\"title\" y=\"12\">{title}</text>\n\
         <text class=\"note\" y=\"28\">{direction} is better</text>\n"
    );
    for (system, value) in System::ALL.into_iter().zip(medians) {
        let class = match system {
            System::TigerChat => "ours",
            System::Nats | System::RedisDurable => "durable",
            System::RedisNoFlush => "volatile",
        };
        let (top, length, name) = (40 + system as usize * BAR_STEP, length(value), system.name());
        let (baseline, end, value) = (top + 11, NAME_WIDTH + length + 5.0, figure(value));
        bars += &format!(
            "<text y=\"{baseline}\">{name}</text>\
             <rect class=\"{class}\" x=\"{NAME_WIDTH}\" y=\"{top}\" width=\"{length:.1}\" height=\"14\" rx=\"2\"/>\n"
        );
        bars += &format!("<text x=\"{end:.1}\" y=\"{baseline}\">{value}</text>\n");
    }
    bars
}

#[cfg(test)]
mod tests {
    use super::super::rows::measured;
    use super::*;

    #[test]
    fn bars_are_proportional() {
        let svg = svg(&[measured("1", [500.0, 250.0, 500.0, 100.0])], "caption");
        assert!(svg.contains(r#"<rect class="ours" x="104" y="40" width="220.0""#), "{svg}");
        assert!(svg.contains(r#"<rect class="durable" x="104" y="60" width="110.0""#), "{svg}");
    }
}
