//! Master 0 with an empty disk: looks at the other disks, and makes or restores the cluster if that is right.

use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use kube::{Client, Resource, ResourceExt};
use tokio::time::sleep;

use super::first_start::{Evidence, Report, Step, Witness, next_step};
use super::restore::Restore;
use crate::disk::{Content, Disk};
use crate::error::{Error, Result};
use crate::events::Events;
use crate::gfs::Gfs;
use crate::release::{self, Release, Role};
use crate::{pods, secrets, sizing};

const POLL: Duration = Duration::from_secs(1);
/// The pause after a restore that has failed. Each attempt copies the whole backup.
const RESTORE_PAUSE: Duration = Duration::from_secs(10);

#[derive(clap::Args)]
pub(crate) struct NewCluster {
    /// Address at which other servers reach this master
    #[arg(long, value_name = "ADDR")]
    advertise: String,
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
    let gfs = Gfs::new("gfs".into());
    loop {
        let mut restore = None;
        let observed = async {
            restore = Restore::wanted(&client, release).await?;
            observe(&client, release, restore.is_some()).await
        };
        match observed.await.map(|evidence| next_step(&evidence)) {
            Ok(Step::Join) => {
                let text = format!("{pod} has an empty disk, and joins the cluster of the other masters");
                events.normal(&masters, "Joining", text).await;
                return Ok(());
            }
            Ok(Step::Create) => {
                let made = make_first_master(disk, async |data| create(&gfs, new, data).await).await;
                match &made {
                    Ok(()) => {
                        events
                            .normal(&masters, "Created", "made a new cluster, because all disks are empty")
                            .await
                    }
                    Err(error) => events.warning(&masters, "NotCreated", error.to_string()).await,
                }
                return made;
            }
            Ok(Step::Restore) => {
                let Some(restore) = restore else { continue };
                let run = async |data: &Path| restore.run(&client, release, &gfs, &new.advertise, data).await;
                match make_first_master(disk, run).await {
                    Ok(name) => {
                        let text = format!(
                            "restored the cluster from {name}. Backups pause until restore.file is empty again"
                        );
                        events.normal(&masters, "Restored", text).await;
                        return Ok(());
                    }
                    // The operator can correct the values, the Secret or the file meanwhile.
                    Err(error) => events.warning(&masters, "NotRestored", error.to_string()).await,
                }
                sleep(RESTORE_PAUSE).await;
            }
            Ok(Step::Await(other)) => {
                let text = format!(
                    "{pod} has an empty disk, and won't create a cluster until {other} has started and reported whether its own disk holds data: \
                     `kubectl describe pod {other}` shows why that pod is delayed"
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
            Err(error) => tracing::warn!(%error, "can't check the other disks"),
        }
        sleep(POLL).await;
    }
}

async fn observe(client: &Client, release: &Release, wants_restore: bool) -> Result<Evidence> {
    sizing::size_new_stateful_sets(client, release).await?;
    let secret = release.object(secrets::CLUSTER);
    Ok(Evidence {
        masters: witnesses(client, release, Role::Master).await?.into_iter().skip(1).collect(),
        chunkservers: witnesses(client, release, Role::Chunkserver).await?,
        cluster_secret: secrets::read(client, release, &secret).await?.map(|_| secret),
        wants_restore,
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

async fn create(gfs: &Gfs, new: &NewCluster, data: &Path) -> Result<()> {
    let (data, listen) = (data.to_string_lossy(), format!("[::]:{}", Role::Master.port()));
    let mut words = vec!["master", "create", "--closed", "--data", &data, "--listen", &listen];
    words.extend(["--advertise", &new.advertise]);
    words.extend(new.create_flags.iter().map(String::as_str));
    Ok(gfs.run(&words).await?)
}

/// Lets `make` work beside the master's directory, and renames the result, so that a kill leaves no half of a master.
async fn make_first_master<T>(disk: &Disk, make: impl AsyncFnOnce(&Path) -> Result<T>) -> Result<T> {
    let directory = disk.directory();
    let unfinished = directory.with_extension("unfinished");
    remove_directory(&unfinished)?;
    let made = make(&unfinished).await?;
    // A master that has tried to join has left a directory without data.
    if disk.content()? == Content::Empty {
        remove_directory(&directory)?;
    }
    std::fs::rename(&unfinished, &directory)
        .and_then(|()| std::fs::File::open(directory.join(".."))?.sync_all())
        .map_err(Error::at_path("make", &directory))?;
    Ok(made)
}

fn remove_directory(directory: &Path) -> Result<()> {
    match std::fs::remove_dir_all(directory) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(Error::at_path("remove", directory)(error)),
        Ok(()) | Err(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gfs::testing::scripted;

    async fn create_with(gfs: &Gfs, disk: &Disk) -> Result<()> {
        let new = NewCluster { advertise: "m:7000".to_owned(), create_flags: Vec::new() };
        make_first_master(disk, async |data| create(gfs, &new, data).await).await
    }

    #[tokio::test]
    async fn creation_that_breaks_off_leaves_the_disk_empty() {
        let top = tempfile::tempdir().unwrap();
        let disk = Disk::new(top.path().to_owned(), Role::Master);
        let broken = scripted(top.path(), r#"mkdir -p "$5/log"; exit 1"#);
        assert!(create_with(&broken, &disk).await.is_err());
        assert_eq!(disk.content().unwrap(), Content::Empty);
        let working = scripted(top.path(), r#"mkdir "$5" && mkdir "$5/log""#);
        create_with(&working, &disk).await.unwrap();
        assert_eq!(disk.content().unwrap(), Content::Used);
    }

    #[tokio::test]
    async fn directory_with_data_is_never_replaced() {
        let top = tempfile::tempdir().unwrap();
        let disk = Disk::new(top.path().to_owned(), Role::Master);
        std::fs::create_dir_all(disk.directory().join("state")).unwrap();
        assert!(create_with(&scripted(top.path(), r#"mkdir "$5""#), &disk).await.is_err());
        assert!(disk.directory().join("state").exists());
    }
}
