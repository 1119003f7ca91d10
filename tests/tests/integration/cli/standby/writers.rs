//! Writers that number their changes across the files of `/data`, so that a mix of two moments shows.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use anyhow::ensure;
use gfs_client::fs::{self, Gfs};
use gfs_tests::{TIMEOUT, eventually};
use tokio::task::JoinHandle;

/// Step n appends n to the log, and then writes it into the file `n % FILES`.
const FILES: u64 = 6;

/// Adds a row to each of two tables in one transaction, until its input is closed. It prints a line after the first one.
const DATABASE_WRITER: &str = "
import select, sqlite3, sys
db = sqlite3.connect(sys.argv[1])
db.executescript('create table if not exists a (n, filling); create table if not exists b (n, filling)')
is_first = True
while is_first or not select.select([sys.stdin], [], [], 0.05)[0]:
    with db:
        for table in 'ab':
            db.execute(f'insert into {table} select count(*), randomblob(300) from {table}')
    if is_first:
        print(flush=True)
    is_first = False";
const DATABASE_READER: &str = "
import sqlite3, sys
db = sqlite3.connect(sys.argv[1])
assert db.execute('pragma integrity_check').fetchall() == [('ok',)]
a, b = (db.execute(f'select n from {table}').fetchall() for table in 'ab')
assert a == b == [(n,) for n in range(len(a))]
print(len(a))";

#[derive(PartialEq, Eq, Debug)]
pub(super) struct State {
    pub(super) steps: u64,
    rows: u64,
}

fn python(script: &str, mount: &Path) -> Command {
    let mut command = Command::new("python3");
    command.arg("-c").arg(script).arg(mount.join("data/database"));
    command
}

async fn read_numbers(fs: &Gfs) -> Vec<u64> {
    let mut numbers = Vec::new();
    for file in 0..FILES {
        let text = fs.read(format!("/data/{file}")).await.unwrap_or_default();
        numbers.extend(std::str::from_utf8(&text).unwrap().parse::<u64>());
    }
    numbers.sort_unstable();
    numbers
}

async fn count_records(fs: &Gfs) -> u64 {
    let (mut reader, mut count) =
        (fs.log("/data/log").await.unwrap().read_from(fs::Bookmark::default()), 0_u64);
    while let Some(record) = reader.next().await.unwrap() {
        count += 1;
        assert_eq!(record.payload, count.to_string());
    }
    count
}

impl State {
    /// Fails unless the writers have passed through this state.
    pub(super) async fn read_and_check(fs: &Gfs, mount: &Path) -> Self {
        let numbers = read_numbers(fs).await;
        let steps = *numbers.last().unwrap();
        assert_eq!(numbers, (steps + 1 - FILES..=steps).collect::<Vec<_>>());
        assert!((steps..=steps + 1).contains(&count_records(fs).await));
        let rows = crate::printed(&python(DATABASE_READER, mount).output().unwrap());
        Self { steps, rows: rows.trim().parse().unwrap() }
    }
}

pub(super) struct Writers {
    fs: Gfs,
    mount: std::path::PathBuf,
    steps: Arc<AtomicU64>,
    is_stopped: Arc<AtomicBool>,
    task: JoinHandle<fs::Result<()>>,
    database: Child,
}

impl Writers {
    pub(super) async fn start(fs: &Gfs, mount: &Path) -> Self {
        let mut database =
            python(DATABASE_WRITER, mount).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        assert_eq!(BufReader::new(database.stdout.take().unwrap()).read_line(&mut String::new()).unwrap(), 1);
        let (done, records) = (read_numbers(fs).await.last().copied().unwrap_or(0), count_records(fs).await);
        let (steps, is_stopped) = (Arc::new(AtomicU64::new(done)), Arc::new(AtomicBool::new(false)));
        let (own_fs, own_steps, own_stop) = (fs.clone(), steps.clone(), is_stopped.clone());
        let task = tokio::spawn(async move {
            let log = own_fs.log("/data/log").await?;
            for step in (done + 1..).take_while(|_| !own_stop.load(Ordering::Relaxed)) {
                if step > records {
                    log.append(step.to_string()).await?;
                }
                let (path, text) = (format!("/data/{}", step % FILES), format!("{step:08}"));
                // Half of the files are replaced, and half are written in place.
                if step % 2 == 0 || step <= FILES {
                    own_fs.write(path, text).await?;
                } else {
                    own_fs.open(path).await?.write_at(0, text).await?;
                }
                own_steps.store(step, Ordering::Relaxed);
                tokio::time::sleep(std::time::Duration::from_millis(20)).await;
            }
            Ok(())
        });
        let writers = Self { fs: fs.clone(), mount: mount.to_owned(), steps, is_stopped, task, database };
        let has_written_all = async || {
            ensure!(writers.steps.load(Ordering::Relaxed) >= done + FILES);
            Ok(())
        };
        eventually("each file is written", TIMEOUT, has_written_all).await.unwrap();
        writers
    }

    pub(super) fn steps_so_far(&self) -> u64 {
        self.steps.load(Ordering::Relaxed)
    }

    /// A writer may have failed while a server was down.
    pub(super) async fn stop(mut self) -> State {
        self.is_stopped.store(true, Ordering::Relaxed);
        drop(self.database.stdin.take());
        self.task.await.unwrap().ok();
        self.database.wait().unwrap();
        State::read_and_check(&self.fs, &self.mount).await
    }
}
