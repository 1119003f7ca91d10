//! The five rules of the copy engine (`cli/src/copy/mod.rs`), while copies are paused and killed at random and their source changes.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::{Duration, SystemTime};

use anyhow::ensure;
use gfs_client::fs::{Changes, Gfs, Versioning};
use gfs_tests::{Cluster, Shape, TIMEOUT, eventually};
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, IteratorRandom};
use rand::{RngExt, SeedableRng};
use rustix::process::{Pid, Signal, kill_process};

use super::sync::script;

const ROUNDS: usize = 8;
const STEPS_MAX: usize = 60;

/// The mode of each entry by its path, and the content of a file.
type Scan = BTreeMap<String, (u32, Option<Vec<u8>>)>;

enum Tree {
    Local(PathBuf),
    Cluster(Gfs, String),
}

fn scan_local(top: &Path, below: &str, scan: &mut Scan) {
    for entry in top.join(below.trim_start_matches('/')).read_dir().unwrap().map(Result::unwrap) {
        let (Some(name), metadata) = (entry.file_name().into_string().ok(), entry.metadata().unwrap()) else {
            continue;
        };
        let (path, content) =
            (format!("{below}/{name}"), metadata.is_file().then(|| std::fs::read(entry.path()).unwrap()));
        scan.insert(path.clone(), (metadata.mode() & 0o777, content));
        if metadata.is_dir() {
            scan_local(top, &path, scan);
        }
    }
}

impl Tree {
    async fn new(cluster: &Cluster, is_local: bool, name: &str) -> Self {
        let tree = match is_local {
            true => Self::Local(cluster.directory().join(name)),
            false => Self::Cluster(cluster.connect().await.unwrap(), format!("/{name}")),
        };
        tree.make_directory("", 0o755).await;
        tree
    }

    fn argument(&self, command: &str) -> String {
        match self {
            Self::Local(path) => path.display().to_string(),
            Self::Cluster(_, path) if command.starts_with("sync") => format!("gfs://{path}"),
            Self::Cluster(_, path) => path.clone(),
        }
    }

    async fn scan(&self) -> Scan {
        let mut scan = Scan::new();
        match self {
            Self::Local(top) => scan_local(top, "", &mut scan),
            Self::Cluster(fs, top) => {
                for found in fs.find(top).await.unwrap().into_iter().filter(|found| found.path != "/") {
                    // A request of the paused command may still remove a file.
                    match if found.attributes.is_file() {
                        fs.read(found.attributes.id).await.map(Some)
                    } else {
                        Ok(None)
                    } {
                        Ok(content) => {
                            drop(scan.insert(found.path, (found.attributes.mode, content.map(Vec::from))))
                        }
                        Err(error) => assert!(
                            !fs.exists(format!("{top}{}", found.path)).await.unwrap()
                                || error.kind() == gfs_client::fs::ErrorKind::NotFound,
                            "{error}"
                        ),
                    }
                }
            }
        }
        scan
    }

    async fn make_directory(&self, path: &str, mode: u32) {
        match self {
            Self::Local(top) => {
                std::fs::DirBuilder::new().mode(mode).create(format!("{}{path}", top.display())).unwrap()
            }
            Self::Cluster(fs, top) => drop(fs.create_dir(format!("{top}{path}")).mode(mode).await.unwrap()),
        }
    }

    /// Makes a new file. Each has another length or time than all before.
    async fn write(&self, path: &str, mode: u32, content: Vec<u8>) {
        match self {
            Self::Local(top) => {
                let new = top.with_extension("new");
                std::fs::write(&new, content).unwrap();
                std::fs::File::open(&new).unwrap().set_modified(SystemTime::now()).unwrap();
                std::fs::set_permissions(&new, PermissionsExt::from_mode(mode)).unwrap();
                std::fs::rename(new, format!("{}{path}", top.display())).unwrap();
            }
            Self::Cluster(fs, top) => {
                let changes = Changes::new().mode(mode).modified(SystemTime::now());
                fs.write(format!("{top}{path}"), content).fresh().changes(changes).await.unwrap();
            }
        }
    }

    /// False if the file is gone: a paused run may have sent its removal already.
    async fn replace_if_present(&self, path: &str, content: &[u8]) -> bool {
        let Self::Cluster(fs, top) = self else {
            self.write(path, 0o644, content.to_vec()).await;
            return true;
        };
        let (path, changes) =
            (format!("{top}{path}"), Changes::new().mode(0o644).modified(SystemTime::now()));
        let Ok(old) = fs.attributes(&path).await else { return false };
        fs.write(path, content.to_vec()).if_id(old.id).fresh().changes(changes).await.is_ok()
    }

