//! Pauses the leader at a step of a chunk's conversion, with a fail point.

use std::panic::AssertUnwindSafe;
use std::time::Duration;

use anyhow::ensure;
use futures::FutureExt;
use gfs_client::fs::{Changes, Coding, EntryId};
use gfs_tests::{Cluster, Shape, TIMEOUT, eventually, gfs_has_faults, set_code};
use tokio::task::JoinHandle;

use super::{CHUNK_BYTES, COLD, CodedCluster, FILE, random_bytes};

/// What the write that turns the chunk back adds to the file.
const ADDED: &str = "added";
const PAUSE_MS: u32 = 5000;
const FAIL_POINTS: &str = "fail-points";

/// The direction of a conversion, and a fail point that it passes.
#[derive(Clone, Copy, Debug)]
pub(super) enum Step {
    Coding(&'static str),
    Decoding(&'static str),
}

const STEPS: [Step; 9] = [
    Step::Coding("grant::described"),
    Step::Coding("grant::shards_made"),
    Step::Coding("grant::shards_named"),
    Step::Coding("leader::before_delete"),
    Step::Decoding("grant::decoded"),
    Step::Decoding("grant::prepared"),
    Step::Decoding("grant::stored"),
    Step::Decoding("grant::reconciled"),
    Step::Decoding("grant::confirmed"),
];

/// Goes on after a failure, because the set of failing steps points to the cause.
pub(super) async fn at_each_step(check: impl AsyncFn(Step)) {
    assert!(gfs_has_faults().unwrap(), "only a fail point can stop the leader at a step");
    let mut failed = Vec::new();
    for step in STEPS {
        eprintln!("at {step:?}");
        if AssertUnwindSafe(Box::pin(check(step))).catch_unwind().await.is_err() {
            failed.push(step);
        }
    }
    assert!(failed.is_empty(), "failed at {failed:?}");
}

/// A cluster whose leader converts the only chunk of [`FILE`].
pub(super) struct PausedConversion {
    pub(super) coded: CodedCluster,
    pub(super) file: EntryId,
    /// The acknowledged content.
    pub(super) bytes: Vec<u8>,
    leader: String,
    write: Option<JoinHandle<()>>,
}

impl PausedConversion {
    /// `group` is `/`, or [`COLD`] to make that a volume.
    pub(super) async fn start(shape: Shape, group: &str, step: Step) -> Self {
        let cluster = start_with_fail_points(Shape { chunkservers: 5, ..shape }, group).await;
        let (fs, leader) = (cluster.connect().await.unwrap(), cluster.masters_of(group).remove(0));
        let bytes = random_bytes(CHUNK_BYTES - 1000, 1);
        fs.create_dir(COLD).parents().await.unwrap();
        fs.upload(FILE, &bytes[..]).await.unwrap();
        let (file, end) = (fs.open(FILE).await.unwrap(), bytes.len() as u64);
        let coded = CodedCluster { fs: fs.clone(), cluster };
        let mut paused = Self { coded, file: file.id(), bytes, leader, write: None };
        match step {
            Step::Coding(point) => {
                paused.arm(point).await;
                set_code(&fs, COLD, "2+2".parse().unwrap()).await.unwrap();
                paused.until_leader_is_at(point).await;
            }
            Step::Decoding(point) => {
                set_code(&fs, COLD, "2+2".parse().unwrap()).await.unwrap();
                paused.coded.until_coded(FILE).await;
                // Without a code the shards stay until the write, and the replicas after it.
                fs.change(COLD, Changes::new().coding(None::<Coding>)).await.unwrap();
                paused.arm(point).await;
                paused.write = Some(tokio::spawn(async move {
                    file.write_at(end, ADDED).await.unwrap();
                    file.flush().await.unwrap();
                }));
                paused.until_leader_is_at(point).await;
            }
        }
        paused
    }

    /// Lets the leader go on after this pause, and waits for the write.
    pub(super) async fn resume(&mut self) {
        self.set_fail_points("");
        if let Some(write) = self.write.take() {
            write.await.unwrap();
            self.bytes.extend(ADDED.as_bytes());
        }
    }

    /// Kills the leader, and cancels the write.
    pub(super) fn crash(&mut self) {
        self.write.iter().for_each(JoinHandle::abort);
        self.coded.cluster.kill(&self.leader).unwrap();
        self.set_fail_points("");
    }

    /// For each fail point with this prefix: its name, how often the leader has reached it, and how often it has paused there.
    pub(super) fn counts(&self, prefix: &str) -> Vec<String> {
        let cluster = &self.coded.cluster;
        let name = format!("{FAIL_POINTS}.{}", cluster.process_id(&self.leader).unwrap());
        let counts = std::fs::read_to_string(cluster.directory().join(name)).unwrap();
        counts.lines().filter(|line| line.starts_with(prefix)).map(str::to_owned).collect()
    }

    fn set_fail_points(&self, text: &str) {
        std::fs::write(self.coded.cluster.directory().join(FAIL_POINTS), text).unwrap();
    }

    /// Every pass pauses, because each server has a sweep of its own.
    async fn arm(&self, point: &str) {
        self.set_fail_points(&format!("{point}=sleep({PAUSE_MS})"));
        // The leader reads the file every 20 ms.
        tokio::time::sleep(Duration::from_secs(1)).await;
    }

    async fn until_leader_is_at(&self, point: &str) {
        let has_paused = async || {
            let counts = self.counts(point);
            ensure!(counts.iter().any(|line| !line.ends_with(" 0")), "{counts:?}");
            Ok(())
        };
        eventually(&format!("the leader is at {point}"), TIMEOUT, has_paused).await.unwrap();
    }
}

async fn start_with_fail_points(shape: Shape, group: &str) -> Cluster {
    let mut cluster = Cluster::prepare(shape).unwrap();
    let file = cluster.directory().join(FAIL_POINTS);
    let variables = [("GFS_FAILPOINTS_FILE", file.to_str().unwrap())];
    if group != COLD {
        cluster.set_variables_of("master-1", &variables).unwrap();
    }
    cluster.restart_all().unwrap();
    cluster.wait_until_up().await.unwrap();
    if group == COLD {
        let master = cluster.prepare_volume(COLD, 1).unwrap().remove(0);
        cluster.set_variables_of(&master, &variables).unwrap();
        cluster.start_volume(COLD).await.unwrap();
    }
    cluster
}
