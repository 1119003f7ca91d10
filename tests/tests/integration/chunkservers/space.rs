//! The space on the disks agrees with a model and with `gfs df`, through writes, snapshots, repairs, moves and coding.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Result, ensure};
use gfs_client::fs::Gfs;
use gfs_proto::id::{EntryId, ServerId};
use gfs_tests::{Cluster, Role, Shape, TIMEOUT, eventually, explain_chunks, is_fully_coded};
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, IteratorRandom};
use rand::{RngExt, SeedableRng};

use crate::{json_lines, printed};

/// All offsets and lengths are multiples of this.
const UNIT: usize = 128 << 10;
const CHUNK_UNITS: usize = 16;
const FILE_UNITS_MAX: usize = 3 * CHUNK_UNITS;
const SERVERS: usize = 5;
/// Beside its log, a chunkserver has this much in directories and small files.
const OVERHEAD_BYTES: u64 = 256 << 10;
const SETTLE_TIMEOUT: Duration = Duration::from_secs(90);

/// The units that are stored once, for all chunks that begin with them. 0 is a hole, and other numbers fill their unit.
type Extent = Rc<RefCell<Vec<u8>>>;

/// A snapshot shares chunks. An append or a truncation makes a chunk that shares the extent, and an overwrite copies it.
#[derive(Clone, Default)]
struct Chunk {
    extent: Extent,
    length: usize,
    is_coded: bool,
}

struct File {
    id: EntryId,
    is_deleted: bool,
    chunks: Vec<Rc<RefCell<Chunk>>>,
}

impl File {
    fn units(&self) -> Vec<u8> {
        let of_chunk = |chunk: &Chunk| chunk.extent.borrow()[..chunk.length].to_vec();
        self.chunks.iter().flat_map(|chunk| of_chunk(&chunk.borrow())).collect()
    }
}

#[derive(Default)]
struct Model(BTreeMap<String, File>);

impl Model {
    /// For each extent, the longest chunk in it.
    fn extents(&self) -> BTreeMap<*const RefCell<Vec<u8>>, Chunk> {
        let mut chunks: Vec<_> =
            self.0.values().flat_map(|file| &file.chunks).map(|chunk| chunk.borrow().clone()).collect();
        chunks.sort_by_key(|chunk| chunk.length);
        chunks.into_iter().map(|chunk| (Rc::as_ptr(&chunk.extent), chunk)).collect()
    }

    fn bytes(&self) -> u64 {
        let stored = |chunk: &Chunk| {
            let units = chunk.extent.borrow()[..chunk.length].iter().filter(|unit| **unit != 0).count();
            units * if chunk.is_coded { 2 } else { 3 }
        };
        (self.extents().values().map(stored).sum::<usize>() * UNIT) as u64
    }

    /// The chunk at this index, made ready for a change from the unit `from` on.
    fn take_chunk(&mut self, path: &str, index: usize, from: usize) -> Chunk {
        let slot = &mut self.0.get_mut(path).unwrap().chunks[index];
        let chunk = std::mem::take(slot).borrow().clone();
        let others = self.extents().get(&Rc::as_ptr(&chunk.extent)).map_or(0, |longest| longest.length);
        if chunk.is_coded || others > from {
            let extent = Rc::new(RefCell::new(chunk.extent.borrow()[..chunk.length].to_vec()));
            return Chunk { extent, length: chunk.length, is_coded: false };
        }
        chunk
    }

    fn write(&mut self, path: &str, unit: usize, value: u8) {
        let (index, at) = (unit / CHUNK_UNITS, unit % CHUNK_UNITS);
        let chunks = &mut self.0.get_mut(path).unwrap().chunks;
        chunks.resize_with(chunks.len().max(index + 1), Rc::default);
        let length = chunks[index].borrow().length;
        let mut chunk = self.take_chunk(path, index, if at < length { 0 } else { length });
        chunk.length = length.max(at + 1);
        chunk.extent.borrow_mut().truncate(length);
        chunk.extent.borrow_mut().resize(chunk.length, 0);
        chunk.extent.borrow_mut()[at] = value;
        self.0.get_mut(path).unwrap().chunks[index] = Rc::new(RefCell::new(chunk));
    }

    fn truncate(&mut self, path: &str, units: usize) {
        self.0.get_mut(path).unwrap().chunks.truncate(units.div_ceil(CHUNK_UNITS));
        if let (index, length @ 1..) = (units / CHUNK_UNITS, units % CHUNK_UNITS) {
            let chunk = Chunk { length, ..self.take_chunk(path, index, usize::MAX) };
            self.0.get_mut(path).unwrap().chunks[index] = Rc::new(RefCell::new(chunk));
        }
    }
}

