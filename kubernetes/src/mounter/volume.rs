//! A volume of the mounter: its files on the node, and its process.

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};

use prost::Message;
use rustix::mount::{UnmountFlags, unmount};
use rustix::process::Signal;
use tokio::time::Instant;

use super::plan::{self, Observed, PAUSE_MAX, Purpose, Running, STORE_ATTEMPTS_MAX, Step};
use super::process::{Ended, Process};
use super::unsaved;
use crate::node::directories::{Directories, if_present, replace_file};
use crate::node::messages::mounter::{Mount, Record};
use crate::node::volume_id::VolumeId;

/// The exit code of `gfs mount` for a missing directory.
pub(super) const NOT_FOUND: i32 = 3;
/// The exit codes of `gfs` that another attempt would repeat: wrong usage, not found, and denied.
const REFUSALS: [i32; 3] = [2, NOT_FOUND, 7];
const RECORD: &str = "record";
/// The mount point for [`Purpose::Store`]. Only the mounter's container sees mounts there.
const STORE_POINT: &str = "store";

#[derive(Debug)]
struct Attempt {
    process: Process,
    purpose: Purpose,
    began: Instant,
    stopped: Option<Instant>,
}

impl Attempt {
    fn has_served(&self) -> bool {
        self.purpose == Purpose::Serve && self.stopped.is_none() && self.process.has_mounted()
    }
}

#[derive(Debug)]
pub(super) struct Volume {
    id: VolumeId,
    directories: Directories,
    pub(super) mount: Mount,
    pub(super) is_wanted: bool,
    /// Whether pods may have the volume. If not, a failed mount is left to the kubelet to repeat.
    may_be_used: bool,
    store_attempts_left: u32,
    attempt: Option<Attempt>,
    failures: u32,
    pause_ends: Instant,
    /// Why the last process has ended by itself.
    pub(super) failure: Option<Ended>,
    /// How often a mount that served pods has ended by itself.
    pub(super) crashes: u64,
    pub(super) is_forgotten: bool,
}

impl Volume {
    pub(super) fn new(id: VolumeId, directories: Directories) -> Self {
        Self {
            id,
            directories,
            mount: Mount::default(),
            is_wanted: false,
            may_be_used: false,
            store_attempts_left: STORE_ATTEMPTS_MAX,
            attempt: None,
            failures: 0,
            pause_ends: Instant::now(),
            failure: None,
            crashes: 0,
            is_forgotten: false,
        }
    }

    /// The volume as the former mounter has left it.
    pub(super) fn resume(id: VolumeId, directories: Directories) -> Self {
        let mut volume = Self::new(id, directories);
        match std::fs::read(volume.file(RECORD)).and_then(|record| Ok(Record::decode(&record[..])?)) {
            Ok(record) => {
                volume.mount = record.mount.unwrap_or_default();
                volume.is_wanted = record.is_wanted;
                volume.may_be_used = true;
            }
            Err(error) => tracing::warn!(volume = %volume.id, %error, "can't resume a mount"),
        }
        volume
    }

    fn directory(&self) -> PathBuf {
        self.directories.mounted().join(self.id.as_str())
    }

    fn file(&self, name: &str) -> PathBuf {
        self.directory().join(name)
    }

    fn unsaved(&self) -> PathBuf {
        self.directories.unsaved().join(self.id.as_str())
    }

    pub(super) fn has_process(&self) -> bool {
        self.attempt.is_some()
    }

    pub(super) fn is_serving(&self) -> bool {
        self.attempt.as_ref().is_some_and(|attempt| attempt.has_served() && attempt.process.ended().is_none())
    }

    /// Takes the settings and the token for the next process.
    pub(super) fn want(&mut self, mount: Mount, token: &str) -> io::Result<()> {
        replace_file(&self.directories.token(&self.id), token.as_bytes())?;
        self.mount = mount;
        self.may_be_used &= self.is_wanted;
        self.store_attempts_left = STORE_ATTEMPTS_MAX;
        self.failure = None;
        self.pause_ends = Instant::now();
        self.record(true)
    }

    pub(super) fn release(&mut self) -> io::Result<()> {
        self.record(false)
    }

    fn record(&mut self, is_wanted: bool) -> io::Result<()> {
        self.is_wanted = is_wanted;
        replace_file(
            &self.file(RECORD),
            &Record { mount: Some(self.mount.clone()), is_wanted }.encode_to_vec(),
        )
    }

