//! The table of results: one row per workload and number of workers.

use anyhow::Result;
use serde::Serialize;

use crate::timing::{median, range_of_median};

/// All rows, in the order of their first measurement.
#[derive(Default)]
pub(crate) struct Table {
    rows: Vec<Row>,
    notes: Vec<String>,
}

/// One row of the table, with all rounds of one workload.
struct Row {
    workload: String,
    unit: &'static str,
    limit_name: &'static str,
    rounds: Vec<Round>,
}

/// The result of one round: the speed of the cluster, and the limit of the machine.
#[derive(Serialize)]
pub(crate) struct Round {
    #[serde(rename = "gfs")]
    pub(crate) ours: f64,
    pub(crate) limit: f64,
    /// Median and 99th percentile of the latency.
    pub(crate) times_ms: Option<(f64, f64)>,
    /// Processor time of all processes: seconds per GB, or microseconds per operation.
    pub(crate) cost: f64,
}

/// A row in its printed form.
#[derive(Serialize)]
struct Shown<'a> {
    workload: &'a str,
    unit: &'a str,
    gfs: f64,
    limit: f64,
    ratio: f64,
    ratio_range: Option<[f64; 2]>,
    limit_name: &'a str,
    p50_ms: Option<f64>,
    p99_ms: Option<f64>,
    cost: f64,
    rounds: usize,
    samples: &'a [Round],
}

impl Table {
    /// Adds a round; `unit` is GB/s or ops/s.
    pub(crate) fn add(&mut self, workload: String, unit: &'static str, limit: &'static str, round: Round) {
        self.row(workload, unit, limit).rounds.push(round);
    }

