//! The clients. Each one changes the files of its own directory in one way, reads them in all ways, and knows each byte.
//!
//! A client has a fixed number of files, and each file's place in the list decides its size. So the data set stays equally
//! large. Names are never used again, so that anything that a server keeps for a name adds up.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::fs::File;
use std::iter::repeat_n;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use gfs_client::fs::{Gfs, Kind};
use gfs_proto::coding::Code;
use gfs_tests::{explain_chunks, is_fully_coded, set_code};
use rand::rngs::StdRng;
use rand::{Rng, RngExt, SeedableRng};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::appends::{append_lines, append_records};
use super::ways::{Way, Ways, absolute, compare};

pub(super) const SNAPSHOTS: &str = "/snapshots";
const SNAPSHOT_PERIOD: Duration = Duration::from_secs(30);
const SNAPSHOTS_KEPT: usize = 2;
/// Ends a hang. Each call has a shorter timeout of its own.
const STEP_TIMEOUT: Duration = Duration::from_secs(300);
const FILES_PER_DIRECTORY: u64 = 10;
const KIB: usize = 1 << 10;
const MIB: usize = 1 << 20;
/// All content consists of pieces of this many random bytes.
const NOISE_BYTES: usize = 4 * MIB;
const PATCH_BYTES_MAX: usize = 100 * KIB;
/// The longest file that is read through S3: the test's S3 client limits the size of a response.
const S3_BYTES_MAX: usize = 16 * MIB;

/// Files by their paths below some directory.
pub(super) type Files = BTreeMap<String, Bytes>;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Work {
    /// Stores, overwrites and removes files.
    Files(Way),
    /// The same through the SDK, in a directory with an erasure code.
    Coded,
    Lines,
    Records,
}

struct Profile {
    name: &'static str,
    work: Work,
    /// How many files have a length in each range.
    lengths: &'static [(usize, Range<usize>)],
    /// The pause after each step keeps the whole test at about half a core.
    pause_ms: u64,
}

/// Replicas in packs, replicas in files of their own, and uploads of two parts.
const MIXED: &[(usize, Range<usize>)] =
    &[(24, 0..16 * KIB), (5, 64 * KIB..300 * KIB), (1, 5 * MIB + 1..6 * MIB)];
const PROFILES: [Profile; 8] = [
    Profile { name: "mount-1", work: Work::Files(Way::Mount(0)), lengths: MIXED, pause_ms: 250 },
    Profile { name: "mount-2", work: Work::Files(Way::Mount(1)), lengths: MIXED, pause_ms: 1000 },
    Profile { name: "gateway-1", work: Work::Files(Way::S3(0)), lengths: MIXED, pause_ms: 250 },
    Profile { name: "gateway-2", work: Work::Files(Way::S3(1)), lengths: MIXED, pause_ms: 1000 },
    Profile {
        name: "two-chunks",
        work: Work::Files(Way::Mount(0)),
        lengths: &[(1, 65 * MIB..66 * MIB)],
        pause_ms: 60_000,
    },
    Profile { name: "coded", work: Work::Coded, lengths: &[(6, MIB / 2..MIB)], pause_ms: 3000 },
    Profile { name: "lines", work: Work::Lines, lengths: &[(1, 0..1)], pause_ms: 2000 },
    Profile { name: "records", work: Work::Records, lengths: &[(1, 0..1)], pause_ms: 2000 },
];

#[derive(Default)]
struct Counters {
    changes: AtomicU64,
    appended_files: AtomicU64,
    snapshots: AtomicU64,
    coded_reads: AtomicU64,
    verified_bytes: AtomicU64,
}

/// The running clients.
pub(super) struct Load {
    clients: JoinSet<Result<Client>>,
    counters: Arc<Counters>,
    is_stopped: Arc<AtomicBool>,
}