/// The space of all files below a directory, without a chunkserver's log. A file with several names counts once.
fn allocated(directory: &Path, seen: &mut BTreeSet<u64>) -> u64 {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let of_entry = |entry: std::fs::DirEntry| match entry.metadata() {
        Ok(_) if entry.file_name().to_string_lossy().starts_with("log-") => 0,
        Ok(found) if found.is_dir() => allocated(&entry.path(), seen),
        Ok(found) if seen.insert(found.ino()) => found.blocks() * 512,
        _ => 0,
    };
    entries.map(of_entry).sum()
}

struct Trial {
    cluster: Cluster,
    fs: Gfs,
    model: Model,
    random: StdRng,
    names: usize,
}

impl Trial {
    async fn start(seed: u64) -> Self {
        let shape =
            Shape { chunkservers: SERVERS, chunk_bytes: (CHUNK_UNITS * UNIT) as u64, ..Shape::default() };
        let cluster = Cluster::start(shape).await.unwrap();
        let fs = cluster.connect().await.unwrap();
        fs.admin().set_repair_rate(200_000_000).await.unwrap();
        fs.admin().set_lost_after(Duration::from_secs(5)).await.unwrap();
        Self { cluster, fs, model: Model::default(), random: StdRng::seed_from_u64(seed), names: 0 }
    }

    async fn add_file(&mut self, original: Option<&str>) -> String {
        self.names += 1;
        let path = format!("/f{}", self.names);
        match original {
            Some(original) => self.fs.copy(original, &path).await.unwrap(),
            None => drop(self.fs.create(&path).await.unwrap()),
        }
        let chunks = original.map_or(Vec::new(), |original| self.model.0[original].chunks.clone());
        let id = self.fs.attributes(&path).await.unwrap().id;
        self.model.0.insert(path.clone(), File { id, is_deleted: false, chunks });
        path
    }

    /// `None` appends.
    async fn write(&mut self, path: &str, offset: Option<usize>, units: usize) {
        let from = offset.unwrap_or_else(|| self.model.0[path].units().len());
        let values: Vec<u8> =
            (from..FILE_UNITS_MAX.min(from + units)).map(|_| self.random.random_range(1..=255)).collect();
        let file = self.fs.open(path).await.unwrap();
        for (unit, value) in (from..).zip(values) {
            match offset {
                Some(_) => file.write_at((unit * UNIT) as u64, vec![value; UNIT]).await.unwrap(),
                None => drop(file.append(vec![value; UNIT]).await.unwrap()),
            }
            self.model.write(path, unit, value);
        }
        file.flush().await.unwrap();
    }

    async fn change_a_file(&mut self) {
        let files = self.model.0.iter().filter(|(_, file)| !file.is_deleted);
        let chosen = files.map(|(path, file)| (path.clone(), file.units().len())).choose(&mut self.random);
        let units = self.random.random_range(1..=6);
        let Some((path, length)) = chosen.filter(|_| self.random.random_ratio(9, 10)) else {
            let path = self.add_file(None).await;
            return self.write(&path, None, 5 * units).await;
        };
        let inside = self.random.random_range(0..length.max(1));
        match self.random.random_range(0..10) {
            0 => self.write(&path, Some(inside), units).await,
            // A hole within the last chunk.
            1 => self.write(&path, Some((length + 2 * units).min(length | (CHUNK_UNITS - 1))), 1).await,
            2 | 3 => self.write(&path, None, units).await,
            4..=6 => {
                for _ in 0..units.div_ceil(2) {
                    self.add_file(Some(&path)).await;
                    self.write(&path, None, 1).await;
                }
            }
            7 => {
                self.fs.open(&path).await.unwrap().truncate((inside * UNIT) as u64).await.unwrap();
                self.model.truncate(&path, inside);
            }
            8 => {
                self.fs.remove(&path).await.unwrap();
                self.model.0.get_mut(&path).unwrap().is_deleted = true;
            }
            _ => {
                self.fs.remove(&path).forever().await.unwrap();
                self.model.0.remove(&path);
            }
        }
    }

