//! The clients that work while the masters are replaced, and the checks of what they were told.

use std::collections::BTreeMap;
use std::fmt;
use std::fs::File;
use std::io::{self, Write};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use gfs_client::fs::Gfs;
use gfs_tests::Mounted;
use parking_lot::Mutex;
use tokio::task::JoinSet;

const PAUSE: Duration = Duration::from_millis(50);
/// A holder writes this often, with pauses, so that a loss is likely to meet one.
const WRITES_PER_LOCK: usize = 20;
/// The files get new chunks in each phase.
const LINE_BYTES: usize = 8000;
const APPENDERS: [&str; 3] = ["sdk", "mount-0", "mount-1"];

/// A line that was appended and synced.
struct Append {
    appender: &'static str,
    number: u64,
    time: Range<Instant>,
}

/// From the grant of the lock to the beginning of the last write under it that succeeded.
struct Holding {
    mount: usize,
    time: Range<Instant>,
}

#[derive(Default)]
pub(super) struct History {
    appends: Vec<Append>,
    holdings: Vec<Holding>,
}

#[derive(Default)]
struct Shared {
    history: Mutex<History>,
    is_stopped: AtomicBool,
}

pub(super) struct Load {
    shared: Arc<Shared>,
    clients: JoinSet<()>,
}

impl Load {
    pub(super) async fn start(fs: &Gfs, mounts: &[Mounted; 2], directory: &str) -> Result<Self> {
        for name in APPENDERS.iter().chain(&["lock"]) {
            fs.write(format!("{directory}/{name}"), "").parents().await?;
        }
        let (shared, mut clients) = (Arc::new(Shared::default()), JoinSet::new());
        clients.spawn(append_through_sdk(
            shared.clone(),
            fs.clone(),
            format!("{directory}/{}", APPENDERS[0]),
        ));
        for (number, mount) in mounts.iter().enumerate() {
            let directory = mount.point().join(directory.trim_start_matches('/'));
            let (appender, lock) = (APPENDERS[number + 1], directory.join("lock"));
            let (of_appender, of_holder) = (shared.clone(), shared.clone());
            clients.spawn_blocking(move || {
                append_through_mount(&of_appender, appender, &directory.join(appender))
            });
            clients.spawn_blocking(move || {
                while of_holder.goes_on() {
                    // A holder that is refused starts again.
                    hold_lock(&of_holder, number, &lock).ok();
                    std::thread::sleep(4 * PAUSE);
                }
            });
        }
        Ok(Self { shared, clients })
    }

    pub(super) fn check_all_worked_since(&self, since: Instant) -> Result<()> {
        let history = self.shared.history.lock();
        for appender in APPENDERS {
            ensure!(
                history.appends.iter().any(|it| it.appender == appender && it.time.start > since),
                "{appender} appends nothing"
            );
        }
        for mount in 0..2 {
            ensure!(
                history.holdings.iter().any(|it| it.mount == mount && it.time.start > since),
                "mount {mount} gets no lock"
            );
        }
        Ok(())
    }

    pub(super) async fn stop(mut self) -> Result<History> {
        self.shared.is_stopped.store(true, Ordering::Relaxed);
        while let Some(ended) = self.clients.join_next().await {
            ended?;
        }
        Ok(std::mem::take(&mut self.shared.history.lock()))
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.shared.is_stopped.store(true, Ordering::Relaxed);
    }
}

impl Shared {
    fn goes_on(&self) -> bool {
        !self.is_stopped.load(Ordering::Relaxed)
    }

    fn note_append(&self, appender: &'static str, number: u64, began: Instant) {
        self.history.lock().appends.push(Append { appender, number, time: began..Instant::now() });
    }
}

fn line(number: u64) -> String {
    format!("{}<{number}>\n", " ".repeat(LINE_BYTES))
}

async fn append_through_sdk(shared: Arc<Shared>, fs: Gfs, path: String) {
    let Ok(file) = fs.open(&path).await else { return };
    for number in (0..).take_while(|_| shared.goes_on()) {
        let began = Instant::now();
        if file.append_padded(line(number)).await.is_ok() && file.flush().await.is_ok() {
            shared.note_append(APPENDERS[0], number, began);
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Keeps the file open until a call fails.
fn append_through_mount(shared: &Shared, appender: &'static str, path: &Path) {
    let mut open = None;
    for number in (0..).take_while(|_| shared.goes_on()) {
        let began = Instant::now();
        let file = open.take().map_or_else(|| File::options().append(true).open(path), Ok);
        open = file
            .and_then(|mut file| {
                file.write_all(line(number).as_bytes()).and_then(|()| file.sync_all()).map(|()| file)
            })
            .ok();
        if open.is_some() {
            shared.note_append(appender, number, began);
        }
        std::thread::sleep(PAUSE);
    }
}

fn hold_lock(shared: &Shared, mount: usize, path: &Path) -> io::Result<()> {
    let mut file = File::options().write(true).open(path)?;
    file.lock()?;
    let granted = Instant::now();
    for _ in 0..WRITES_PER_LOCK {
        let began = Instant::now();
        file.write_all(b"held\n")?;
        file.sync_all()?;
        shared.history.lock().holdings.push(Holding { mount, time: granted..began });
        std::thread::sleep(PAUSE);
    }
    Ok(())
}

impl History {
    pub(super) fn find_overlapping_holders(&self) -> Option<String> {
        let of = |mount| self.holdings.iter().filter(move |it| it.mount == mount).map(|it| &it.time);
        let overlaps = of(0).any(|one| of(1).any(|other| one.start < other.end && other.start < one.end));
        overlaps.then(|| "two mounts have held the exclusive lock at once, and both have written".to_owned())
    }

    /// Only lines of the lost period may be missing, and none may be there twice.
    pub(super) async fn find_lost_appends(
        &self,
        fs: &Gfs,
        directory: &str,
        lost_period: Range<Instant>,
    ) -> Result<Vec<String>> {
        let mut findings = Vec::new();
        for appender in APPENDERS {
            let content = fs.read_to_string(format!("{directory}/{appender}")).await?;
            let mut counts = BTreeMap::<u64, u32>::new();
            for number in content.split('<').filter_map(|rest| rest.split_once(">\n")?.0.parse().ok()) {
                *counts.entry(number).or_default() += 1;
            }
            let is_promised = |it: &&Append| {
                it.appender == appender
                    && (it.time.end < lost_period.start || it.time.start > lost_period.end)
            };
            let lost: Vec<u64> = self
                .appends
                .iter()
                .filter(is_promised)
                .map(|it| it.number)
                .filter(|number| !counts.contains_key(number))
                .collect();
            findings.extend(
                (!lost.is_empty())
                    .then(|| format!("{appender} has synced the lines {lost:?}, which its file lacks")),
            );
            findings.extend(
                counts
                    .iter()
                    .filter(|(_, count)| **count > 1)
                    .map(|(number, count)| format!("line {number} of {appender} is there {count} times")),
            );
        }
        Ok(findings)
    }
}

impl fmt::Display for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} appends and {} writes under the lock were synced",
            self.appends.len(),
            self.holdings.len()
        )
    }
}