impl Load {
    pub(super) async fn start(ways: &Arc<Ways>, random: &mut StdRng) -> Result<Self> {
        let mut noise = vec![0; NOISE_BYTES];
        random.fill_bytes(&mut noise);
        let noise = Bytes::from(noise);
        let mut load = Self { clients: JoinSet::new(), counters: Arc::default(), is_stopped: Arc::default() };
        for profile in &PROFILES {
            let directory = absolute(profile.name);
            ways.fs.create_dir(&directory).await?;
            if profile.work == Work::Coded {
                set_code(&ways.fs, &directory, "2+2".parse::<Code>().map_err(anyhow::Error::msg)?).await?;
            }
            let client = Client {
                profile,
                ways: ways.clone(),
                counters: load.counters.clone(),
                noise: noise.clone(),
                random: StdRng::seed_from_u64(random.random()),
                names_used: 0,
                files: Vec::new(),
                snapshots: VecDeque::new(),
            };
            load.clients.spawn(client.work(load.is_stopped.clone()));
        }
        Ok(load)
    }

    /// Fails with the error of a client that has ended.
    pub(super) fn check_runs(&mut self) -> Result<()> {
        self.clients.try_join_next().map_or(Ok(()), |ended| ended?.map(drop))
    }

    /// Stops the clients, verifies their snapshots, and returns what the bucket must contain.
    pub(super) async fn stop(mut self) -> Result<Files> {
        self.is_stopped.store(true, Relaxed);
        let mut files = Files::new();
        while let Some(ended) = self.clients.join_next().await {
            let client = ended??;
            for snapshot in &client.snapshots {
                verify_tree(&client.ways.fs, &snapshot.path, &snapshot.files).await?;
            }
            files.extend(client.files.iter().map(|file| (client.path(&file.name), file.content.clone())));
        }
        let Counters { snapshots, coded_reads, appended_files, .. } = &*self.counters;
        let is_complete =
            [snapshots, coded_reads, appended_files].iter().all(|count| count.load(Relaxed) > 0);
        ensure!(is_complete, "a part of the load has not run: {self}");
        Ok(files)
    }
}

impl fmt::Display for Load {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Counters { changes, appended_files, snapshots, coded_reads, verified_bytes } = &*self.counters;
        let verified_mib = verified_bytes.load(Relaxed) >> 20;
        write!(
            f,
            "{changes:?} changes, {appended_files:?} logs, {snapshots:?} snapshots, {coded_reads:?} reads of coded files, {verified_mib} MiB verified"
        )
    }
}

/// Checks that a directory has exactly these files.
pub(super) async fn verify_tree(fs: &Gfs, directory: &str, files: &Files) -> Result<()> {
    let found = fs.find(directory).kind(Kind::File).await?;
    let found: BTreeSet<_> = found.iter().map(|file| file.path.trim_start_matches('/')).collect();
    let expected: BTreeSet<_> = files.keys().map(String::as_str).collect();
    let (missing, unknown) = (&expected - &found, &found - &expected);
    ensure!(found == expected, "{directory} lacks {missing:?}, and should not have {unknown:?}");
    for (name, content) in files {
        let path = format!("{directory}/{name}");
        compare(&fs.read(&path).await?, content).context(path)?;
    }
    Ok(())
}

#[derive(Clone)]
struct StoredFile {
    /// The path below the client's directory.
    name: String,
    content: Bytes,
    lengths: Range<usize>,
}

struct Snapshot {
    path: String,
    files: Files,
}

struct Client {
    profile: &'static Profile,
    ways: Arc<Ways>,
    counters: Arc<Counters>,
    noise: Bytes,
    random: StdRng,
    names_used: u64,
    files: Vec<StoredFile>,
    snapshots: VecDeque<Snapshot>,
}

