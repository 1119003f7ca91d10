//! Programs that append to one file and read it.

use std::fs::{File, OpenOptions};
use std::io::{ErrorKind, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use rand::RngExt;
use rand::rngs::StdRng;
use rustix::fs::OFlags;

use super::history::Look;
use super::records::Records;
use super::{lock, pause};

/// A program on one mount.
pub(crate) struct Program<'a> {
    pub(crate) records: &'a Mutex<Records>,
    pub(crate) number: usize,
    pub(crate) mount: usize,
    pub(crate) path: PathBuf,
    pub(crate) is_fast: bool,
    /// See [`Look::delay`].
    pub(crate) delay: Duration,
}

impl Program<'_> {
    /// Appends some records, or reads the file, and judges what it sees.
    pub(crate) fn step(&self, dice: &mut StdRng) -> Result<()> {
        match dice.random_range(0..5) {
            0 | 1 => self.append(dice),
            2 => self.read(),
            3 => self.look("stat", || match std::fs::metadata(&self.path) {
                Err(error) if error.kind() == ErrorKind::NotFound => Ok(0),
                found => Ok(found?.len()),
            }),
            _ => {
                pause(dice, 500);
                Ok(())
            }
        }
    }

    fn append(&self, dice: &mut StdRng) -> Result<()> {
        let is_synced = dice.random_ratio(1, 4);
        let flags = if is_synced { OFlags::SYNC } else { OFlags::empty() };
        let mut open = OpenOptions::new();
        open.append(true).create(true).custom_flags(flags.bits().cast_signed());
        let mut file = open.open(&self.path)?;
        for _ in 0..dice.random_range(1..6) {
            let (number, text) = lock(self.records).begin(self.mount, self.number);
            file.write_all(text.as_bytes())?;
            lock(self.records).returned((self.number, number), is_synced);
            match dice.random_range(0..6) {
                0 => drop(std::fs::read_dir(self.path.parent().unwrap_or(Path::new("/")))?.count()),
                1 => self.look("fstat", || Ok(file.metadata()?.len()))?,
                2 => self.look("seek", || Ok((&file).seek(SeekFrom::End(0))?))?,
                3 => self.read()?,
                _ => pause(dice, 60),
            }
        }
        let began = Instant::now();
        if self.is_fast || dice.random_ratio(1, 5) {
            let synced = file.sync_all();
            lock(self.records).synced(self.mount, began, synced.is_ok());
            return Ok(synced?);
        }
        drop(file);
        lock(self.records).synced(self.mount, began, true);
        Ok(())
    }

    fn look(&self, call: &'static str, length: impl Fn() -> Result<u64>) -> Result<()> {
        let began = Instant::now();
        let length = usize::try_from(length()?)?;
        let look = Look { mount: self.mount, delay: self.delay, opened: None, began, ended: Instant::now() };
        lock(self.records).check_length(&look, length).context(call)
    }
    fn read(&self) -> Result<()> {
        let opened = Instant::now();
        let mut file = match File::open(&self.path) {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                return lock(self.records).check(
                    &Look {
                        mount: self.mount,
                        delay: self.delay,
                        opened: None,
                        began: opened,
                        ended: opened,
                    },
                    &[],
                );
            }
            file => file?,
        };
        let (began, mut content) = (Instant::now(), Vec::new());
        file.read_to_end(&mut content)?;
        let look =
            Look { mount: self.mount, delay: self.delay, opened: Some(opened), began, ended: Instant::now() };
        lock(self.records).check(&look, &content).context("read")
    }
}