    async fn remove(&self, path: &str) {
        match self {
            Self::Local(top) => {
                let path = format!("{}{path}", top.display());
                std::fs::remove_file(&path).or_else(|_| std::fs::remove_dir_all(&path)).unwrap();
            }
            Self::Cluster(fs, top) => fs.remove(format!("{top}{path}")).recursive().await.unwrap(),
        }
    }
}

fn is_open_to_all(scan: &Scan, path: &str, mode: u32) -> bool {
    mode & 0o044 != 0
        && path
            .match_indices('/')
            .skip(1)
            .all(|(end, _)| scan.get(&path[..end]).is_none_or(|(mode, _)| mode & 0o011 != 0))
}

/// Replaces or removes one entry, and returns its path. The content of a file says whether it is private, and how long it is.
async fn change(tree: &Tree, scan: &mut Scan, random: &mut StdRng, keeps_kinds: bool) -> String {
    let directories = scan.iter().filter(|(_, (_, content))| content.is_none()).map(|(path, _)| path.clone());
    let parent = directories.chain([String::new()]).choose(random).unwrap();
    let number = random.random_range(0..8);
    let (path, is_directory) =
        (format!("{parent}/{number}"), if keeps_kinds { number < 2 } else { random.random_ratio(1, 4) });
    let below = format!("{path}/");
    if scan.contains_key(&path) {
        tree.remove(&path).await;
        scan.retain(|other, _| *other != path && !other.starts_with(&below));
    }
    // Without deletions, the files of an earlier private directory would stay in one that is open now.
    let is_private = if keeps_kinds && is_directory { number == 0 } else { random.random_ratio(1, 3) };
    if is_directory {
        let mode = if is_private { 0o700 } else { 0o755 };
        tree.make_directory(&path, mode).await;
        scan.insert(path.clone(), (mode, None));
    } else if random.random_ratio(5, 6) {
        let (mode, length) = (
            if is_private { 0o600 } else { 0o644 },
            *[20, 20, 20, 20, 20, 70_000, 70_000, 1_200_000].choose(random).unwrap(),
        );
        let mut content =
            format!("{} {length} ", if is_open_to_all(scan, &path, mode) { "open" } else { "private" })
                .into_bytes();
        content.resize(length, random.random_range(b'a'..=b'z'));
        tree.write(&path, mode, content.clone()).await;
        scan.insert(path.clone(), (mode, Some(content)));
    }
    path
}

fn is_temporary(path: &str) -> bool {
    path.contains("/.gfs-")
}

/// Rule 3, and that no name has a part of a file.
fn check_moment(target: &Scan, context: &str) {
    for (path, mode, content) in
        target.iter().filter_map(|(path, (mode, content))| Some((path, *mode, content.as_ref()?)))
    {
        assert!(
            !content.starts_with(b"private") || !is_open_to_all(target, path, mode),
            "{context}: everybody can read {path}"
        );
        let length = content.split(|byte| *byte == b' ').nth(1).map(String::from_utf8_lossy);
        assert!(
            is_temporary(path) || length == Some(content.len().to_string().into()),
            "{context}: {path} is incomplete"
        );
    }
}

/// Returns false if the command has ended.
async fn pause(child: &mut Child) -> bool {
    if child.try_wait().unwrap().is_some() {
        return false;
    }
    kill_process(Pid::from_child(child), Signal::STOP).unwrap();
    let stands = async || {
        for task in std::fs::read_dir(format!("/proc/{}/task", child.id()))? {
            let status = std::fs::read_to_string(task?.path().join("status"))?;
            ensure!(status.contains("State:\tT") || status.contains("State:\tZ"));
        }
        Ok(())
    };
    eventually("the command stands still", TIMEOUT, stands).await.unwrap();
    true
}

struct Trial<'a> {
    cluster: &'a Cluster,
    command: &'static str,
    source: Tree,
    target: Tree,
    model: Scan,
    random: StdRng,
}

