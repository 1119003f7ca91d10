//! `/metrics` of the mounter: those of `gfs mount --metrics` for all mounts of the node, with the label `volume`.

use std::fmt::Write;
use std::time::Duration;

use serde::Deserialize;
use tokio::net::TcpListener;

use super::service::{Mounter, Staged};
use super::unsaved;
use crate::node::directories::volumes_in;
use crate::node::probe::Probe;
use crate::node::volume_id::VolumeId;

/// A part of what `gfs stats --json` prints.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Statistics {
    release: String,
    requests: Vec<Requests>,
    lost_files: u64,
    replica_reads: u64,
    hedged_reads: u64,
    hedged_reads_won: u64,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Requests {
    request: String,
    count: u64,
    errors: u64,
    bytes: u64,
    cluster_calls: u64,
    total_us: u64,
}

#[derive(Debug)]
struct Measured {
    staged: Staged,
    /// `None` if the mount doesn't answer.
    statistics: Option<Statistics>,
}

#[derive(Debug)]
struct Unsaved {
    volume: VolumeId,
    files: usize,
}

pub(super) async fn serve(port: TcpListener, mounter: Mounter) {
    let probe = Probe::default();
    let page = axum::routing::get(move || measure(mounter.clone(), probe.clone()));
    if let Err(error) = axum::serve(port, axum::Router::new().route("/metrics", page)).await {
        tracing::error!(%error, "can't serve /metrics any more");
    }
}

async fn measure(mounter: Mounter, probe: Probe) -> String {
    let mounts = mounter.staged().into_iter().map(|staged| {
        let probe = probe.clone();
        async move {
            let json = probe.statistics(&staged.point).await.ok();
            Measured { staged, statistics: json.and_then(|json| serde_json::from_slice(&json).ok()) }
        }
    });
    let mounts = futures::future::join_all(mounts).await;
    let directory = mounter.directories.unsaved();
    let count =
        |volume: VolumeId| Unsaved { files: unsaved::count_files(&directory.join(volume.as_str())), volume };
    let unsaved: Vec<Unsaved> = volumes_in(&directory).unwrap_or_default().into_iter().map(count).collect();
    render(&mounts, &unsaved)
}

fn render(mounts: &[Measured], unsaved: &[Unsaved]) -> String {
    let mut text = String::new();
    // A sample is its labels and its value.
    let mut add = |name: &str, help: &str, samples: Vec<String>| {
        let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
        writeln!(text, "# HELP {name} {help}\n# TYPE {name} {kind}").ok();
        text.extend(samples.iter().map(|sample| format!("{name}{sample}\n")));
    };
    let by_volume = |value: fn(&Measured) -> Option<u64>| {
        mounts
            .iter()
            .filter_map(|mount| Some(format!("{{volume=\"{}\"}} {}", mount.staged.volume, value(mount)?)))
            .collect()
    };
    let answers =
        || mounts.iter().filter_map(|mount| Some((&mount.staged.volume, mount.statistics.as_ref()?)));
    let by_request = |value: fn(&Requests) -> String| {
        let all = answers().flat_map(|(volume, all)| all.requests.iter().map(move |kind| (volume, kind)));
        all.map(|(volume, kind)| {
            format!("{{volume=\"{volume}\",request={:?}}} {}", kind.request, value(kind))
        })
        .collect()
    };
    add(
        "gfs_mount_up",
        "Whether the mount answers.",
        by_volume(|mount| Some(mount.statistics.is_some().into())),
    );
    add(
        "gfs_mount_crashes_total",
        "Mount processes that have exited unexpectedly.",
        by_volume(|mount| Some(mount.staged.crashes)),
    );
    let lost = by_volume(|mount| Some(mount.statistics.as_ref()?.lost_files));
    add("gfs_mount_lost_files_total", "Files whose writes were lost.", lost);
    let requests = by_volume(|mount| Some(mount.statistics.as_ref()?.replica_reads));
    add("gfs_mount_replica_reads_total", "Reads sent to chunkservers, without hedges.", requests);
    let hedges = by_volume(|mount| Some(mount.statistics.as_ref()?.hedged_reads));
    add("gfs_mount_hedged_reads_total", "Extra reads sent because an answer was late.", hedges);
    let hedges_won = by_volume(|mount| Some(mount.statistics.as_ref()?.hedged_reads_won));
    add("gfs_mount_hedged_reads_won_total", "Hedged reads that were answered first.", hedges_won);
    add("gfs_mount_requests_total", "Requests of the kernel.", by_request(|kind| kind.count.to_string()));
    add(
        "gfs_mount_errors_total",
        "Requests that failed with EIO or ENOSPC.",
        by_request(|kind| kind.errors.to_string()),
    );
    add("gfs_mount_bytes_total", "Bytes read and written.", by_request(|kind| kind.bytes.to_string()));
    add(
        "gfs_mount_cluster_calls_total",
        "Calls to the cluster.",
        by_request(|kind| kind.cluster_calls.to_string()),
    );
    let seconds = by_request(|kind| Duration::from_micros(kind.total_us).as_secs_f64().to_string());
    add("gfs_mount_request_seconds_total", "Time of the requests.", seconds);
    let releases =
        answers().map(|(volume, all)| format!("{{volume=\"{volume}\",version={:?}}} 1", all.release));
    add("gfs_mount_info", "The release of the mount.", releases.collect());
    let files = unsaved.iter().map(|Unsaved { volume, files }| format!("{{volume=\"{volume}\"}} {files}"));
    add("gfs_mount_unsaved_files", "Files whose changes wait on the node.", files.collect());
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silent_mount_is_down_and_has_no_counters() {
        let mount = |name, json: Option<&str>| Measured {
            staged: Staged { volume: VolumeId::parse(name).unwrap(), point: "/".into(), crashes: 0 },
            statistics: json.map(|json| serde_json::from_str(json).unwrap()),
        };
        let text = render(
            &[mount("a", Some(r#"{"requests":[{"request":"write","bytes":7}]}"#)), mount("b", None)],
            &[],
        );
        assert!(text.contains("gfs_mount_up{volume=\"a\"} 1\ngfs_mount_up{volume=\"b\"} 0\n"), "{text}");
        assert!(text.contains("gfs_mount_bytes_total{volume=\"a\",request=\"write\"} 7\n#"), "{text}");
    }
}