    /// Waits until no replica's file has an end that nobody uses. An append before that copies the file, which the model can't know.
    ///
    /// The model says how long the replicas are, and the disks which of them share a file. That can differ between servers: if one
    /// has copied a replica instead of linking it, a later append or repair there can share a file where the model copies.
    async fn await_cut_ends(&self) {
        let are_cut = async || {
            let mut lengths = BTreeMap::new();
            for file in self.model.0.values() {
                for found in self.fs.admin().explain(file.id, 0).await?.chunks {
                    let chunk = file.chunks.get(found.index as usize);
                    lengths.extend(chunk.map(|chunk| (found.handle, (chunk.borrow().length * UNIT) as u64)));
                }
            }
            for name in self.cluster.names(Role::Chunkserver) {
                let mut by_inode = BTreeMap::<u64, Vec<_>>::new();
                for entry in std::fs::read_dir(self.cluster.data_of(&name).join("chunks"))?.flatten() {
                    let file = entry.file_name().to_string_lossy().into_owned();
                    let handle = u64::from_str_radix(
                        file.split(|c: char| !c.is_ascii_hexdigit()).next().unwrap(),
                        16,
                    )?;
                    let found = entry.metadata()?;
                    by_inode.entry(found.ino()).or_default().push((file, lengths.get(&handle), found.len()));
                }
                for names in by_inode.values() {
                    let Some(used) = names.iter().filter_map(|(_, used, _)| *used).max() else { continue };
                    let is_cut = names.iter().all(|(_, _, length)| length <= used);
                    ensure!(is_cut, "{name} has more than {used} bytes in the file of {names:?}");
                }
            }
            Ok(())
        };
        eventually("unused ends of files are freed", SETTLE_TIMEOUT, are_cut).await.unwrap();
    }

    fn run(&self, arguments: &[&str]) -> String {
        printed(&self.cluster.run_gfs(arguments).unwrap())
    }

    async fn choose_server(&mut self) -> (ServerId, String) {
        let servers = self.cluster.status().await.unwrap().servers;
        let server = servers.choose(&mut self.random).unwrap();
        (ServerId::from_raw(server.id), self.cluster.name_at(&server.address).unwrap())
    }

    async fn replace_a_disk(&mut self) {
        let (id, name) = self.choose_server().await;
        self.cluster.kill(&name).unwrap();
        self.cluster.empty_data(&name, false).unwrap();
        self.cluster.restart(&name).unwrap();
        let forget = async || Ok(self.fs.admin().forget_server(id, false).await?);
        eventually("the former server is forgotten", TIMEOUT, forget).await.unwrap();
    }

    async fn drain_a_server(&mut self) {
        let (id, _) = self.choose_server().await;
        self.run(&["server", "drain", &id.to_string()]);
        self.fs.admin().drain_server(id, true).await.unwrap();
    }

    async fn code_what_is_worth_it(&self) {
        self.run(&["set", "/", "code=2+2", "after=0s"]);
        for (path, _) in self.model.0.iter().filter(|(_, file)| !file.is_deleted) {
            let is_decided = async || {
                for chunk in explain_chunks(&self.fs, path).await? {
                    let stays =
                        ["too_short", "sparse", "shares_bytes", "turned_back"].contains(&&*chunk.coding);
                    ensure!(stays || is_fully_coded(&chunk), "{path}: {chunk:?}");
                }
                Ok(())
            };
            eventually("coding has ended", SETTLE_TIMEOUT, is_decided).await.unwrap();
        }
        self.run(&["set", "/", "after=1d"]);
    }

    /// The model takes from the cluster only which chunks are coded.
    async fn note_coded_chunks(&self) -> Result<()> {
        for file in self.model.0.values() {
            for found in self.fs.admin().explain(file.id, 0).await?.chunks {
                let Some(chunk) = file.chunks.get(found.index as usize) else { continue };
                let mut chunk = chunk.borrow_mut();
                if !found.code.is_empty() && !chunk.is_coded {
                    let units = chunk.extent.borrow().clone();
                    (chunk.extent, chunk.is_coded) = (Rc::new(RefCell::new(units)), true);
                }
            }
        }
        Ok(())
    }

    /// Waits until the three agree, and returns the answer of `gfs df`.
    async fn settle(&self, after: &str) -> serde_json::Value {
        let agree = async || {
            let status = self.cluster.status().await?;
            ensure!(status.counted && status.chunks_below_goal == 0, "{status:?}");
            self.note_coded_chunks().await?;
            let of_server = |name: &String| allocated(&self.cluster.data_of(name), &mut BTreeSet::new());
            let on_disks: u64 = self.cluster.names(Role::Chunkserver).iter().map(of_server).sum();
            let usage = json_lines(&self.cluster.run_gfs(&["df", "--usage", "--json"])?).remove(0);
            let part = |name: &str| usage[name].as_u64().unwrap_or(0);
            let reported = part("file_bytes") + part("version_bytes") + part("trash_bytes");
            let model = self.model.bytes();
            let is_near =
                |bytes: u64| bytes.abs_diff(on_disks) <= bytes / 10 + SERVERS as u64 * OVERHEAD_BYTES;
            ensure!(
                is_near(model) && is_near(reported) && usage["waiting_bytes"] == 0,
                "the disks have {on_disks} bytes, the model {model}, and df {reported}: {usage}"
            );
            Ok(usage)
        };
        eventually(&format!("the space adds up after {after}"), SETTLE_TIMEOUT, agree).await.unwrap()
    }

