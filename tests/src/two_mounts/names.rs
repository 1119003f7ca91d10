//! Programs that make, replace, remove and look up names in one directory.

use std::fs::File;
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use rand::RngExt;
use rand::rngs::StdRng;

use super::history::{Look, Span};
use super::{lock, pause};

/// After a search in vain, a name may stay missing for this time.
const MISSING: Duration = Duration::from_millis(200);

/// What has happened to one name: each change, with the text of the file that has the name since.
#[derive(Debug, Default)]
pub(crate) struct Name {
    changes: Vec<(Span, Option<String>)>,
    /// When a program has last looked for the name in vain, on each mount.
    missed: [Option<Instant>; 2],
}

impl Name {
    fn present(&self) -> Option<&String> {
        self.changes.last().and_then(|(_, text)| text.as_ref())
    }
    /// Judges what a program has found under this name.
    fn check(&mut self, look: &Look, found: Option<&str>) -> Result<()> {
        // `look.opened` is the beginning of the look: stored names are found at once, removed ones stay for a moment.
        let must = |(span, text): &&(Span, Option<String>)| {
            let was_missed = self.missed[look.mount].is_some_and(|at| at + MISSING + look.delay > look.began);
            let is_at_once = text.is_some() && !was_missed;
            span.must_be_seen(&Look { opened: look.opened.filter(|_| is_at_once), ..*look })
        };
        let newest = self.changes.iter().filter(must).map(|(span, _)| span.began).max();
        let is_allowed = |(span, text): &(Span, Option<String>)| {
            let is_outdated = newest.is_some_and(|newest| span.returned.is_some_and(|at| at < newest));
            // A file that is being made may be empty.
            let was_being_made = text.is_some() && span.stored.is_none_or(|at| at > look.began);
            let is_it = text.as_deref() == found || (was_being_made && found == Some(""));
            span.began < look.ended && !is_outdated && is_it
        };
        let is_first = newest.is_none() && found.is_none();
        if !is_first && !self.changes.iter().any(is_allowed) {
            let last = self.changes.iter().rev().take(3).collect::<Vec<_>>();
            bail!("mount {} finds {found:?}; the last changes are {last:?}, {look:?}", look.mount);
        }
        if found.is_none() {
            self.missed[look.mount] = Some(look.ended);
        }
        Ok(())
    }
}

/// A program on one mount.
pub(crate) struct Program<'a> {
    /// One program at a time changes a name.
    pub(crate) names: &'a [(Mutex<Name>, Mutex<()>)],
    pub(crate) mount: usize,
    pub(crate) directory: PathBuf,
    pub(crate) is_fast: bool,
    /// See [`Look::delay`].
    pub(crate) delay: Duration,
}

impl Program<'_> {
    /// Makes, replaces, removes, looks up or lists names.
    pub(crate) fn step(&self, dice: &mut StdRng) -> Result<()> {
        let number = dice.random_range(0..self.names.len());
        let Some((name, turn)) = self.names.get(number) else { return Ok(()) };
        let path = self.directory.join(number.to_string());
        match dice.random_range(0..10) {
            0..=2 => {
                let Ok(_turn) = turn.try_lock() else { return Ok(()) };
                if lock(name).present().is_some() && dice.random() {
                    self.remove(name, &path)
                } else {
                    self.make(name, &path, dice)
                }
            }
            3..=6 => self.find(name, &path),
            7 => {
                std::fs::read_dir(&self.directory)?.count();
                Ok(())
            }
            _ => {
                pause(dice, 400);
                Ok(())
            }
        }
    }

    fn find(&self, name: &Mutex<Name>, path: &Path) -> Result<()> {
        let mut began = Instant::now();
        let found = loop {
            match std::fs::read_to_string(path) {
                Err(error) if error.kind() == ErrorKind::NotFound => break None,
                // Others replace the file all the time.
                Err(error) if error.kind() == ErrorKind::StaleNetworkFileHandle => began = Instant::now(),
                found => break Some(found?),
            }
        };
        let look =
            Look { mount: self.mount, delay: self.delay, opened: Some(began), began, ended: Instant::now() };
        lock(name).check(&look, found.as_deref())
    }
    fn begin(&self, name: &Mutex<Name>, text: Option<String>) {
        lock(name).changes.push((Span::begin(self.mount), text));
    }
    fn end(&self, name: &Mutex<Name>) {
        if let Some((span, _)) = lock(name).changes.last_mut() {
            span.returned = Some(Instant::now());
            span.stored = span.returned;
        }
    }

    /// Makes a file with `O_EXCL`, or writes a file and gives it the name.
    fn make(&self, name: &Mutex<Name>, path: &Path, dice: &mut StdRng) -> Result<()> {
        let (text, there) = (dice.random::<u64>().to_string(), lock(name).present().is_some());
        let save = |mut file: File| -> Result<()> {
            file.write_all(text.as_bytes())?;
            if self.is_fast { Ok(file.sync_all()?) } else { Ok(()) }
        };
        if dice.random() {
            let new = path.with_extension(format!("new{}", self.mount));
            save(File::create(&new)?)?;
            self.begin(name, Some(text.clone()));
            std::fs::rename(&new, path)?;
        } else {
            self.begin(name, Some(text.clone()));
            let made = match File::create_new(path) {
                // The kernel may remember a name that another host has removed.
                Err(error) if error.kind() == ErrorKind::AlreadyExists => {
                    lock(name).changes.pop();
                    return Ok(());
                }
                made => made?,
            };
            ensure!(!there, "mount {}: O_EXCL has made a name that exists", self.mount);
            save(made)?;
        }
        self.end(name);
        Ok(())
    }
    fn remove(&self, name: &Mutex<Name>, path: &Path) -> Result<()> {
        self.begin(name, None);
        match std::fs::remove_file(path) {
            // This mount may have looked for the name in vain a moment ago.
            Err(error) if error.kind() == ErrorKind::NotFound => {
                lock(name).changes.pop();
                self.find(name, path)
            }
            removed => {
                removed?;
                self.end(name);
                Ok(())
            }
        }
    }
}
