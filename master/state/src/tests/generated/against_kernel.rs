//! Compares the verdicts of the state with those of this machine's kernel, on random trees, users and calls.

use std::fs::{self, DirBuilder, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt, lchown, symlink};
use std::path::Path;

use gfs_prerequisites::{Prerequisite, require};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rustix::fs::{AtFlags, CWD, Gid, Timespec, Timestamps, UTIME_NOW, Uid, XattrFlags};
use rustix::io::Errno;
use rustix::thread::{set_thread_groups, set_thread_res_gid, set_thread_res_uid};

use crate::lookup::path_walk;
use crate::lookup::permissions::{self, DataUse};
use crate::lookup::read::{self, NameFilter};
use crate::metadata::extended_attributes;
use crate::schema::actor::{Actor, GROUP_EXECUTES, READ, SEARCH, SET_GID, WRITE, without_set_id_bits};
use crate::schema::reply::Denial;
use crate::tests::user_sessions::{Users, at, change, make, remove, rename, set_extended, user, with_mode};
use crate::{Changes, Command, EntryKind, KindFilter, Rejected, View};

const TREES: u64 = 100;
const CALLS_PER_TREE: usize = 150;
const NAMES: [&str; 3] = ["a", "b", "c"];
/// The ids of users and of groups.
const IDS: [u32; 4] = [2001, 2002, 2003, 0];
const ATTRIBUTE: &str = "user.a";

#[derive(Clone, Debug)]
enum Call {
    Stat,
    List,
    Open(DataUse),
    Create { mode: u32 },
    Mkdir { mode: u32 },
    Symlink { target: String },
    Link { name: String },
    Unlink,
    Rmdir,
    Rename { name: String },
    Chmod { mode: u32 },
    Chown { owner: Option<u32>, group: Option<u32> },
    Touch,
    SetTimes,
    SetExtended,
    ReadExtended,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Verdict {
    Done,
    /// `EACCES`
    NoAccess,
    /// `EPERM`
    NotPermitted,
    Failed,
}

impl Call {
    /// The command of a call that changes something.
    fn command(&self, path: &str) -> Option<Command> {
        let followed = at(path).following_links();
        let none = Changes::default();
        Some(match self.clone() {
            Self::Stat | Self::List | Self::Open(_) | Self::ReadExtended => return None,
            Self::Create { mode } => make(path, EntryKind::File {}, with_mode(mode)),
            Self::Mkdir { mode } => make(path, EntryKind::Directory {}, with_mode(mode)),
            Self::Symlink { target } => make(path, EntryKind::Symlink { target }, none),
            Self::Link { name } => Command::Link { at: at(path), target: at(&name) },
            Self::Unlink => remove(at(path), KindFilter::File {}),
            Self::Rmdir => remove(at(path), KindFilter::Directory {}),
            Self::Rename { name } => rename(path, &name, none),
            Self::Chmod { mode } => change(followed, with_mode(mode)),
            Self::Chown { owner, group } => change(at(path), Changes { owner, group, ..none }),
            Self::Touch => change(followed, Changes { modified_now: true, accessed_now: true, ..none }),
            Self::SetTimes => change(followed, Changes { modified: Some(1), accessed: Some(1), ..none }),
            Self::SetExtended => set_extended(followed, ATTRIBUTE),
        })
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "the other calls are commands")]
    fn look_up(&self, view: &dyn View, path: &str) -> Result<(), Rejected> {
        let followed = at(path).following_links();
        match self {
            Self::List => read::list_entries(view, &followed, NameFilter::default(), 10).map(drop),
            Self::Open(wanted) => {
                permissions::check_file(view, path_walk::look_up(view, &followed)?.id, *wanted)
            }
            Self::ReadExtended => {
                let found = extended_attributes::read_visible(view, &followed, ATTRIBUTE)?;
                if found.is_empty() { Err(Rejected::Empty {}) } else { Ok(()) }
            }
            _ => path_walk::look_up(view, &followed).map(drop),
        }
    }

