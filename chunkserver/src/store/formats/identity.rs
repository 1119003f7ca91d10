//! The identity file of a directory: which server of which cluster it belongs to.
//!
//! `identity` is two lines: `gfs-chunkserver FORMAT CRC32` and JSON, whose checksum is in the first line. A
//! copy of the directory has the same identity: the copy may replace the original, but the masters refuse the
//! copy while the original runs. A directory with a cluster but no server id is *detached*: it joins any server of this
//! cluster that is started with it.
//!
//! Format 4 adds `volumes`. An older release must not open such a directory: it would report the replicas of the
//! volumes to the root group. Nor one of format 5, whose replicas may share files: it would cut these to the shorter replica.
//! Nor one of format 6, which may have shards: it would serve a replica although a newer shard lies beside it.
//!
//! The checksum leaves out FORMAT, so only the second copy shows a flipped bit there. A later format should include its number in the
//! checksum: otherwise a flipped bit in its copy lets this release open it.

use std::io;
use std::path::Path;

use gfs_proto::files::replace_file_in;
use gfs_proto::id::{ClusterId, ServerId, Uuid};
use gfs_proto::volume::Volume;
use gfs_proto::{fault, pb};
use serde::{Deserialize, Serialize};

use super::records::{
    FORMAT, FORMAT_WITHOUT_LINKS, FORMAT_WITHOUT_PACKS, FORMAT_WITHOUT_SHARDS, FORMAT_WITHOUT_VOLUMES,
};
use super::second_copy;
use crate::store::files::{File, Files, Open};
use crate::store::types::error::{Error, Result};

