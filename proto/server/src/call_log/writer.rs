//! Writes records to rotating files, in a thread of its own. A call never waits for it: if the disk is slow or nearly full,
//! records are lost, which their numbers show.

use std::io::{self, Write};
use std::path::Path;
use std::sync::OnceLock;
use std::time::Duration;

use gfs_types::pb::CallRecord;
use gfs_types::time::machine_date_us;
use parking_lot::Mutex;

use super::format::{BODY_BYTES_MAX, encode};
use crate::rotating_files::{FILES_MAX, RotatingFiles};

const LOG_TARGET: &str = "gfs_proto::call_log::writer";

/// The name of the log's directory in a data directory.
pub const DIRECTORY: &str = "calls";
pub(super) const EXTENSION: &str = "calls";
/// The smallest log: each of its files has room for the largest batch.
pub const SIZE_MIN: u64 = 10 << 20;
const BATCH_BYTES: usize = 256 * 1024;
const _: () = assert!(((BATCH_BYTES + BODY_BYTES_MAX) * FILES_MAX) as u64 <= SIZE_MIN);
/// Maximum number of batches that wait to be written: about 16 MiB.
const BATCHES_MAX: usize = 64;
const WRITE_PERIOD: Duration = Duration::from_millis(50);
/// How many periods a server that stops waits for its last records.
const FLUSH_PERIODS: u32 = 20;
/// What masters and chunkservers keep free on their disks.
const HEADROOM_BYTES: u64 = 512 << 20;

static RUNNING: OnceLock<CallLog> = OnceLock::new();

#[derive(Debug)]
pub struct CallLog {
    files: RotatingFiles,
    server: String,
    run: u64,
    queue: Mutex<Queue>,
}

#[derive(Debug, Default)]
struct Queue {
    batches: Vec<Batch>,
    /// The number of the last record that was added.
    added: u64,
    /// Records up to this number are written or lost.
    done: u64,
}

#[derive(Debug, Default)]
struct Batch {
    bytes: Vec<u8>,
    records: u64,
}

/// The call log of this process, if it has one.
#[inline]
pub fn running() -> Option<&'static CallLog> {
    RUNNING.get()
}

/// Begins the call log of this process, which takes at most `bytes` in this data directory. `server` is its address.
pub fn start(data: &Path, bytes: u64, server: &str) -> io::Result<&'static CallLog> {
    let log = RUNNING.get_or_init(|| CallLog::new(data, bytes, server));
    // Publish the counter as 0: otherwise alerts would miss its first increase.
    count_lost(0);
    std::thread::Builder::new().name("call log".into()).spawn(|| log.write_for_ever())?;
    Ok(log)
}

fn count_lost(records: u64) {
    metrics::counter!("gfs_call_log_lost_records_total").increment(records);
}

impl CallLog {
    pub(super) fn new(data: &Path, bytes: u64, server: &str) -> Self {
        let (directory, file_bytes_max) = (data.join(DIRECTORY), bytes / FILES_MAX as u64);
        let files =
            RotatingFiles { directory, extension: EXTENSION, file_bytes_max, headroom_bytes: HEADROOM_BYTES };
        Self { files, server: server.to_owned(), run: machine_date_us(), queue: Mutex::default() }
    }

    pub(super) fn add(&self, record: CallRecord) {
        let mut record = CallRecord { server: self.server.clone(), run: self.run, ..record };
        let mut queue = self.queue.lock();
        queue.added += 1;
        record.sequence = queue.added;
        if queue.batches.last().is_none_or(|batch| batch.bytes.len() >= BATCH_BYTES) {
            if queue.batches.len() == BATCHES_MAX {
                return count_lost(1);
            }
            queue.batches.push(Batch::default());
        }
        if let Some(batch) = queue.batches.last_mut() {
            batch.bytes.extend(encode(&record));
            batch.records += 1;
        }
    }

    fn write_for_ever(&self) {
        let mut is_failing = false;
        loop {
            std::thread::sleep(WRITE_PERIOD);
            let Some(written) = self.write_queued() else { continue };
            if let (Err(error), false) = (&written, is_failing) {
                tracing::warn!(target: LOG_TARGET, %error, directory = ?self.files.directory, "can't write the call log: records are lost");
            }
            is_failing = written.is_err();
        }
    }

    /// `None` if nothing was queued.
    pub(super) fn write_queued(&self) -> Option<io::Result<()>> {
        let (batches, added) = {
            let mut queue = self.queue.lock();
            (std::mem::take(&mut queue.batches), queue.added)
        };
        let write = |Batch { bytes, records }| {
            let file = self.files.open_with_room(bytes.len() as u64);
            file.and_then(|mut file| file.write_all(&bytes)).inspect_err(|_| count_lost(records))
        };
        let written = batches.into_iter().map(write).reduce(Result::and);
        self.queue.lock().done = added;
        written
    }

    /// Waits a little until the queued records are written.
    pub async fn flush(&self) {
        let added = self.queue.lock().added;
        for _ in 0..FLUSH_PERIODS {
            if self.queue.lock().done >= added {
                return;
            }
            tokio::time::sleep(WRITE_PERIOD).await;
        }
    }
}