    /// Takes one step.
    pub(super) fn tick(&mut self, is_ending: bool) -> io::Result<()> {
        let ended = self.attempt.as_ref().and_then(|attempt| attempt.process.ended());
        self.may_be_used |= self.attempt.as_ref().is_some_and(Attempt::has_served);
        if let Some(ended) = ended
            && let Some(attempt) = self.attempt.take()
        {
            self.note_end(&attempt, ended)?;
        }
        match plan::next_step(self.observe(is_ending)) {
            Step::Wait => {}
            Step::Start(purpose) => self.start(purpose)?,
            Step::Stop => self.signal(Signal::TERM),
            Step::Kill => self.signal(Signal::KILL),
            Step::Forget => self.forget()?,
        }
        Ok(())
    }

    fn observe(&self, is_ending: bool) -> Observed {
        Observed {
            is_wanted: self.is_wanted,
            is_ending,
            running: self.attempt.as_ref().map(|attempt| Running {
                purpose: attempt.purpose,
                age: attempt.began.elapsed(),
                stopping: attempt.stopped.map(|stopped| stopped.elapsed()),
            }),
            must_store: !self.is_wanted
                && self.store_attempts_left > 0
                && unsaved::count_files(&self.unsaved()) > 0,
            is_pausing: Instant::now() < self.pause_ends,
        }
    }

    fn note_end(&mut self, attempt: &Attempt, ended: Ended) -> io::Result<()> {
        let age = attempt.began.elapsed();
        if attempt.purpose == Purpose::Store {
            let is_refused = ended.code.is_some_and(|code| REFUSALS.contains(&code));
            let left = self.store_attempts_left.saturating_sub(attempt.process.has_mounted().into());
            self.store_attempts_left = if is_refused { 0 } else { left };
        }
        if attempt.stopped.is_some() {
            tracing::info!(volume = %self.id, code = ended.code, "unmounted");
            return Ok(());
        }
        tracing::warn!(volume = %self.id, reason = ended.reason, "a mount process has exited unexpectedly");
        self.failure = Some(ended);
        self.failures = if age > PAUSE_MAX && attempt.process.has_mounted() {
            0
        } else {
            self.failures.saturating_add(1)
        };
        self.pause_ends = Instant::now() + plan::pause_after(self.failures);
        if attempt.purpose == Purpose::Store {
            return Ok(());
        }
        self.crashes += u64::from(attempt.process.has_mounted());
        // The kubelet removes the directory of a volume that it takes as unstaged. A dead mount fails with another error.
        let is_abandoned =
            !attempt.process.has_mounted() && matches!(Path::new(&self.mount.point).try_exists(), Ok(false));
        if self.may_be_used && !is_abandoned { Ok(()) } else { self.release() }
    }

    fn start(&mut self, purpose: Purpose) -> io::Result<()> {
        let mut arguments: Vec<OsString> = vec!["mount".into(), (&self.mount.directory).into()];
        match purpose {
            Purpose::Serve => {
                arguments.extend(
                    [&self.mount.point, "--allow-other", "-o", &self.mount.options.join(",")]
                        .map(OsString::from),
                );
            }
            Purpose::Store => {
                self.remove_store_point()?;
                std::fs::create_dir(self.file(STORE_POINT))?;
                arguments.push(self.file(STORE_POINT).into());
            }
        }
        arguments.extend(["--masters".into(), (&self.mount.masters).into()]);
        arguments.extend(["--token-file".into(), self.directories.token(&self.id).into()]);
        arguments.extend(["--unsaved-directory".into(), self.unsaved().into()]);
        let process = Process::start(self.id.clone(), self.directories.program(), arguments);
        self.attempt = Some(Attempt { process, purpose, began: Instant::now(), stopped: None });
        Ok(())
    }

    fn signal(&mut self, signal: Signal) {
        if let Some(attempt) = &mut self.attempt {
            attempt.stopped = Some(Instant::now());
            attempt.process.signal(signal);
        }
    }

    fn remove_store_point(&self) -> io::Result<()> {
        // Fails unless a killed mount has left its entry.
        unmount(self.file(STORE_POINT), UnmountFlags::DETACH | UnmountFlags::NOFOLLOW).ok();
        if_present(std::fs::remove_dir(self.file(STORE_POINT))).map(drop)
    }

    fn forget(&mut self) -> io::Result<()> {
        self.remove_store_point()?;
        // Not recursively: that could reach into a mount.
        for entry in if_present(std::fs::read_dir(self.directory()))?.into_iter().flatten() {
            std::fs::remove_file(entry?.path())?;
        }
        if_present(std::fs::remove_dir(self.directory()))?;
        unsaved::remove_empty_directories(&self.unsaved());
        if unsaved::count_files(&self.unsaved()) > 0 {
            let directory = self.unsaved();
            tracing::error!(volume = %self.id, directory = %directory.display(), "unsaved changes stay on the node: its next mount of this volume stores them");
        }
        self.is_forgotten = true;
        Ok(())
    }
}
