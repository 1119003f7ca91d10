//! `gfs stats`

use std::io::ErrorKind;
use std::time::Duration;

use anyhow::Result;
use gfs_mount::MountStatistics;
use gfs_proto::text::{count_of, escape_controls, show_bytes, show_count};

use super::report::{show_age, show_us};
use crate::args::{self, TopSettings};
use crate::exit::{self, error_with_advice};
use crate::output::{print_unsorted, table};

/// A mount answers from its memory. One that takes this long is frozen.
const TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) async fn run(top: &TopSettings, args: &args::Stats) -> Result<()> {
    let (mount, shown) = (args.mount.clone(), args.mount.display());
    let reading = tokio::task::spawn_blocking(move || MountStatistics::read(&mount));
    let refuse = |code, what: &str, step| Err(error_with_advice(code, format!("{shown}: {what}"), step));
    let Ok(read) = tokio::time::timeout(TIMEOUT, reading).await else {
        let step = "give the mount point itself, not a path below it; if this is the mount point, check whether the `gfs mount` process is suspended";
        return refuse(exit::UNAVAILABLE, "the mount does not answer", step);
    };
    match read? {
        Ok(statistics) => print_unsorted(args.json || top.json, &statistics, || to_text(&statistics)),
        Err(error) if error.kind() == ErrorKind::Unsupported => refuse(
            exit::USAGE,
            "this is not a gfs mount, or the mount runs an older release",
            "`findmnt -t fuse.gfs` lists the gfs mounts; `gfs mount --replace DIR` upgrades a mount to this release",
        ),
        Err(error) if error.kind() == ErrorKind::WouldBlock => refuse(
            exit::UNAVAILABLE,
            "the mount has not reached its cluster yet",
            "`gfs cluster status` shows whether the masters run",
        ),
        Err(error) => Err(anyhow::Error::from(error).context(shown.to_string())),
    }
}

fn to_text(statistics: &MountStatistics) -> String {
    let mut lines =
        vec![escape_controls(&format!("{}, release {}", statistics.name, statistics.release)), String::new()];
    let mut rows =
        vec![["REQUEST", "COUNT", "ERRORS", "MEAN", "LONGEST", "CLUSTER CALLS", "BYTES"].map(str::to_owned)];
    rows.extend(statistics.requests.iter().map(|it| {
        let (mean, longest) = (show_us(it.total_us / it.count.max(1)), show_us(it.longest_us));
        let bytes = if it.bytes > 0 { show_bytes(it.bytes) } else { String::new() };
        let [count, errors, calls] = [it.count, it.errors, it.cluster_calls].map(show_count);
        [it.request.clone(), count, errors, mean, longest, calls, bytes]
    }));
    lines.extend(table(&rows, 1..7));
    let (errors, lost) =
        (count_of(statistics.recent_errors, "error"), count_of(statistics.lost_files, "file"));
    lines.push(format!("\n{errors} in the last 5 min; {lost} with lost writes since the start"));
    if let Some(first) = statistics.slow.first() {
        let mut rows =
            vec![["TRACE", "BEGAN", "TOOK", "REQUEST", "SLOWEST CALL", "ERROR"].map(str::to_owned)];
        rows.extend(statistics.slow.iter().cloned().map(|it| {
            [it.trail, show_age(it.began_us), show_us(it.took_us), it.request, it.slowest_call, it.error]
        }));
        lines.push("\nThe slowest and the failed requests of the last 15 min:".to_owned());
        lines.extend(table(&rows, 1..3));
        lines.push(format!(
            "\n`gfs slow {}` says where the time of the first went.",
            escape_controls(&first.trail)
        ));
    }
    lines.join("\n")
}
