//! Programs that overwrite, cut and read one file, and change its attributes. They take turns with changes, as with a lock file.

use std::fs::{File, OpenOptions, Permissions};
use std::io::{Read, Seek, SeekFrom};
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Result, ensure};
use rand::rngs::StdRng;
use rand::{Rng, RngExt};
use rustix::fs::{AtFlags, CWD, Timespec, Timestamps, UTIME_NOW, utimensat};

use super::history::{Effect, History, Look, Times};
use super::{Place, lock, pause};

/// The file does not get much longer than this. It has a few pages.
const BYTES_MAX: usize = 20_000;
const WRITE_BYTES_MAX: usize = 6_000;

/// One file, and what has happened to it.
pub(crate) struct Bytes {
    history: Mutex<History>,
    turn: Mutex<()>,
}

impl Bytes {
    pub(crate) fn start(place: &Place) -> Result<Self> {
        drop(File::create(place.path(0))?);
        if place.fast[0] {
            File::open(place.path(0))?.sync_all()?;
        }
        Ok(Self { history: Mutex::new(History::new(0)), turn: Mutex::default() })
    }
}

/// A program on one mount.
pub(crate) struct Program<'a> {
    pub(crate) file: &'a Bytes,
    pub(crate) mount: usize,
    pub(crate) path: PathBuf,
    /// Whether `close` does not wait until the data is stored.
    pub(crate) is_fast: bool,
    /// See [`Look::delay`].
    pub(crate) delay: Duration,
    /// A descriptor that stays open, and when it was opened.
    pub(crate) kept: Option<(File, Instant)>,
}

impl Program<'_> {
    /// Makes a random call, and judges what it shows.
    pub(crate) fn step(&mut self, dice: &mut StdRng) -> Result<()> {
        match dice.random_range(0..20) {
            0..=4 => self.change(dice),
            5..=8 => self.read_new(),
            9..=13 => self.read_kept(dice),
            14..=16 => self.look(&|| Ok(std::fs::metadata(&self.path)?)),
            17 => self.list(),
            _ => {
                pause(dice, 700);
                Ok(())
            }
        }
    }

    fn seen(&self, opened: Option<Instant>, began: Instant) -> Look {
        Look { mount: self.mount, delay: self.delay, opened, began, ended: Instant::now() }
    }
    fn read_new(&self) -> Result<()> {
        let opened = Instant::now();
        let mut file = File::open(&self.path)?;
        let (began, mut content) = (Instant::now(), Vec::new());
        file.read_to_end(&mut content)?;
        lock(&self.file.history).check_bytes(&self.seen(Some(opened), began), 0, BYTES_MAX * 2, &content)
    }
    fn read_kept(&mut self, dice: &mut StdRng) -> Result<()> {
        if self.kept.is_none() || dice.random_ratio(1, 12) {
            let opened = Instant::now();
            self.kept = Some((File::open(&self.path)?, opened));
        }
        let Some((file, opened)) = &self.kept else { return Ok(()) };
        let (start, mut part) = (dice.random_range(0..BYTES_MAX), vec![0; dice.random_range(1..8_000)]);
        let began = Instant::now();
        let count = file.read_at(&mut part, start as u64)?;
        let look = self.seen(Some(*opened), began);
        lock(&self.file.history).check_bytes(&look, start, part.len(), part.get(..count).unwrap_or_default())
    }
    fn look(&self, metadata: &dyn Fn() -> Result<std::fs::Metadata>) -> Result<()> {
        let began = Instant::now();
        let found = metadata()?;
        let look = self.seen(None, began);
        let times = Times { modified: found.modified()?, changed: changed(&found) };
        let mut history = lock(&self.file.history);
        history.check_length(&look, usize::try_from(found.len())?)?;
        history.check_times(&look, times)
    }
    /// Lists the directory as `ls` and file managers do, which tells the kernel lengths, too.
    fn list(&self) -> Result<()> {
        let directory = self.path.parent().unwrap_or(Path::new("/"));
        ensure!(
            std::fs::read_dir(directory)?.flatten().any(|entry| entry.path() == self.path),
            "not in the list"
        );
        Ok(())
    }

    /// Opens the file, changes it a few times and closes it, unless another program does so.
    fn change(&mut self, dice: &mut StdRng) -> Result<()> {
        let Ok(_turn) = self.file.turn.try_lock() else { return Ok(()) };
        if dice.random_ratio(1, 4) {
            return self.set_attributes(dice);
        }
        let file = OpenOptions::new().read(true).write(true).open(&self.path)?;
        for _ in 0..dice.random_range(1..4) {
            let length = lock(&self.file.history).length;
            let end = usize::try_from((&file).seek(SeekFrom::End(0))?)?;
            ensure!(end == length, "mount {}: the file ends at {end} instead of {length}", self.mount);
            let effect = self.choose(dice, length);
            let number = lock(&self.file.history).begin(self.mount, effect.clone());
            match &effect {
                Effect::Write(start, bytes) => file.write_all_at(bytes, *start as u64)?,
                Effect::Cut(length) => file.set_len(*length as u64)?,
                Effect::Attributes(_) => {}
            }
            lock(&self.file.history).returned(number);
            if dice.random_ratio(1, 3) {
                self.look(&|| Ok(file.metadata()?))?;
            }
            pause(dice, 150);
        }
        if self.is_fast || dice.random_ratio(1, 5) {
            let synced = file.sync_all();
            if synced.is_err() {
                lock(&self.file.history).failed(self.mount);
            }
            synced?;
        }
        drop(file);
        lock(&self.file.history).stored(self.mount);
        Ok(())
    }
    fn choose(&self, dice: &mut StdRng, length: usize) -> Effect {
        if length > BYTES_MAX || dice.random_ratio(1, 8) {
            return Effect::Cut(dice.random_range(0..=length / 2));
        }
        let start = if dice.random() { length } else { dice.random_range(0..=length) };
        let mut bytes = vec![0; dice.random_range(1..WRITE_BYTES_MAX)];
        dice.fill_bytes(&mut bytes);
        Effect::Write(start, bytes)
    }
    fn set_attributes(&self, dice: &mut StdRng) -> Result<()> {
        let chosen =
            SystemTime::UNIX_EPOCH + Duration::from_nanos(dice.random_range(1..1_000_000_000_000_000_000));
        let way = dice.random_range(0..4);
        let effect = Effect::Attributes((way == 0).then_some(chosen));
        let number = lock(&self.file.history).begin(self.mount, effect);
        match way {
            0 => File::open(&self.path)?.set_modified(chosen)?,
            1 => {
                let now = Timespec { tv_sec: 0, tv_nsec: UTIME_NOW };
                utimensat(
                    CWD,
                    &self.path,
                    &Timestamps { last_access: now, last_modification: now },
                    AtFlags::empty(),
                )?;
            }
            2 => {
                std::fs::set_permissions(&self.path, Permissions::from_mode(dice.random_range(0o600..0o700)))?
            }
            _ => {
                let other = self.path.with_extension("link");
                std::fs::hard_link(&self.path, &other)?;
                std::fs::remove_file(&other)?;
            }
        }
        lock(&self.file.history).returned(number);
        Ok(())
    }
}

/// The time of the last change of content or attributes.
fn changed(metadata: &std::fs::Metadata) -> SystemTime {
    use std::os::unix::fs::MetadataExt;
    let nanoseconds = metadata.ctime().unsigned_abs() * 1_000_000_000 + metadata.ctime_nsec().unsigned_abs();
    SystemTime::UNIX_EPOCH + Duration::from_nanos(nanoseconds)
}