impl Client {
    async fn work(mut self, is_stopped: Arc<AtomicBool>) -> Result<Self> {
        let Profile { name, pause_ms, .. } = self.profile;
        let mut snapshot_at = Instant::now() + SNAPSHOT_PERIOD.mul_f64(self.random.random());
        let mut step_at = Instant::now();
        while !is_stopped.load(Relaxed) {
            if Instant::now() < step_at {
                sleep(step_at.saturating_duration_since(Instant::now()).min(Duration::from_secs(1))).await;
                continue;
            }
            let step = async {
                if Instant::now() >= snapshot_at {
                    snapshot_at = Instant::now() + SNAPSHOT_PERIOD;
                    self.take_snapshot().await?;
                }
                self.change_file().await?;
                self.verify_file().await
            };
            let done = timeout(STEP_TIMEOUT, Box::pin(step)).await.context("it hangs").flatten();
            done.with_context(|| format!("the client {name} has failed"))?;
            step_at = Instant::now() + Duration::from_millis(*pause_ms);
        }
        Ok(self)
    }

    async fn change_file(&mut self) -> Result<()> {
        self.counters.changes.fetch_add(1, Relaxed);
        let mut places = self.profile.lengths.iter().flat_map(|(count, lengths)| repeat_n(lengths, *count));
        if let Some(lengths) = places.nth(self.files.len()) {
            let name = self.new_name();
            let file = self.store(name, lengths.clone()).await?;
            self.files.push(file);
            return Ok(());
        }
        let index = self.random.random_range(0..self.files.len());
        let old = self.files[index].clone();
        let (work, choice) = (self.profile.work, self.random.random_range(0..4));
        self.files[index] = match (work, choice) {
            (Work::Files(_) | Work::Coded, 0) => self.store(old.name, old.lengths).await?,
            (Work::Files(Way::Mount(_)) | Work::Coded, 1) => self.patch(old).await?,
            _ => {
                let name = self.new_name();
                self.files[index] = self.store(name, old.lengths).await?;
                self.remove(&old.name).await?;
                self.files[index].clone()
            }
        };
        Ok(())
    }

    async fn verify_file(&mut self) -> Result<()> {
        let file = &self.files[self.random.random_range(0..self.files.len())];
        let path = self.path(&file.name);
        let way = match Way::ALL[self.random.random_range(0..Way::ALL.len())] {
            Way::S3(_) if file.content.len() > S3_BYTES_MAX => Way::Sdk,
            way @ (Way::Sdk | Way::Mount(_) | Way::S3(_)) => way,
        };
        if self.profile.work == Work::Coded {
            let chunks = explain_chunks(&self.ways.fs, &absolute(&path)).await?;
            self.counters.coded_reads.fetch_add(chunks.iter().any(is_fully_coded).into(), Relaxed);
        }
        self.counters.verified_bytes.fetch_add(file.content.len() as u64, Relaxed);
        self.ways.verify(way, &path, &file.content).await
    }

    /// Creates a file, or replaces it.
    async fn store(&mut self, name: String, lengths: Range<usize>) -> Result<StoredFile> {
        let (path, length) = (self.path(&name), self.random.random_range(lengths.clone()));
        let mut content = self.draw_content(length);
        match self.profile.work {
            Work::Files(Way::Sdk) | Work::Coded => {
                self.ways.fs.write(absolute(&path), content.clone()).parents().await?;
            }
            Work::Files(Way::Mount(mount)) => {
                let (content, is_renamed) = (content.clone(), self.random.random());
                let store = move |local: PathBuf| {
                    local.parent().map_or(Ok(()), std::fs::create_dir_all)?;
                    let written = if is_renamed { local.with_extension("new") } else { local.clone() };
                    std::fs::write(&written, content)?;
                    if is_renamed { std::fs::rename(written, local) } else { Ok(()) }
                };
                self.ways.on_mount(mount, &path, store).await?;
            }
            Work::Files(Way::S3(gateway)) => {
                let gateway = self.ways.gateways[gateway].read().await;
                if length > 0 && self.random.random_ratio(1, if length > MIB { 2 } else { 10 }) {
                    gateway.upload(&path, &content, None).await?;
                } else {
                    gateway.put(&path, &content).await?;
                }
            }
            Work::Lines => content = append_lines(&self.ways, &path).await?,
            Work::Records => content = append_records(&self.ways, &path).await?,
        }
        let is_appended = matches!(self.profile.work, Work::Lines | Work::Records);
        self.counters.appended_files.fetch_add(is_appended.into(), Relaxed);
        Ok(StoredFile { name, content, lengths })
    }