impl Trial<'_> {
    fn deletes(&self) -> bool {
        self.command.contains("--delete")
    }

    fn start(&self, command: &str, source: &Tree) -> Child {
        let line = format!(
            "exec \"$PROGRAM\" {command} -qj2 {}{} {}",
            source.argument(command),
            if self.deletes() { "" } else { "/." },
            self.target.argument(command)
        );
        script(self.cluster, &line).stdin(Stdio::null()).spawn().unwrap()
    }

    async fn change_source(&mut self) -> String {
        let keeps_kinds = !self.deletes();
        change(&self.source, &mut self.model, &mut self.random, keeps_kinds).await
    }

    /// The paths of the source whose copies differ, and with deletions those that only the target has.
    fn differences(&self, target: &Scan) -> Vec<String> {
        let extra = target.keys().filter(|path| self.deletes() && !self.model.contains_key(*path));
        self.model
            .keys()
            .filter(|path| self.model.get(*path) != target.get(*path))
            .chain(extra)
            .cloned()
            .collect()
    }

    async fn round(&mut self, context: &str) {
        for _ in 0..25 {
            self.change_source().await;
        }
        let (before, mut touched, mut planted) = (self.target.scan().await, BTreeSet::new(), Vec::new());
        let mut child = self.start(self.command, &self.source);
        let killed_at = self.random.random_range(0..STEPS_MAX / 2);
        for step in 0..STEPS_MAX {
            tokio::time::sleep(Duration::from_millis(self.random.random_range(0..12))).await;
            if !pause(&mut child).await {
                break;
            }
            let now = self.target.scan().await;
            check_moment(&now, context);
            if step == killed_at && now != before {
                child.kill().unwrap();
                break;
            }
            // Rule 2: the run has examined the target, so a file that replaces one of those must stay.
            let is_extra = |path: &&String| {
                let parent = path.rsplit_once('/').unwrap().0;
                let is_alone = !touched.iter().any(|other: &String| path.starts_with(other));
                is_alone
                    && !self.model.contains_key(*path)
                    && (parent.is_empty() || self.model.get(parent).is_some_and(|it| it.1.is_none()))
            };
            let extra = now
                .iter()
                .filter(|(path, it)| it.1.is_some() && before.get(*path) == Some(it) && !is_temporary(path))
                .map(|it| it.0)
                .find(is_extra);
            if let Some(path) = extra.filter(|_| now != before && planted.is_empty()) {
                planted.extend(
                    self.target.replace_if_present(path, b"open 15 planted").await.then(|| path.clone()),
                );
            } else if self.random.random_ratio(1, 4) {
                touched.insert(self.change_source().await);
            }
            kill_process(Pid::from_child(&child), Signal::CONT).unwrap();
        }
        let (status, after) = (child.wait().unwrap(), self.target.scan().await);
        check_moment(&after, context);
        let is_touched = |path: &String| touched.iter().any(|other| path.starts_with(other));
        for path in planted.iter().filter(|path| !is_touched(path)) {
            assert!(after.contains_key(path), "{context}: {path} was removed by its name");
        }
        // Rule 5.
        let differences: Vec<_> =
            self.differences(&after).into_iter().filter(|path| !is_touched(path)).collect();
        assert!(
            !status.success() || differences.is_empty(),
            "{context}: success without {differences:?}; planted {planted:?}"
        );
        self.recover(context).await;
    }

    /// Rule 4. A name that is not UTF-8 can't be stored in a cluster.
    async fn recover(&mut self, context: &str) {
        if let (Tree::Local(top), Tree::Cluster(..)) = (&self.source, &self.target) {
            let bad = top.join(OsStr::from_bytes(b"3\xff"));
            std::fs::write(&bad, "").unwrap();
            assert!(!self.start(self.command, &self.source).wait().unwrap().success(), "{context}");
            let copied = self.target.scan().await;
            check_moment(&copied, context);
            // A file that replaces a directory waits for the deletions.
            let is_file = |path: &String| {
                self.model[path].1.is_some() && copied.get(path).is_none_or(|it| it.1.is_some())
            };
            assert!(
                self.model
                    .keys()
                    .filter(|path| is_file(path))
                    .all(|path| self.model.get(path) == copied.get(path)),
                "{context}"
            );
            std::fs::remove_file(bad).unwrap();
        }
        assert!(self.start(self.command, &self.source).wait().unwrap().success(), "{context}");
        assert_eq!(self.differences(&self.target.scan().await), [""; 0], "{context}");
    }

    /// Rule 1. The wrong source has more files than the target, so that its copies would outweigh the deletions.
    async fn mistype_source(&self, name: &str) {
        let wrong =
            Tree::new(self.cluster, matches!(self.source, Tree::Local(_)), &format!("{name}-wrong")).await;
        for number in 0..=self.model.len() {
            wrong.write(&format!("/a{number}"), 0o644, Vec::new()).await;
        }
        let before = self.target.scan().await;
        for _ in 0..2 {
            assert_eq!(
                self.start(&self.command.replace("--delete-most", "--delete"), &wrong).wait().unwrap().code(),
                Some(2)
            );
            assert!(self.target.scan().await == before, "{name}");
        }
    }
}

