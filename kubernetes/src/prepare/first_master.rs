//! Master 0 with an empty disk: looks at the other disks, and makes or restores the cluster if that is right.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use kube::{Client, Resource, ResourceExt};
use tokio::time::sleep;

use super::first_start::{Evidence, Report, Step, Witness, next_step};
use crate::disk::{Content, Disk};
use crate::error::{Error, Result};
use crate::events::Events;
use crate::gfs::Gfs;
use crate::release::{self, Release, Role};
use crate::{pods, secrets, sizing};

const POLL: Duration = Duration::from_secs(1);
/// A backup of many millions of files takes minutes.
const RESTORE_TIME_MAX: Duration = Duration::from_secs(3000);

#[derive(clap::Args)]
pub(crate) struct NewCluster {
    /// Address at which other servers reach this master
    #[arg(long, value_name = "ADDR")]
    advertise: String,
    /// If all masters' disks are empty, restore this backup, or the newest in this directory
    #[arg(long, value_name = "PATH")]
    restore: Option<PathBuf>,
    /// File with the private key of the backup
    #[arg(long, value_name = "FILE", requires = "restore")]
    restore_key: Option<String>,
    /// Flags for `gfs master create`
    #[arg(last = true)]
    create_flags: Vec<String>,
}

/// Returns when the master may start: on the directory of a new cluster, or to join the others.
pub(super) async fn start(release: &Release, pod: &str, disk: &Disk, new: &NewCluster) -> Result<()> {
    let client = release::connect().await?;
    let events = Events::new(client.clone(), pod);
    let masters =
        release.api::<StatefulSet>(&client).get(&release.stateful_set(Role::Master)).await?.object_ref(&());
    loop {
        match observe(&client, release, new).await.map(|evidence| next_step(&evidence)) {
            Ok(Step::Join) => {
                let text = format!("{pod} has an empty disk, and joins the cluster of the other masters");
                events.normal(&masters, "Joining", text).await;
                return Ok(());
            }
            Ok(step @ (Step::Create | Step::Restore)) => {
                let made = make_first_master(&Gfs::new("gfs".into()), disk, new).await;
                let reason = if step == Step::Create { "Created" } else { "Restored" };
                match &made {
                    Ok(text) => events.normal(&masters, reason, text).await,
                    Err(error) => events.warning(&masters, &format!("Not{reason}"), error.to_string()).await,
                }
                return made.map(drop);
            }
            Ok(Step::Await(other)) => {
                let text = format!(
                    "{pod} has an empty disk, and makes no cluster before {other} has started and shown its disk: \
                     `kubectl describe pod {other}` says what holds it up"
                );
                events.normal(&masters, "WaitingForDisks", text).await;
            }
            Ok(Step::Refuse(remains)) => {
                let text = format!(
                    "the disks of all masters are empty, but {remains}: bring back their disks, or restore a backup. \
                     To give up its files, uninstall the release, and delete its claims and the Secret {}",
                    release.object(secrets::CLUSTER)
                );
                events.warning(&masters, "MastersLost", text).await;
            }
            // Helm may not have made all objects yet.
            Err(error) => tracing::warn!(%error, "can't look at the other disks"),
        }
        sleep(POLL).await;
    }
}

async fn observe(client: &Client, release: &Release, new: &NewCluster) -> Result<Evidence> {
    sizing::size_new_stateful_sets(client, release).await?;
    let secret = release.object(secrets::CLUSTER);
    Ok(Evidence {
        masters: witnesses(client, release, Role::Master).await?.into_iter().skip(1).collect(),
        chunkservers: witnesses(client, release, Role::Chunkserver).await?,
        cluster_secret: secrets::read(client, release, &secret).await?.map(|_| secret),
        wants_restore: new.restore.is_some(),
    })
}

async fn witnesses(client: &Client, release: &Release, role: Role) -> Result<Vec<Witness>> {
    let set = release.api::<StatefulSet>(client).get(&release.stateful_set(role)).await?;
    let replicas = set.spec.and_then(|spec| u32::try_from(spec.replicas?).ok()).unwrap_or(0);
    let found = pods::list(client, release, role.name()).await?;
    let witness = |ordinal| {
        let pod = release.pod(role, ordinal);
        // A pod that is being deleted may speak of a disk that is gone.
        let live =
            found.iter().find(|one| one.name_any() == pod && one.metadata.deletion_timestamp.is_none());
        Witness { pod, report: live.map_or(Report::Awaited, report_of) }
    };
    Ok((0..replicas).map(witness).collect())
}