    fn ask_kernel(&self, root: &Path, path: &str) -> io::Result<()> {
        let local = |path: &str| root.join(&path[1..]);
        let path = local(path);
        let set_times = |tv_nsec| {
            let time = Timespec { tv_sec: 0, tv_nsec };
            let times = Timestamps { last_access: time, last_modification: time };
            Ok(rustix::fs::utimensat(CWD, &path, &times, AtFlags::empty())?)
        };
        match self {
            Self::Stat => fs::metadata(&path).map(drop),
            Self::List => fs::read_dir(&path).map(drop),
            Self::Open(DataUse::Write) => OpenOptions::new().write(true).open(&path).map(drop),
            Self::Open(DataUse::Read | DataUse::Hold) => fs::File::open(&path).map(drop),
            Self::Create { mode } => {
                OpenOptions::new().write(true).create_new(true).mode(*mode).open(&path).map(drop)
            }
            Self::Mkdir { mode } => DirBuilder::new().mode(*mode).create(&path),
            Self::Symlink { target } => symlink(target, &path),
            Self::Link { name } => fs::hard_link(&path, local(name)),
            Self::Unlink => fs::remove_file(&path),
            Self::Rmdir => fs::remove_dir(&path),
            Self::Rename { name } => fs::rename(&path, local(name)),
            Self::Chmod { mode } => fs::set_permissions(&path, Permissions::from_mode(*mode)),
            Self::Chown { owner, group } => lchown(&path, *owner, *group),
            Self::Touch => set_times(UTIME_NOW),
            Self::SetTimes => set_times(1),
            Self::SetExtended => Ok(rustix::fs::setxattr(&path, ATTRIBUTE, &[1], XattrFlags::empty())?),
            Self::ReadExtended => Ok(rustix::fs::getxattr(&path, ATTRIBUTE, &mut [0_u8; 8][..]).map(drop)?),
        }
    }

    /// Whether the call meets a difference that docs/reference/permission-rules.md lists.
    /// `tests/metadata/permissions.rs` has a test for each.
    #[expect(clippy::wildcard_enum_match_arm, reason = "the other calls have no differences")]
    fn is_known_difference(&self, view: &dyn View, actor: &Actor, path: &str) -> bool {
        let id_of = |path: &str| path_walk::look_up(view, &at(path)).ok().map(|entry| entry.id);
        if let Self::Rename { name } = self {
            return id_of(path).is_some() && id_of(path) == id_of(name);
        }
        let Ok(entry) = path_walk::look_up(view, &at(path).following_links()) else { return false };
        let has_set_id = without_set_id_bits(entry.mode()) != entry.mode();
        match self {
            Self::List => entry.is_directory() && actor.may(&entry, READ) && !actor.may(&entry, SEARCH),
            // Clients open only files.
            Self::Open(_) if !entry.is_file() => true,
            Self::Open(DataUse::Write) if actor.owns(&entry) => !actor.may(&entry, WRITE),
            Self::Open(DataUse::Write) => has_set_id && actor.may(&entry, WRITE),
            Self::Open(_) => actor.owns(&entry) && !actor.may(&entry, READ),
            Self::Chmod { mode } => !actor.owns(&entry) && *mode == without_set_id_bits(entry.mode()),
            _ => false,
        }
    }
}

/// Runs work in a thread with the ids of a user. The kernel takes root's capabilities from that thread.
fn as_user<T: Send>(actor: &Actor, work: impl FnOnce() -> T + Send) -> Result<T, Errno> {
    let become_user_and_work = || {
        let (uid, gid) = (Uid::from_raw(actor.uid), Gid::from_raw(actor.gid));
        set_thread_groups(&actor.groups.iter().copied().map(Gid::from_raw).collect::<Vec<_>>())?;
        set_thread_res_gid(gid, gid, gid)?;
        set_thread_res_uid(uid, uid, uid)?;
        Ok(work())
    };
    std::thread::scope(|scope| scope.spawn(become_user_and_work).join().unwrap())
}

fn verdict_of_kernel(result: io::Result<()>) -> Verdict {
    match result.map_err(|error| Errno::from_io_error(&error)) {
        Ok(()) => Verdict::Done,
        Err(Some(Errno::ACCESS)) => Verdict::NoAccess,
        Err(Some(Errno::PERM)) => Verdict::NotPermitted,
        Err(_) => Verdict::Failed,
    }
}

fn verdict_of_state(result: &Result<(), Rejected>) -> Verdict {
    match result {
        Ok(()) => Verdict::Done,
        Err(Rejected::Denied { why: Denial::Sticky {} | Denial::Owner {} | Denial::GiveAway {}, .. }) => {
            Verdict::NotPermitted
        }
        Err(Rejected::Denied { .. }) => Verdict::NoAccess,
        Err(_) => Verdict::Failed,
    }
}

/// One tree, in the state and in a local directory.
struct Twins {
    users: Users,
    root: tempfile::TempDir,
    random: StdRng,
    /// All paths that ever existed.
    paths: Vec<String>,
    /// The bits of a mode that this process's umask lets through.
    allowed_by_umask: u32,
    has_extended: bool,
}

