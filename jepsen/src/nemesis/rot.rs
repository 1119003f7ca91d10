//! Corrupts chunk files of a running server, and finds out what became of each corruption.

use std::fs::{self, File, OpenOptions};
use std::io::{Read, Seek, SeekFrom};
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use gfs_proto::id::ChunkHandle;
use gfs_tests::{Cluster, Role};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IteratorRandom;

use super::Nemesis;

/// Time between two corruptions, and their number in one fault.
const ROT_MS: Range<u64> = 50..600;
const SPOTS: Range<u32> = 1..12;
/// Bytes that are zeroed at a time: a page.
const ZEROED_BYTES: u64 = 4096;
/// What a server logs when it finds damage.
const MISMATCH: &str = "checksum mismatch";

/// Damage done to a chunk file.
#[derive(Clone, Debug)]
pub(crate) struct Corruption {
    path: PathBuf,
    /// Inode number: another file may get the same name later.
    number: u64,
    /// The handle of the chunk.
    handle: u64,
    what: &'static str,
    at: u64,
    /// The bytes that replaced the old ones at `at`; empty if the end of the file was cut off.
    bytes: Vec<u8>,
    /// The server's log, and its length when the file was damaged.
    log: PathBuf,
    log_bytes: u64,
}

/// What became of a corruption.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Fate {
    /// The server has logged the damage.
    Found,
    /// The damage was overwritten, or its file was deleted, before it was noticed.
    Gone,
    /// The damage is still there, and the server has not noticed it.
    Hidden,
}

impl Corruption {
    /// Damages a server's file of a chunk; `None` if the file is gone or its content didn't change.
    /// With `within`, only these bytes may change.
    pub(crate) fn inflict(
        cluster: &Cluster,
        server: &str,
        path: PathBuf,
        within: Option<Range<u64>>,
        dice: &mut StdRng,
    ) -> Result<Option<Self>> {
        // The file may have been deleted.
        let Ok(file) = OpenOptions::new().read(true).write(true).open(&path) else { return Ok(None) };
        let log = cluster.directory().join("logs").join(format!("{server}.log"));
        let log_bytes = fs::metadata(&log)?.len();
        let number = file.metadata()?.ino();
        let handle =
            handle_of(&path).with_context(|| format!("{} is not named like a chunk file", path.display()))?;
        let spoilt = spoil(&file, within, dice)?;
        Ok(spoilt.map(|(what, at, bytes)| Self { path, number, handle, what, at, bytes, log, log_bytes }))
    }

    /// The handle of the damaged chunk.
    pub(crate) fn handle(&self) -> u64 {
        self.handle
    }

    /// The first damaged byte.
    pub(crate) fn offset(&self) -> u64 {
        self.at
    }

    /// Finds out what became of the corruption.
    pub(crate) fn fate(&self) -> Result<Fate> {
        if self.is_logged()? {
            return Ok(Fate::Found);
        }
        let Ok(file) = File::open(&self.path) else { return Ok(Fate::Gone) };
        let length = file.metadata()?.len();
        if file.metadata()?.ino() != self.number {
            return Ok(Fate::Gone);
        }
        let stands = if self.bytes.is_empty() { length <= self.at } else { self.is_in(&file) };
        Ok(if stands { Fate::Hidden } else { Fate::Gone })
    }

    /// Whether a client has since written just the bytes of the damage, as happens with a counter. All other replicas then have them.
    pub(crate) fn was_written_since(&self, cluster: &Cluster) -> bool {
        let (servers, handle) = (cluster.names(Role::Chunkserver), ChunkHandle::from_raw(self.handle));
        self.is_in_all_others(
            servers.iter().filter_map(|server| chunk_file(cluster, server, handle).ok()?).collect(),
        )
    }

    fn is_in_all_others(&self, mut replicas: Vec<PathBuf>) -> bool {
        replicas.retain(|path| *path != self.path);
        let has_bytes = |path| File::open(path).is_ok_and(|file| self.is_in(&file));
        !self.bytes.is_empty() && !replicas.is_empty() && replicas.iter().all(has_bytes)
    }

    fn is_in(&self, file: &File) -> bool {
        let mut now = vec![0; self.bytes.len()];
        file.read_exact_at(&mut now, self.at).is_ok() && now == self.bytes
    }

    /// Whether the server has logged damage of this chunk since the corruption.
    fn is_logged(&self) -> Result<bool> {
        let mut since = Vec::new();
        let mut log = File::open(&self.log).with_context(|| self.log.display().to_string())?;
        log.seek(SeekFrom::Start(self.log_bytes))?;
        log.read_to_end(&mut since)?;
        let name = format!("handle={}", ChunkHandle::from_raw(self.handle));
        let text = String::from_utf8_lossy(&since);
        let mut mismatches = text.lines().filter(|line| line.contains(MISMATCH));
        Ok(mismatches.any(|line| line.split_whitespace().any(|word| word == name)))
    }
}
impl std::fmt::Display for Corruption {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} at offset {} of {}", self.what, self.at, self.path.display())
    }
}

/// The handle in the name of a chunk file.
fn handle_of(path: &Path) -> Option<u64> {
    let (handle, _) = path.file_name()?.to_str()?.split_once('-')?;
    u64::from_str_radix(handle, 16).ok()
}

/// A server's chunk files. The server may delete some of them before the caller opens them.
fn chunk_files(cluster: &Cluster, server: &str) -> Result<impl Iterator<Item = PathBuf>> {
    let files = fs::read_dir(cluster.data_of(server).join("chunks"))?;
    Ok(files.filter_map(|entry| Some(entry.ok()?.path())))
}