fn report_of(pod: &Pod) -> Report {
    match Content::reported_by(pod) {
        _ if pods::is_ready(pod) => Report::Has(Content::Used),
        Some(content) => Report::Has(content),
        None if pods::condition(pod, "PodScheduled").is_some_and(|it| it.status == "False") => {
            Report::Unschedulable
        }
        None => Report::Awaited,
    }
}

/// Works beside the master's directory and renames the result, so that a kill leaves no half of a master. Returns a
/// text for the Event.
async fn make_first_master(gfs: &Gfs, disk: &Disk, new: &NewCluster) -> Result<String> {
    let directory = disk.directory();
    let unfinished = directory.with_extension("unfinished");
    remove_directory(&unfinished)?;
    let data = unfinished.to_string_lossy();
    let text = if let Some(path) = &new.restore {
        let backup = newest_backup(path)?;
        let backup = backup.to_string_lossy();
        let mut words = vec!["restore", &backup, "--closed", "--data", &data, "--listen", &new.advertise];
        words.extend(new.restore_key.iter().flat_map(|key| ["--key", key]));
        gfs.with_time_limit(RESTORE_TIME_MAX).run(&words).await?;
        format!("restored the cluster from {backup}")
    } else {
        let listen = format!("0.0.0.0:{}", Role::Master.port());
        let mut words = vec!["master", "create", "--closed", "--data", &data, "--listen", &listen];
        words.extend(["--advertise", &new.advertise]);
        words.extend(new.create_flags.iter().map(String::as_str));
        gfs.run(&words).await?;
        "made a new cluster, because all disks are empty".to_owned()
    };
    // A master that has tried to join has left a directory without data.
    if disk.content()? == Content::Empty {
        remove_directory(&directory)?;
    }
    std::fs::rename(&unfinished, &directory)
        .and_then(|()| std::fs::File::open(directory.join(".."))?.sync_all())
        .map_err(Error::io(format!("make {}", directory.display())))?;
    Ok(text)
}

fn remove_directory(directory: &Path) -> Result<()> {
    match std::fs::remove_dir_all(directory) {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            Err(Error::io(format!("remove {}", directory.display()))(error))
        }
        Ok(()) | Err(_) => Ok(()),
    }
}

/// The names of `gfs-keep-backups` sort by date.
fn newest_backup(path: &Path) -> Result<PathBuf> {
    if !path.is_dir() {
        return Ok(path.to_owned());
    }
    let files = std::fs::read_dir(path)
        .and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>, _>>())
        .map_err(Error::io(format!("list {}", path.display())))?;
    files.into_iter().filter(|file| file.extension().is_some_and(|end| end == "backup")).max().ok_or_else(
        || {
            Error::unusable(
                format!("{} has no file *.backup", path.display()),
                "name the claim that has the backups",
            )
        },
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gfs::testing::scripted;

    fn new_cluster() -> NewCluster {
        NewCluster {
            advertise: "m:7000".to_owned(),
            restore: None,
            restore_key: None,
            create_flags: Vec::new(),
        }
    }

    #[tokio::test]
    async fn creation_that_breaks_off_leaves_the_disk_empty() {
        let top = tempfile::tempdir().unwrap();
        let disk = Disk::new(top.path().to_owned(), Role::Master);
        let broken = scripted(top.path(), r#"mkdir -p "$5/log"; exit 1"#);
        assert!(make_first_master(&broken, &disk, &new_cluster()).await.is_err());
        assert_eq!(disk.content().unwrap(), Content::Empty);
        let working = scripted(top.path(), r#"mkdir "$5" && mkdir "$5/log""#);
        make_first_master(&working, &disk, &new_cluster()).await.unwrap();
        assert_eq!(disk.content().unwrap(), Content::Used);
    }

    #[tokio::test]
    async fn directory_with_data_is_never_replaced() {
        let top = tempfile::tempdir().unwrap();
        let disk = Disk::new(top.path().to_owned(), Role::Master);
        std::fs::create_dir_all(disk.directory().join("state")).unwrap();
        assert!(
            make_first_master(&scripted(top.path(), r#"mkdir "$5""#), &disk, &new_cluster()).await.is_err()
        );
        assert!(disk.directory().join("state").exists());
    }

    #[test]
    fn newest_backup_of_the_root_group_is_chosen() {
        let top = tempfile::tempdir().unwrap();
        assert!(newest_backup(top.path()).is_err());
        for name in ["gfs-1.backup", "gfs-2.backup", "gfs-2.backup.volume-1", "gfs-3.backup.part"] {
            std::fs::write(top.path().join(name), "").unwrap();
        }
        assert_eq!(newest_backup(top.path()).unwrap(), top.path().join("gfs-2.backup"));
    }
}