    /// Adds the rounds of `ours`. The limit of each is the speed of the same round in `theirs`.
    pub(crate) fn add_beside(&mut self, ours: Self, theirs: &Self, limit: &'static str) {
        for (Row { workload, unit, rounds, .. }, theirs) in ours.rows.into_iter().zip(&theirs.rows) {
            for (round, theirs) in rounds.into_iter().zip(&theirs.rounds) {
                self.add(workload.clone(), unit, limit, Round { limit: theirs.ours, ..round });
            }
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Adds a sentence below the table.
    pub(crate) fn note(&mut self, note: String) {
        self.notes.push(note);
    }

    fn row(&mut self, workload: String, unit: &'static str, limit_name: &'static str) -> &mut Row {
        let at = self.rows.iter().position(|row| row.workload == workload).unwrap_or_else(|| {
            self.rows.push(Row { workload, unit, limit_name, rounds: Vec::new() });
            self.rows.len() - 1
        });
        &mut self.rows[at]
    }

    fn shown(&self) -> Vec<Shown<'_>> {
        let of =
            |row: &Row, value: fn(&Round) -> f64| median(&row.rounds.iter().map(value).collect::<Vec<_>>());
        let time = |row: &Row, value: fn(&(f64, f64)) -> f64| {
            let times: Vec<f64> =
                row.rounds.iter().filter_map(|round| round.times_ms.as_ref().map(value)).collect();
            (!times.is_empty()).then(|| median(&times))
        };
        let ratios = |row: &Row| row.rounds.iter().map(|round| round.ours / round.limit).collect::<Vec<_>>();
        let rows = self.rows.iter().map(|row| Shown {
            workload: &row.workload,
            unit: row.unit,
            gfs: of(row, |round| round.ours),
            limit: of(row, |round| round.limit),
            ratio: median(&ratios(row)),
            ratio_range: range_of_median(&ratios(row)),
            limit_name: row.limit_name,
            p50_ms: time(row, |times| times.0),
            p99_ms: time(row, |times| times.1),
            cost: of(row, |round| round.cost),
            rounds: row.rounds.len(),
            samples: &row.rounds,
        });
        rows.collect()
    }

    pub(crate) fn json(&self, machine: &str) -> Result<String> {
        let value = serde_json::json!({ "machine": machine, "rows": self.shown(), "notes": self.notes });
        Ok(serde_json::to_string_pretty(&value)?)
    }

    /// Formats the table in Markdown.
    pub(crate) fn text(&self, machine: &str) -> String {
        let titles =
            ["workload", "gfs", "bare limit", "ratio", "p50 / p99 ms", "all processors", "the limit is"];
        let mut cells: Vec<[String; 7]> = vec![titles.map(Into::into)];
        for row in self.shown() {
            let times = row.p50_ms.zip(row.p99_ms).map(|(p50, p99)| format!("{p50:.2} / {p99:.1}"));
            let range = row.ratio_range.map(|[low, high]| format!(" ({low:.2} to {high:.2})"));
            let cost_unit = if row.unit == "GB/s" { "s/GB" } else { "us/op" };
            let cost = (row.cost > 0.0).then(|| format!("{} {cost_unit}", number(row.cost)));
            cells.push([
                row.workload.into(),
                format!("{} {}", number(row.gfs), row.unit),
                format!("{} {}", number(row.limit), row.unit),
                format!("{:.2}{}", row.ratio, range.unwrap_or_default()),
                times.unwrap_or_default(),
                cost.unwrap_or_default(),
                row.limit_name.into(),
            ]);
        }
        let width = |column: usize| cells.iter().map(|row| row[column].chars().count()).max().unwrap_or(0);
        let widths: Vec<usize> = (0..7).map(width).collect();
        let line = |row: &[String; 7]| {
            let padded: Vec<String> =
                row.iter().zip(&widths).map(|(cell, width)| format!("{cell:width$}")).collect();
            format!("| {} |\n", padded.join(" | "))
        };
        let rules: Vec<String> = widths.iter().map(|width| "-".repeat(width + 2)).collect();
        let rounds = self.rows.iter().map(|row| row.rounds.len()).max().unwrap_or(0);
        let mut text = format!("{machine}; medians of {rounds} rounds\n\n{}", line(&cells[0]));
        text.push_str(&format!("|{}|\n", rules.join("|")));
        cells[1..].iter().for_each(|row| text.push_str(&line(row)));
        self.notes.iter().for_each(|note| text.push_str(&format!("\n{note}\n")));
        text
    }
}

/// Formats a number with three digits.
fn number(value: f64) -> String {
    match value {
        _ if value < 10.0 => format!("{value:.2}"),
        _ if value < 100.0 => format!("{value:.1}"),
        _ => format!("{value:.0}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn row_shows_medians_and_ratio() {
        let mut table = Table::default();
        for (ours, limit) in [(1.0, 2.0), (3.0, 4.0), (2.0, 8.0)] {
            let round = Round { ours, limit, times_ms: None, cost: 1.0 };
            table.add("stream".into(), "GB/s", "nothing", round);
        }
        let text = table.text("a machine");
        assert!(text.contains("| stream   | 2.00 GB/s | 4.00 GB/s  | 0.50  |"), "{text}");
        assert!(table.json("a machine").unwrap().contains("\"rounds\": 3"));
        let json: serde_json::Value = serde_json::from_str(&table.json("a machine").unwrap()).unwrap();
        assert_eq!(json["rows"][0]["samples"][1]["gfs"], 3.0);
    }

    #[test]
    fn speed_of_the_other_program_is_the_limit() {
        let measured = |ours| {
            let mut table = Table::default();
            table.add(
                "stream".into(),
                "GB/s",
                "nothing",
                Round { ours, limit: 0.0, times_ms: None, cost: 1.0 },
            );
            table
        };
        let mut table = Table::default();
        for ours in [1.0, 2.0, 3.0, 3.0, 4.0, 5.0] {
            table.add_beside(measured(ours), &measured(2.0), "the other");
        }
        let text = table.text("a machine");
        assert!(text.contains("| 3.00 GB/s | 2.00 GB/s  | 1.50 (0.50 to 2.50) |"), "{text}");
    }
}