fn seed() -> u64 {
    std::env::var("GFS_SEED").map_or(1, |seed| seed.parse().unwrap())
}

/// `GFS_SEED` chooses other trees and moments.
#[tokio::test(flavor = "multi_thread")]
async fn interrupted_copies_of_a_changing_source_keep_the_rules() {
    let cluster = Cluster::start(Shape { chunkservers: 2, ..Shape::default() }).await.unwrap();
    let (after, before) = ("sync --strict --delete-most", "sync --strict --delete-most --delete-before");
    let trials = [
        (after, true, false),
        (after, false, true),
        (before, false, false),
        (after, true, true),
        ("put -af", true, false),
        ("get -af", false, true),
    ];
    for (number, (command, is_source_local, is_target_local)) in (0..).zip(trials) {
        let name = format!("trial-{number}");
        let source = Tree::new(&cluster, is_source_local, &format!("{name}-source")).await;
        let (target, random) =
            (Tree::new(&cluster, is_target_local, &name).await, StdRng::seed_from_u64(seed() * 100 + number));
        let mut trial = Trial { cluster: &cluster, command, source, target, model: Scan::new(), random };
        for round in 0..ROUNDS {
            trial.round(&format!("{name}, `{command}`, round {round}")).await;
        }
        if trial.deletes() {
            trial.mistype_source(&name).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn interrupted_restore_as_of_a_time_keeps_the_rules() {
    let cluster = Cluster::start(Shape { chunkservers: 2, ..Shape::default() }).await.unwrap();
    let (fs, mut random) = (cluster.connect().await.unwrap(), StdRng::seed_from_u64(seed()));
    let (source, mut model) = (Tree::new(&cluster, false, "source").await, Scan::new());
    fs.set_versioning("/source", Versioning::On).await.unwrap();
    for round in 0..ROUNDS {
        for _ in 0..40 {
            change(&source, &mut model, &mut random, false).await;
        }
        let time = crate::files::undelete::moment().await.duration_since(SystemTime::UNIX_EPOCH).unwrap();
        let then = model.clone();
        let (path, context) = (format!("/target-{round}"), format!("round {round}"));
        let line = [
            "undelete",
            "/source",
            "--as-of",
            &format!("@{}.{:03}", time.as_secs(), time.subsec_millis()),
            "--to",
            &path,
        ]
        .map(str::to_owned);
        let line = line.each_ref().map(String::as_str);
        let target = Tree::Cluster(fs.clone(), path.clone());
        for _ in 0..15 {
            change(&source, &mut model, &mut random, false).await;
        }
        let mut child = cluster.gfs(&line).unwrap().stdout(Stdio::null()).spawn().unwrap();
        let mut steps_left = random.random_range(1..6);
        for _ in 0..STEPS_MAX * 10 {
            tokio::time::sleep(Duration::from_millis(random.random_range(0..8))).await;
            if !pause(&mut child).await {
                break;
            }
            if let Ok(top) = fs.attributes(&path).await {
                change(&source, &mut model, &mut random, false).await;
                if top.mode != 0o700 {
                    check_moment(&target.scan().await, &context);
                }
                steps_left -= 1;
            }
            kill_process(Pid::from_child(&child), if steps_left == 0 { Signal::KILL } else { Signal::CONT })
                .unwrap();
            if steps_left == 0 {
                break;
            }
        }
        if !child.wait().unwrap().success() {
            let again = cluster.run_gfs(&line).unwrap();
            // The killed run may have been complete.
            assert!(matches!(again.status.code(), Some(0 | 4)), "{context}: {again:?}");
        }
        let restored = target.scan().await;
        check_moment(&restored, &context);
        let files = |scan: &Scan| {
            scan.iter()
                .filter(|(_, it)| it.1.is_some())
                .map(|(path, it)| (path.clone(), it.clone()))
                .collect::<Scan>()
        };
        assert!(files(&restored) == files(&then), "{context}: {:?} {:?}", restored.keys(), then.keys());
        assert_eq!(fs.attributes(&path).await.unwrap().mode, 0o755, "{context}");
        assert_eq!(cluster.run_gfs(&line).unwrap().status.code(), Some(4), "{context}");
    }
}