pub(crate) const NAME: &str = "identity";
pub(crate) const NAME_OF_COPY: &str = "identity.copy";
const TEMPORARY: &str = "identity.new";
const TITLE: &str = "gfs-chunkserver";
/// Enough for all volumes with the longest paths and addresses.
const BYTES_MAX: u64 = 16 << 20;
/// Maximum number of addresses that are stored with a volume.
pub(crate) const VOLUME_MASTERS_MAX: usize = 64;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct IdentityFile {
    /// The server's uuid, the same in all its directories.
    pub(crate) uuid: Uuid,
    /// The directory's uuid.
    pub(crate) directory: Uuid,
    pub(crate) cluster: Option<ClusterId>,
    pub(crate) server: Option<ServerId>,
    /// The identity file's inode number, written only for older releases, which refuse a directory if the number
    /// has changed. This release ignores it, so that a directory can be copied.
    number: u64,
    /// The volumes whose replicas the directory may have, by number. None is ever taken out.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[serde(serialize_with = "write_volumes", deserialize_with = "read_volumes")]
    pub(crate) volumes: Vec<Volume>,
    /// Whether the directory has format 3 or higher. The format is in the first line.
    #[serde(skip)]
    pub(crate) allows_packs: bool,
    /// Whether it has format 5 or higher.
    #[serde(skip)]
    pub(crate) has_links: bool,
    /// Whether it has format 6 or higher.
    #[serde(skip)]
    pub(crate) has_shards: bool,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct VolumeEntry {
    number: u32,
    cluster: String,
    path: String,
    masters: Vec<String>,
    /// `VolumeState` of `proto/proto/common.proto`.
    state: i32,
    serial: u64,
}

fn write_volumes<S: serde::Serializer>(volumes: &[Volume], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(volumes.iter().map(|volume| {
        let pb::Volume { number, path, cluster, masters, state, serial } = volume.into();
        VolumeEntry { number, cluster, path, masters, state, serial }
    }))
}

fn read_volumes<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Vec<Volume>, D::Error> {
    let parse = |VolumeEntry { number, cluster, path, masters, state, serial }| {
        Volume::try_from(&pb::Volume { number, path, cluster, masters, state, serial }).ok()
    };
    let volumes: Option<Vec<Volume>> = Vec::deserialize(deserializer)?.into_iter().map(parse).collect();
    let volumes = volumes.filter(|volumes| volumes.is_sorted_by(|one, next| one.group < next.group));
    volumes.ok_or_else(|| serde::de::Error::custom("the list of volumes is invalid"))
}

impl IdentityFile {
    pub(crate) fn new(uuid: Uuid, directory: Uuid, registered: Option<(ClusterId, ServerId)>) -> Self {
        let (cluster, server) = registered.unzip();
        Self {
            uuid,
            directory,
            cluster,
            server,
            number: 0,
            volumes: Vec::new(),
            allows_packs: false,
            has_links: false,
            has_shards: false,
        }
    }
    pub(crate) fn with_registration(self, registered: Option<(ClusterId, ServerId)>) -> Self {
        let (cluster, server) = registered.unzip();
        Self { cluster, server, ..self }
    }
    /// `uuid` becomes that of a new server, unless the directory joins an existing one.
    pub(crate) fn detached(self, uuid: Uuid) -> Self {
        Self { uuid, server: None, ..self }
    }
    pub(crate) fn is_detached(&self) -> bool {
        self.cluster.is_some() && self.server.is_none()
    }
    pub(crate) fn registration(&self) -> Option<(ClusterId, ServerId)> {
        self.cluster.zip(self.server)
    }

    pub(crate) fn load(files: &dyn Files, directory: &Path) -> Result<Option<Self>> {
        let failed = |error: io::Error| Error::failed(directory, "reading the file `identity`", &error);
        let names = files.list(directory).map_err(failed)?;
        let is_copy = |name: &str| {
            name.strip_suffix(second_copy::SUFFIX) == Some(NAME) && super::table::is_among(&names)
        };
        if !names.iter().any(|name| name == NAME || is_copy(name)) {
            return Ok(None);
        }
        if let Some(identity) = Self::read_despite_flipped_bit(files, directory) {
            return Ok(Some(identity));
        }
        second_copy::read_either(&directory.join(NAME), |path| Self::read(files, directory, path)).map(Some)
    }

    /// `None` unless the file and its copy differ in one bit. No write leaves them like that: a new file has another inode number,
    /// and so another checksum. If both are valid, the higher format wins, because it only keeps older releases out.
    fn read_despite_flipped_bit(files: &dyn Files, directory: &Path) -> Option<Self> {
        let [file, copy] = [NAME, NAME_OF_COPY].map(|name| read_bytes(files, &directory.join(name)).ok());
        let (file, copy) = file.zip(copy).filter(|(file, copy)| file.len() == copy.len())?;
        let flipped: u32 = file.iter().zip(&copy).map(|(one, other)| (one ^ other).count_ones()).sum();
        if flipped != 1 {
            return None;
        }
        tracing::warn!(disk = %directory.display(), "damaged file found: `identity` and its second copy differ");
        let valid = [file, copy].into_iter().filter_map(|bytes| Self::parse(directory, &bytes).ok());
        valid.max_by_key(|identity| (identity.has_shards, identity.has_links, identity.allows_packs))
    }

    fn read(files: &dyn Files, directory: &Path, path: &Path) -> Result<Self> {
        let failed = |error: io::Error| Error::failed(directory, "reading the file `identity`", &error);
        Self::parse(directory, &read_bytes(files, path).map_err(failed)?)
    }

    /// Writes the identity if the file is damaged or says something else. Renews its copy, which an older release may have left.
    pub(crate) fn save_if_changed(&self, files: &dyn Files, directory: &Path) -> Result<()> {
        let path = directory.join(NAME);
        if !Self::read(files, directory, &path).is_ok_and(|saved| saved == *self) {
            return self.save(files, directory);
        }
        second_copy::write(files, &path);
        Ok(())
    }

    pub(crate) fn parse(directory: &Path, bytes: &[u8]) -> Result<Self> {
        let disk = || directory.display().to_string();
        let damaged = || Error::Damaged { disk: disk(), what: format!("the file `{NAME}`") };
        let text = std::str::from_utf8(bytes).map_err(|_| damaged())?;
        let (head, body) = text.split_once('\n').ok_or_else(damaged)?;
        let mut words = head.split(' ');
        if words.next() != Some(TITLE) {
            return Err(damaged());
        }
        let found: u32 = words.next().and_then(|word| word.parse().ok()).ok_or_else(damaged)?;
        if found > FORMAT {
            return Err(Error::NewerFormat { disk: disk(), found, known: FORMAT });
        }
        if words.next() != Some(&format!("{:08x}", crc32fast::hash(body.as_bytes()))) {
            return Err(damaged());
        }
        let identity: Self = serde_json::from_str(body).map_err(|_| damaged())?;
        let has_links = found > FORMAT_WITHOUT_LINKS;
        if !has_links && identity.volumes.is_empty() == (found > FORMAT_WITHOUT_VOLUMES) {
            return Err(damaged());
        }
        let has_shards = found > FORMAT_WITHOUT_SHARDS;
        Ok(Self { allows_packs: found > FORMAT_WITHOUT_PACKS, has_links, has_shards, ..identity })
    }

    /// The content of the file.
    pub(crate) fn encode(&self) -> serde_json::Result<String> {
        // Guard format_raised_early: a server without volumes can go back to an older release.
        let format = match (self.volumes.is_empty(), self.allows_packs) {
            _ if self.has_shards => FORMAT,
            _ if self.has_links => FORMAT_WITHOUT_SHARDS,
            (false, _) => FORMAT_WITHOUT_LINKS,
            (true, true) => FORMAT_WITHOUT_VOLUMES,
            (true, false) => FORMAT_WITHOUT_PACKS,
        };
        let body = serde_json::to_string(self)? + "\n";
        Ok(format!("{TITLE} {format} {:08x}\n{body}", crc32fast::hash(body.as_bytes())))
    }

    /// Stores cluster and server id. Writes the file first: if that fails, the ids in memory stay unset, and
    /// the caller tries again.
    pub(crate) fn register(
        &mut self,
        registered: (ClusterId, ServerId),
        files: &dyn Files,
        directory: &Path,
    ) -> Result<()> {
        let known = self.clone().with_registration(Some(registered));
        known.save(files, directory)?;
        *self = known;
        Ok(())
    }

    /// Writes the identity, durably.
    pub(crate) fn save(&self, files: &dyn Files, directory: &Path) -> Result<()> {
        let content = |file: &dyn File| {
            Ok(Self { number: file.inode_number()?, ..self.clone() }.encode()?.into_bytes())
        };
        let path = directory.join(NAME);
        let before_rename = || {
            second_copy::remove(files, &path)?;
            fault::try_at("store::identity::before_rename")
        };
        replace_file_in(files, &path, &directory.join(TEMPORARY), content, before_rename)
            .map_err(|error| Error::failed(directory, "writing the file `identity`", &error))?;
        second_copy::write(files, &path);
        Ok(())
    }
}

fn read_bytes(files: &dyn Files, path: &Path) -> io::Result<Vec<u8>> {
    let file = files.open(path, Open::Existing)?;
    let mut bytes = vec![0; usize::try_from(file.len()?.min(BYTES_MAX)).unwrap_or(0)];
    let read = file.read_at(&mut bytes, 0)?;
    bytes.truncate(read);
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use gfs_memory_files::MemoryFiles;
    use gfs_proto::random::SeededRandom;

    use super::*;

    /// A power cut during a rename can leave both names on one file. Writing the next identity must not
    /// damage this file.
    #[test]
    fn interrupted_rename_does_not_damage_the_identity() {
        let directory = Path::new("/disk");
        let uuid = Uuid::from_bytes([1; 16]);
        let registered = |server| Some((ClusterId::from_bytes([2; 16]), ServerId::from_raw(server)));
        let save = |files: &MemoryFiles, server| {
            IdentityFile::new(uuid, uuid, registered(server)).save(files, directory)
        };
        let mut torn = 0;
        for (first, seed, second) in (1..10)
            .flat_map(|first| (0..8).flat_map(move |seed| (1..10).map(move |second| (first, seed, second))))
        {
            let files = MemoryFiles::new(1 << 20);
            files.create_directory(directory).unwrap();
            save(&files, 1).unwrap();
            files.die_after(first);
            save(&files, 2).unwrap_or_default();
            files.cut_power(&SeededRandom::new(seed));
            let names = files.list(directory).unwrap();
            let known = IdentityFile::load(&files, directory).unwrap().unwrap();
            torn += u32::from(known.registration() == registered(2) && names.contains(&TEMPORARY.to_owned()));
            files.die_after(second);
            save(&files, 3).unwrap_or_default();
            files.kill();
            let known = IdentityFile::load(&files, directory);
            assert!(
                matches!(known, Ok(Some(_))),
                "{first} changes, power cut (seed {seed}), {second} changes: {known:?}"
            );
        }
        assert!(torn > 0, "no power cut left two names");
    }
}
