//! `gfs cluster compare`

use anyhow::Result;
use gfs_client::fs::{CheckStatus, StateComparison};
use gfs_proto::id::MasterId;
use gfs_proto::text::{count_of, escape_controls};

use crate::args::ClusterCompare;
use crate::connection::session::Session;
use crate::exit::{self, error_with_advice};
use crate::output::ProgressLine;
use crate::output::json::json_structs;
use crate::values::date::show_date_from_ms;

const RESUME: &str = "`gfs cluster set --deletions true`";

json_structs! {
    struct ComparisonJson<'a> from (comparison: &'a StateComparison, status: &'a CheckStatus) {
        rows: u64 = comparison.rows,
        compared_masters: &'a [u64] = &comparison.compared_masters,
        silent_masters: &'a [u64] = &comparison.silent_masters,
        faults: &'a [String] = &comparison.faults,
        odd_masters: &'a [u64] = &status.odd_masters,
        deletions_stopped_ms: Option<u64> = status.deletions_stopped_ms,
        alarm_faults: &'a [String] = &status.faults,
    }
}

pub(crate) async fn run(session: &Session, _: &ClusterCompare) -> Result<()> {
    let admin = session.fs.admin();
    let progress = ProgressLine::show(session.json, "{pos} rows compared");
    let comparison = admin.compare_states_with_progress(&progress.callback()).await?;
    drop(progress);
    let status = admin.check_status().await?;
    session.print(&ComparisonJson::new(&comparison, &status), || as_text(&comparison, &status))?;
    if let Some(odd) = status.odd_masters.first() {
        let name = MasterId::from_raw(*odd).name();
        let step = format!(
            "replace this master: run `gfs master remove {name}`, start the master again with an empty data directory and --join, and then compare again"
        );
        return Err(error_with_advice(
            exit::CORRUPTION,
            format!("{name} differs from the other masters"),
            step,
        ));
    }
    if !comparison.silent_masters.is_empty() {
        let what =
            format!("{} did not answer, so not all masters were compared", names(&comparison.silent_masters));
        let step = "`gfs master list` shows which master is down or behind: start it or wait for it, and compare again";
        return Err(error_with_advice(exit::UNAVAILABLE, what, step));
    }
    if !comparison.faults.is_empty() {
        let step =
            "see \"No master is named\" in docs/run/self-checks.md; a backup from before the fault is intact";
        return Err(error_with_advice(
            exit::CORRUPTION,
            "the masters' metadata has faults, but no master can be blamed: the comparison can't tell which master has caused them",
            step,
        ));
    }
    Ok(())
}

fn names(masters: &[u64]) -> String {
    masters.iter().map(|id| MasterId::from_raw(*id).name().to_string()).collect::<Vec<_>>().join(", ")
}

fn as_text(comparison: &StateComparison, status: &CheckStatus) -> String {
    let indented = |fault: &String| format!("  {}", escape_controls(fault));
    let outcome = match comparison.faults.len() {
        0 => "no fault".to_owned(),
        count => count_of(count as u64, "fault"),
    };
    let masters = names(&comparison.compared_masters);
    let mut lines = vec![format!("compared {} on {masters}: {outcome}", count_of(comparison.rows, "row"))];
    lines.extend(comparison.faults.iter().map(indented));
    if let Some(since) = status.deletions_stopped_ms {
        let why = if status.faults.is_empty() { " by an operator" } else { "" };
        lines.push(format!("deletions are stopped{why} since {} UTC", show_date_from_ms(since)));
        lines.extend(status.faults.iter().filter(|fault| !comparison.faults.contains(fault)).map(indented));
        if comparison.faults.is_empty()
            && comparison.silent_masters.is_empty()
            && status.odd_masters.is_empty()
        {
            lines.push(format!("{RESUME} resumes them"));
        }
    }
    lines.join("\n")
}