/// The file of a server's replica of a chunk, if the server has one.
pub(crate) fn chunk_file(cluster: &Cluster, server: &str, chunk: ChunkHandle) -> Result<Option<PathBuf>> {
    Ok(chunk_files(cluster, server)?.find(|path| handle_of(path) == Some(chunk.raw())))
}

/// Damages a file; returns the kind, offset and new bytes, or `None` if the content is the same.
fn spoil(
    file: &File,
    within: Option<Range<u64>>,
    dice: &mut StdRng,
) -> Result<Option<(&'static str, u64, Vec<u8>)>> {
    let length = file.metadata()?.len();
    let range = within.map_or(0..length, |within| within.start..within.end.min(length));
    if range.is_empty() {
        return Ok(None);
    }
    let at = dice.random_range(range.clone());
    let mut rest = vec![0; usize::try_from(range.end - at)?];
    let read = file.read_at(&mut rest, at)?;
    rest.truncate(read);
    let is_zero = |bytes: &[u8]| bytes.iter().all(|byte| *byte == 0);
    Ok(match dice.random_range(0..4) {
        0 => {
            rest.truncate(usize::try_from(ZEROED_BYTES)?);
            let zeros = vec![0; rest.len()];
            file.write_all_at(&zeros, at)?;
            (!is_zero(&rest)).then_some(("zeros", at, zeros))
        }
        1 if range.end == length => {
            file.set_len(at)?;
            // Reads beyond the end return zeros, so cutting off zeros changes nothing.
            (!is_zero(&rest)).then_some(("a lost end", at, Vec::new()))
        }
        _ => {
            let Some(byte) = rest.first() else { return Ok(None) };
            let flipped = vec![byte ^ (1 << dice.random_range(0..8))];
            file.write_all_at(&flipped, at)?;
            Some(("a flipped bit", at, flipped))
        }
    })
}

impl Nemesis<'_> {
    /// Flips bits, zeroes pages and cuts off ends in chunk files of a running server. It is always the same
    /// server, so that a good copy of everything remains. Each file is damaged once, because one logged
    /// mismatch counts for the whole file.
    pub(super) async fn rot(&mut self) -> Result<()> {
        let name = self
            .cluster
            .names(Role::Chunkserver)
            .first()
            .cloned()
            .context("the cluster has no chunkserver")?;
        for _ in 0..self.dice.random_range(SPOTS) {
            let Some(path) = self.any_undamaged_file(&name)? else { return Ok(()) };
            if let Some(corruption) = Corruption::inflict(self.cluster, &name, path, None, &mut self.dice)? {
                self.recorder.nemesis(&corruption.to_string())?;
                self.corruptions.push(corruption);
                self.struck();
            }
            self.wait(ROT_MS).await;
        }
        Ok(())
    }

    /// A chunk file that is still undamaged.
    fn any_undamaged_file(&mut self, server: &str) -> Result<Option<PathBuf>> {
        let spoiled: Vec<&Path> = self.corruptions.iter().map(|corruption| &*corruption.path).collect();
        let sound = chunk_files(self.cluster, server)?.filter(|path| !spoiled.contains(&&**path));
        Ok(sound.choose(&mut self.dice))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damage_is_reported_as_found_hidden_or_gone() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("00000000000000ff-3");
        let log = directory.path().join("log");
        assert_eq!(handle_of(&path), Some(255));
        let earlier = "WARN gfs: checksum mismatch handle=c255 block=1\n";
        fs::write(&log, earlier).unwrap();
        fs::write(&path, b"0123456789").unwrap();
        let number = fs::metadata(&path).unwrap().ino();
        let corruption = |at, bytes: &[u8]| Corruption {
            path: path.clone(),
            number,
            handle: 255,
            what: "a flipped bit",
            at,
            bytes: bytes.to_vec(),
            log: log.clone(),
            log_bytes: earlier.len() as u64,
        };
        assert_eq!(corruption(3, b"3").fate().unwrap(), Fate::Hidden);
        let (equal, different) = (directory.path().join("equal"), directory.path().join("different"));
        fs::write(&equal, b"0123").unwrap();
        fs::write(&different, b"0122").unwrap();
        assert!(corruption(3, b"3").is_in_all_others(vec![path.clone(), equal.clone()]));
        assert!(!corruption(3, b"3").is_in_all_others(vec![equal, different]), "damage that has spread");
        assert!(!corruption(3, b"3").is_in_all_others(vec![path.clone()]));
        assert_eq!(corruption(3, b"x").fate().unwrap(), Fate::Gone);
        assert_eq!(corruption(10, b"").fate().unwrap(), Fate::Hidden, "the file is still cut off");
        assert_eq!(corruption(5, b"").fate().unwrap(), Fate::Gone, "the file has grown again");
        fs::write(&log, format!("{earlier}WARN gfs: checksum mismatch handle=c25 block=1\n")).unwrap();
        assert_eq!(corruption(3, b"3").fate().unwrap(), Fate::Hidden, "another chunk");
        fs::write(&log, format!("{earlier}WARN gfs: checksum mismatch handle=c255\n")).unwrap();
        assert_eq!(corruption(3, b"3").fate().unwrap(), Fate::Found);
        fs::write(&log, earlier).unwrap();
        let other = Corruption { number: number + 1, ..corruption(3, b"3") };
        assert_eq!(other.fate().unwrap(), Fate::Gone, "another file of that name");
        fs::remove_file(&path).unwrap();
        assert_eq!(corruption(3, b"3").fate().unwrap(), Fate::Gone);
    }
}