impl Twins {
    fn new(seed: u64) -> Self {
        // All users can reach `/tmp`, unlike some values of `TMPDIR`.
        let root = tempfile::tempdir_in("/tmp").unwrap();
        let probe = root.path().join("probe");
        DirBuilder::new().mode(0o777).create(&probe).unwrap();
        let allowed_by_umask = fs::metadata(&probe).unwrap().mode() | 0o7000;
        let has_extended = Call::SetExtended.ask_kernel(root.path(), "/probe").is_ok();
        fs::remove_dir(probe).unwrap();
        let (users, random, paths) = (Users::new(), StdRng::seed_from_u64(seed), Vec::new());
        let mut twins = Self { users, root, random, paths, allowed_by_umask, has_extended };
        twins.do_as_root(&Call::Chmod { mode: 0o777 }, "/");
        twins.fill("", 3);
        twins
    }
    fn do_as_root(&mut self, call: &Call, path: &str) {
        self.users.admin(call.command(path).unwrap()).unwrap();
        call.ask_kernel(self.root.path(), path).unwrap();
    }
    fn fill(&mut self, directory: &str, depth: u32) {
        for name in NAMES {
            let path = format!("{directory}/{name}");
            let call = match self.random.random_range(0..10) {
                0..=3 if depth > 1 => Call::Mkdir { mode: 0 },
                0..=6 => Call::Create { mode: 0 },
                7 => Call::Symlink { target: self.link_target() },
                _ => continue,
            };
            self.do_as_root(&call, &path);
            let (owner, group) = (Some(self.pick(&IDS)), Some(self.pick(&IDS)));
            self.do_as_root(&Call::Chown { owner, group }, &path);
            if !matches!(call, Call::Symlink { .. }) {
                let mode = self.mode();
                self.do_as_root(&Call::Chmod { mode }, &path);
            }
            if matches!(call, Call::Mkdir { .. }) {
                self.fill(&path, depth - 1);
            }
            self.paths.push(path);
        }
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.random.random_range(0..choices.len())]
    }
    /// Mostly generous, so that calls get below the top.
    fn mode(&mut self) -> u32 {
        let special = self.pick(&[0, 0, 0, 0, 0o1000, 0o1000, 0o2000, 0o4000, 0o3000]);
        let bits =
            (0..3).fold(0, |bits, _| bits << 3 | self.pick(&[7, 7, 7, 7, 7, 7, 6, 5, 5, 4, 3, 2, 1, 0]));
        // Kernels differ in when they remove a set-gid bit that has no effect.
        special | bits | if special & SET_GID == 0 { 0 } else { GROUP_EXECUTES }
    }
    /// Leads only downwards, so that no call leaves the local directory.
    fn link_target(&mut self) -> String {
        self.pick(&["a", "b", "c", "a/b", "b/./c", "c/a"]).to_owned()
    }
    fn path(&mut self) -> String {
        let known =
            self.paths.get(self.random.random_range(0..=self.paths.len())).cloned().unwrap_or_default();
        let name = self.pick(&["a", "b", "c", "d"]);
        match known.rsplit_once('/').filter(|_| self.random.random_ratio(4, 5)) {
            Some((directory, _)) if self.random.random_ratio(1, 4) => format!("{directory}/{name}"),
            Some(_) => known,
            None => format!("{known}/{name}"),
        }
    }
    fn call(&mut self) -> Call {
        let mode = self.mode();
        let without_idle_set_gid =
            |mode: u32| if mode & GROUP_EXECUTES == 0 { mode & !SET_GID } else { mode };
        let id = self.pick(&IDS);
        match self.random.random_range(0..if self.has_extended { 21 } else { 19 }) {
            0 => Call::Stat,
            1 => Call::List,
            2 => Call::Open(DataUse::Read),
            3 => Call::Open(DataUse::Write),
            4 | 5 => Call::Create { mode: without_idle_set_gid(mode & self.allowed_by_umask) },
            // `mkdir` of Linux ignores the other two bits.
            6 | 7 => Call::Mkdir { mode: mode & self.allowed_by_umask & 0o1777 },
            8 => Call::Symlink { target: self.link_target() },
            9 => Call::Link { name: self.path() },
            10 => Call::Unlink,
            11 => Call::Rmdir,
            12 | 13 => Call::Rename { name: self.path() },
            14 => Call::Chmod { mode },
            15 => Call::Chown { owner: Some(id), group: self.pick(&[None, Some(2002)]) },
            16 => Call::Chown { owner: None, group: Some(id) },
            17 => Call::Touch,
            18 => Call::SetTimes,
            19 => Call::SetExtended,
            _ => Call::ReadExtended,
        }
    }

    /// Makes a random call in both trees. Returns the verdict, unless the call is left out.
    fn compare_call(&mut self, actor: &Actor) -> Option<Verdict> {
        let (call, path) = (self.call(), self.path());
        if call.is_known_difference(&self.users.world.memory, actor, &path) {
            return None;
        }
        let result = match call.command(&path) {
            Some(command) => self.users.run(actor, command).map(drop),
            None => call.look_up(&self.users.view(actor), &path),
        };
        let is_protected = || fs::read("/proc/sys/fs/protected_hardlinks").is_ok_and(|value| value == b"1\n");
        match result {
            Err(Rejected::Denied { why: Denial::ForeignLink {}, .. }) => return None,
            Err(Rejected::Denied { why: Denial::HardLink {}, .. }) if !is_protected() => return None,
            Ok(()) | Err(_) => {}
        }
        let root = self.root.path();
        let kernel = verdict_of_kernel(as_user(actor, || call.ask_kernel(root, &path)).unwrap());
        let state = verdict_of_state(&result);
        if let Call::Link { name } | Call::Rename { name } = &call {
            // If both paths have a fault, either may be reported.
            assert_eq!(
                state == Verdict::Done,
                kernel == Verdict::Done,
                "{actor:?}: {call:?} {path}: {result:?}"
            );
            self.paths.extend((state == Verdict::Done).then(|| name.clone()));
        } else {
            assert_eq!(state, kernel, "{actor:?}: {call:?} {path}: {result:?}");
        }
        if state == Verdict::Done && call.command(&path).is_some() {
            assert_eq!(self.tree_of_state(""), self.tree_of_kernel(""), "after {actor:?}: {call:?} {path}");
            self.paths.push(path);
        }
        Some(state)
    }

    fn tree_of_state(&self, directory: &str) -> Vec<String> {
        let address = at(if directory.is_empty() { "/" } else { directory });
        let page =
            read::list_entries(&self.users.world.memory, &address, NameFilter::default(), 100).unwrap();
        let mut lines = Vec::new();
        for entry in page.items {
            let path = format!("{directory}/{}", entry.name());
            lines.push(format!("{path} {}", self.users.shown(&path)));
            if entry.is_directory() {
                lines.extend(self.tree_of_state(&path));
            }
        }
        lines
    }
    fn tree_of_kernel(&self, directory: &str) -> Vec<String> {
        let local = self.root.path().join(directory.trim_start_matches('/'));
        let mut entries: Vec<_> = fs::read_dir(local).unwrap().map(Result::unwrap).collect();
        entries.sort_by_key(fs::DirEntry::file_name);
        let mut lines = Vec::new();
        for entry in entries {
            let (path, found) =
                (format!("{directory}/{}", entry.file_name().display()), entry.metadata().unwrap());
            lines.push(format!("{path} {}:{} {:o}", found.uid(), found.gid(), found.mode() & 0o7777));
            if found.is_dir() {
                lines.extend(self.tree_of_kernel(&path));
            }
        }
        lines
    }
}

/// The right to act as other users.
struct OtherUsers;

impl Prerequisite for OtherUsers {
    fn obstacle(&self) -> Option<String> {
        let error = as_user(&user(IDS[0], &[]), || ()).err()?;
        Some(format!("only root can act as other users: {error}"))
    }
}

#[test]
fn verdicts_equal_those_of_the_kernel() {
    require!(OtherUsers);
    let mut verdicts = Vec::new();
    for seed in 0..TREES {
        let mut twins = Twins::new(seed);
        let actors = [IDS[0], IDS[1], IDS[2]].map(|uid| user(uid, &[twins.pick(&IDS)]));
        for _ in 0..CALLS_PER_TREE {
            let actor = &actors[twins.pick(&[0, 1, 2])];
            verdicts.extend(twins.compare_call(actor));
        }
    }
    for verdict in [Verdict::Done, Verdict::NoAccess, Verdict::NotPermitted] {
        let count = verdicts.iter().filter(|found| **found == verdict).count();
        eprintln!("{verdict:?}: {count} of {}", verdicts.len());
        assert!(count * 30 > verdicts.len(), "only {count} of {} calls are {verdict:?}", verdicts.len());
    }
}