    /// Overwrites a part of a file.
    async fn patch(&mut self, file: StoredFile) -> Result<StoredFile> {
        let start = self.random.random_range(0..=file.content.len());
        let end = file.content.len().min(start + PATCH_BYTES_MAX);
        let (path, patch) = (self.path(&file.name), self.draw_content(end - start));
        let content = [&file.content[..start], &patch, &file.content[end..]].concat().into();
        if let Work::Files(Way::Mount(mount)) = self.profile.work {
            let write =
                move |local| File::options().write(true).open(local)?.write_all_at(&patch, start as u64);
            self.ways.on_mount(mount, &path, write).await?;
        } else {
            let open = self.ways.fs.open(absolute(&path)).await?;
            open.write_at(start as u64, patch).await?;
            // Like `close`, this makes mounts drop the pages that they have cached.
            open.report_length().await?;
        }
        Ok(StoredFile { content, ..file })
    }

    /// Removes a file that is no longer in the list, and its directory if that is empty then.
    async fn remove(&self, name: &str) -> Result<()> {
        let Some((directory, _)) = name.split_once('/') else { bail!("{name} is in no directory") };
        let is_last = !self.files.iter().any(|file| file.name.starts_with(directory));
        let path = self.path(name);
        match self.profile.work {
            Work::Files(Way::Mount(mount)) => {
                let remove = move |local: PathBuf| {
                    std::fs::remove_file(&local)?;
                    local.parent().filter(|_| is_last).map_or(Ok(()), std::fs::remove_dir)
                };
                self.ways.on_mount(mount, &path, remove).await
            }
            Work::Files(Way::S3(gateway)) => self.ways.gateways[gateway].read().await.delete(&path).await,
            Work::Files(Way::Sdk) | Work::Coded | Work::Lines | Work::Records => {
                let removed = if is_last { self.path(directory) } else { path };
                self.ways.fs.remove(absolute(&removed)).recursive().await?;
                Ok(())
            }
        }
    }

    /// Takes a snapshot of the client's directory. Verifies the oldest snapshot, and removes it.
    async fn take_snapshot(&mut self) -> Result<()> {
        let (fs, name) = (&self.ways.fs, self.profile.name);
        let path = format!("{SNAPSHOTS}/{name}-{}", self.counters.snapshots.fetch_add(1, Relaxed));
        fs.copy(absolute(name), &path).await?;
        let files = self.files.iter().map(|file| (file.name.clone(), file.content.clone())).collect();
        self.snapshots.push_back(Snapshot { path, files });
        if self.snapshots.len() > SNAPSHOTS_KEPT
            && let Some(Snapshot { path, files }) = self.snapshots.pop_front()
        {
            verify_tree(fs, &path, &files).await?;
            self.counters.verified_bytes.fetch_add(files.values().map(|it| it.len() as u64).sum(), Relaxed);
            fs.remove(&path).recursive().await?;
        }
        Ok(())
    }

    fn new_name(&mut self) -> String {
        self.names_used += 1;
        format!("d{:08}/f{:08}", self.names_used / FILES_PER_DIRECTORY, self.names_used)
    }

    fn path(&self, name: &str) -> String {
        format!("{}/{name}", self.profile.name)
    }

    fn draw_content(&mut self, length: usize) -> Bytes {
        let mut content = Vec::with_capacity(length);
        while content.len() < length {
            let piece = &self.noise[self.random.random_range(0..NOISE_BYTES)..];
            content.extend_from_slice(&piece[..piece.len().min(length - content.len())]);
        }
        content.into()
    }
}