    async fn check_content(&self) {
        for (path, file) in self.model.0.iter().filter(|(_, file)| !file.is_deleted) {
            let wanted: Vec<u8> = file.units().into_iter().flat_map(|value| vec![value; UNIT]).collect();
            assert!(self.fs.read(path).await.unwrap() == wanted, "{path}");
        }
    }
}

/// `GFS_SEED` chooses other steps.
#[tokio::test(flavor = "multi_thread")]
async fn space_adds_up_after_random_changes() {
    let mut trial = Trial::start(std::env::var("GFS_SEED").map_or(1, |seed| seed.parse().unwrap())).await;
    for work in ["repair", "drain", "coding", "repair", "coding", "drain"] {
        for _ in 0..15 {
            trial.change_a_file().await;
            trial.await_cut_ends().await;
        }
        trial.settle("changes").await;
        let before = trial.model.bytes();
        match work {
            "repair" => trial.replace_a_disk().await,
            "drain" => trial.drain_a_server().await,
            _ => trial.code_what_is_worth_it().await,
        }
        trial.settle(work).await;
        assert!(trial.model.bytes() <= before, "{work} has multiplied data");
        trial.check_content().await;
    }
    for (path, _) in trial.model.0.iter().filter(|(_, file)| !file.is_deleted) {
        trial.fs.remove(path).await.unwrap();
    }
    let usage = trial.settle("deleting all").await;
    assert!(usage["file_bytes"] == 0 && usage["trash_bytes"] != 0, "{usage}");
    for file in std::mem::take(&mut trial.model.0).values() {
        trial.fs.remove_from_trash(file.id).await.unwrap();
    }
    trial.settle("emptying the trash").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn holes_and_snapshots_of_a_log_stay_small_through_repair() {
    let mut trial = Trial::start(1).await;
    let (log, image) = (trial.add_file(None).await, trial.add_file(None).await);
    for _ in 0..CHUNK_UNITS - 1 {
        trial.write(&log, None, 1).await;
        trial.add_file(Some(&log)).await;
    }
    for chunk in 1..=3 {
        trial.write(&image, Some(chunk * CHUNK_UNITS - 1), 1).await;
    }
    assert_eq!(trial.model.bytes(), 3 * (18 * UNIT) as u64);
    trial.settle("writing").await;
    trial.drain_a_server().await;
    trial.replace_a_disk().await;
    trial.settle("repair").await;
    trial.check_content().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn truncation_copies_no_chunk_and_frees_its_tail() {
    let mut trial = Trial::start(1).await;
    let path = trial.add_file(None).await;
    trial.write(&path, None, FILE_UNITS_MAX).await;
    trial.add_file(Some(&path)).await;
    for units in [FILE_UNITS_MAX - 1, 2 * CHUNK_UNITS - 1] {
        trial.fs.open(&path).await.unwrap().truncate((units * UNIT) as u64).await.unwrap();
        trial.model.truncate(&path, units);
        assert_eq!(trial.model.bytes(), 3 * (FILE_UNITS_MAX * UNIT) as u64);
        trial.settle("a truncation").await;
    }
    trial.fs.remove("/f2").forever().await.unwrap();
    trial.model.0.remove("/f2");
    trial.fs.open(&path).await.unwrap().truncate(UNIT as u64).await.unwrap();
    trial.model.truncate(&path, 1);
    trial.settle("the last truncation").await;
    trial.check_content().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn holder_of_a_deleted_file_is_named_until_it_closes_during_an_outage() {
    let mut trial = Trial::start(1).await;
    let path = trial.add_file(None).await;
    trial.write(&path, None, CHUNK_UNITS).await;
    let holder = trial.cluster.connect().patience(Duration::from_secs(2)).await.unwrap();
    let open = async || Ok(holder.open(&path).await?.hold().await?);
    let held = eventually("the file is open", TIMEOUT, open).await.unwrap();
    trial.fs.remove(&path).forever().await.unwrap();
    trial.model.0.clear();
    crate::until_printed(&trial.cluster, "df", &["6.0 MiB of deleted files are not freed"]).await;

    trial.cluster.kill("master-1").unwrap();
    held.release().await.unwrap_err();
    trial.cluster.restart("master-1").unwrap();
    trial.settle("the outage").await;
    holder.close().await;
}
