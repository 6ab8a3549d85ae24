//! The comparison as a Markdown table and as JSON.

use serde_json::{Map, Value, json};

use super::rows::{Measured, System};

pub(super) fn table(rows: &[Measured]) -> String {
    let names = System::ALL.map(System::name).join(" | ");
    let mut table = format!("| | {names} | Target | Ratio to target |\n|---|--:|--:|--:|--:|---|---|\n");
    for measured in rows {
        let (row, figures) = (measured.row, measured.medians().map(figure).join(" | "));
        // Rounded down, so that a miss never reads 1.00.
        let (ratio, verdict) = ((measured.ratio() * 100.0).floor() / 100.0, verdict(measured.is_met()));
        table += &format!("| {} | {figures} | {} | {ratio:.2}: {verdict} |\n", row.title, row.target);
    }
    table
}

pub(super) fn verdict(is_met: bool) -> &'static str {
    if is_met { "met" } else { "missed" }
}

pub(super) fn json(rows: &[Measured]) -> Value {
    let row = |measured: &Measured| {
        let system = |system: System| {
            let (median, rounds) = (measured.medians()[system as usize], &measured.rounds[system as usize]);
            (system.name().to_owned(), json!({"median": median, "rounds": rounds}))
        };
        json!({"row": measured.row.key, "title": measured.row.title, "systems": Map::from_iter(System::ALL.map(system)),
            "target": measured.row.target.to_string(), "goal": measured.goal(), "ratio": measured.ratio(),
            "met": measured.is_met()})
    };
    rows.iter().map(row).collect()
}

/// At least three significant digits from 1 on, with thousands separated.
pub(super) fn figure(value: f64) -> String {
    if value < 100.0 {
        return format!("{value:.*}", if value < 10.0 { 2 } else { 1 });
    }
    let mut digits = format!("{value:.0}");
    for at in (1..digits.len()).rev().skip(2).step_by(3) {
        digits.insert(at, ',');
    }
    digits
}

#[cfg(test)]
mod tests {
    use super::super::rows::measured;
    use super::*;

    #[test]
    fn the_table_and_the_json_have_figures_ratios_and_verdicts() {
        let rows =
            [measured("1", [999.0, 474.0, 500.0, 1_212_000.4]), measured("cpu", [0.5, 4.5, 14.62, 1.2])];
        let expected = "\
| | TigerChat | NATS, durable | Redis, durable | Redis, no flush | Target | Ratio to target |
|---|--:|--:|--:|--:|---|---|
| acks/s, 1 in flight | 999 | 474 | 500 | 1,212,000 | 2 x the best durable | 0.99: missed |
| idle CPU, % of a core | 0.50 | 4.50 | 14.6 | 1.20 | under 1 | 2.00: met |
";
        assert_eq!(table(&rows), expected);
        let json = json(&rows);
        assert_eq!(json[0]["systems"]["NATS, durable"], json!({"median": 474.0, "rounds": [474.0]}));
        assert_eq!((&json[0]["met"], &json[1]["met"]), (&json!(false), &json!(true)));
    }
}
