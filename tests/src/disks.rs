//! Disks that can lose power, fill up and die. Each server has one: a filesystem in a file, mounted through a
//! loop device.
//!
//! - A power cut shuts the filesystem down (`xfs_io -x -c shutdown`): nothing more reaches the disk, not even
//!   the page cache and the journal. Then the processes are killed, and mounting the disk again replays the
//!   journal. Data that was not synced is lost, unlike with `kill -9`.
//! - The servers read the boot id of the operating system to learn whether the page cache survived. They run
//!   in a mount namespace in which that file of `/proc` is replaced, so that they see a new boot id after a
//!   power cut.
//! - Not covered: a disk that loses data after a flush. The loop device writes to a file of this machine,
//!   which stays up.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};

use crate::leftovers::is_gone;

/// Disks are mounted in a directory with this prefix and the id of the process that made them.
const PREFIX: &str = "gfs-disks-";
/// File extension of disk images.
const IMAGE: &str = "image";
/// The boot id of the operating system.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";
/// Programs that must be installed.
const TOOLS: [&str; 6] = ["mkfs.ext4", "mount", "umount", "unshare", "xfs_io", "sh"];

/// The disks of one cluster. Dropping this value unmounts all disks.
#[derive(Debug)]
pub struct Disks {
    home: PathBuf,
    images: BTreeMap<String, PathBuf>,
    /// Number of boots of all servers together. It makes each boot id unique, even after disks were swapped.
    boots: u64,
    /// Disks that were shut down and not mounted again.
    dead: BTreeSet<String>,
}

impl Disks {
    /// Why this machine can't have separate disks; `None` if it can.
    pub fn obstacle() -> Option<String> {
        if !rustix::process::geteuid().is_root() {
            return Some("separate disks need root".into());
        }
        let path = std::env::var_os("PATH").unwrap_or_default();
        let missing = TOOLS
            .into_iter()
            .find(|tool| !std::env::split_paths(&path).any(|directory| directory.join(tool).exists()));
        if let Some(tool) = missing {
            return Some(format!(
                "separate disks need {tool} (apt-get install e2fsprogs xfsprogs util-linux)"
            ));
        }
        (!Path::new("/dev/loop-control").exists()).then(|| "there are no loop devices".into())
    }

    /// Prepares a directory for disks.
    ///
    /// # Errors
    /// This machine can't have separate disks ([`Disks::obstacle`]), or a command fails.
    pub(crate) fn new(directory: &Path) -> Result<Self> {
        if let Some(obstacle) = Self::obstacle() {
            bail!(obstacle);
        }
        // Ignore errors: another test may be removing the same disks.
        sweep().ok();
        let home = directory.join(format!("{PREFIX}{}", std::process::id()));
        fs::create_dir(&home)?;
        let disks = Self { home, images: BTreeMap::new(), boots: 0, dead: BTreeSet::new() };
        // Shared, so that the servers' namespaces see later mounts.
        run("mount", ["--bind".as_ref(), disks.home.as_os_str(), disks.home.as_os_str()])?;
        run("mount", ["--make-shared".as_ref(), disks.home.as_os_str()])?;
        Ok(disks)
    }

    /// Makes and mounts a disk.
    ///
    /// # Errors
    /// A command fails.
    pub(crate) fn add(&mut self, name: &str, bytes: u64) -> Result<()> {
        let image = self.home.with_file_name(format!("{name}.{IMAGE}"));
        fs::File::create_new(&image)?.set_len(bytes)?;
        run("mkfs.ext4", ["-q".as_ref(), "-F".as_ref(), "-m0".as_ref(), image.as_os_str()])?;
        fs::create_dir(self.home.join(name))?;
        self.images.insert(name.to_owned(), image);
        self.boot(name)?;
        self.mount(name)
    }

    /// The directory of a disk.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.home.join(name)
    }

    /// Whether this server has a disk.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.images.contains_key(name)
    }

    fn mount(&self, name: &str) -> Result<()> {
        self.mount_with(name, "defaults")
    }

    fn mount_with(&self, name: &str, option: &str) -> Result<()> {
        let image = self.images.get(name).with_context(|| format!("no disk {name}"))?;
        let options = format!("{option},loop,errors=continue");
        let options = ["-o".as_ref(), options.as_ref()];
        let image = image.as_os_str();
        let path = self.path(name);
        run("mount", options.into_iter().chain([image, path.as_os_str()]))
    }

    /// Shuts a disk down: nothing more reaches it, and every access fails.
    ///
    /// # Errors
    /// A command fails.
    pub(crate) fn shut_down(&mut self, name: &str) -> Result<()> {
        self.dead.insert(name.to_owned());
        run("xfs_io", ["-x".as_ref(), "-c".as_ref(), "shutdown".as_ref(), self.path(name).as_os_str()])
    }

    /// Mounts a disk again with its data. No process may use it.
    ///
    /// # Errors
    /// A command fails.
    pub(crate) fn remount(&mut self, name: &str) -> Result<()> {
        run("umount", [self.path(name).as_os_str()])?;
        self.mount(name)?;
        self.dead.remove(name);
        Ok(())
    }

    /// Mounts a disk again with an option of ext4. No process may use it.
    ///
    /// # Errors
    /// A command fails.
    pub(crate) fn remount_with(&self, name: &str, option: &str) -> Result<()> {
        run("umount", [self.path(name).as_os_str()])?;
        self.mount_with(name, option)
    }

    /// Swaps the disks of two servers. No process may use them.
    ///
    /// # Errors
    /// A command fails.
    pub(crate) fn swap(&mut self, one: &str, other: &str) -> Result<()> {
        let image = |name: &str| self.images.get(name).cloned().with_context(|| format!("no disk {name}"));
        let first = image(one)?;
        let second = image(other)?;
        run("umount", [self.path(one).as_os_str()])?;
        run("umount", [self.path(other).as_os_str()])?;
        self.images.extend([(one.to_owned(), second), (other.to_owned(), first)]);
        for name in [one, other] {
            self.boot(name)?;
            self.mount(name)?;
        }
        Ok(())
    }

    /// Names of the disks that are shut down.
    pub(crate) fn dead(&self) -> Vec<String> {
        self.dead.iter().cloned().collect()
    }

    /// Gives the next process on this disk a new boot id.
    ///
    /// # Errors
    /// An I/O error.
    pub(crate) fn boot(&mut self, name: &str) -> Result<()> {
        self.boots += 1;
        let id = format!("00000000-0000-4000-8000-{:012x}\n", self.boots);
        Ok(fs::write(self.boot_id(name), id)?)
    }

    fn boot_id(&self, name: &str) -> PathBuf {
        self.home.with_file_name(format!("{name}.boot-id"))
    }

    /// The command that starts a server in its own mount namespace, with its own boot id.
    pub(crate) fn wrapper(&self, name: &str) -> Vec<OsString> {
        let script = format!("mount --bind \"$0\" {BOOT_ID} && exec \"$@\"");
        let words = ["unshare", "--mount", "--propagation", "slave", "--", "sh", "-c", &script];
        words.into_iter().map(OsString::from).chain([self.boot_id(name).into()]).collect()
    }
}

impl Drop for Disks {
    fn drop(&mut self) {
        if let Err(error) = unmount_below(&self.home) {
            eprintln!("can't unmount the disks in {}: {error:#}", self.home.display());
        }
    }
}

/// Unmounts and removes the disks of test processes that were killed.
fn sweep() -> Result<()> {
    let mut homes = BTreeSet::new();
    for path in mounts()? {
        if let Some(home) = path.ancestors().find(|home| owner(home).is_some_and(is_gone)) {
            unmount(&path)?;
            homes.insert(home.to_owned());
        }
    }
    homes.iter().try_for_each(|home| remove_images(home))
}

/// The process that mounted disks in this directory.
fn owner(home: &Path) -> Option<u32> {
    home.file_name()?.to_str()?.strip_prefix(PREFIX)?.parse().ok()
}

/// Removes the disk images beside a directory.
fn remove_images(home: &Path) -> Result<()> {
    let Some(beside) = home.parent() else { return Ok(()) };
    for entry in fs::read_dir(beside)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == IMAGE) {
            fs::remove_file(path)?;
        }
    }
    Ok(())
}

/// Unmounts a directory and everything mounted in it.
fn unmount_below(home: &Path) -> Result<()> {
    mounts()?.iter().filter(|path| path.starts_with(home)).try_for_each(|path| unmount(path))
}

/// Unmounts a disk. If a process still uses the disk, the kernel unmounts it when that process ends.
fn unmount(path: &Path) -> Result<()> {
    run("umount", [path.as_os_str()]).or_else(|_| run("umount", ["-l".as_ref(), path.as_os_str()]))
}

/// All mount points, the newest first.
fn mounts() -> Result<Vec<PathBuf>> {
    let text = fs::read_to_string("/proc/self/mountinfo")?;
    Ok(text.lines().rev().filter_map(|line| line.split(' ').nth(4)).map(PathBuf::from).collect())
}

fn run<'a>(program: &str, arguments: impl IntoIterator<Item = &'a std::ffi::OsStr>) -> Result<()> {
    let mut command = Command::new(program);
    command.args(arguments);
    let output = command.output().with_context(|| format!("can't run {program}"))?;
    let said = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{command:?}: {}", said.trim());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_disk_images_are_removed() {
        let directory = tempfile::tempdir().unwrap();
        let home = directory.path().join(format!("{PREFIX}1"));
        fs::create_dir(&home).unwrap();
        for name in ["master-1.image", "history.jsonl"] {
            fs::write(directory.path().join(name), "x").unwrap();
        }
        assert_eq!((owner(&home), owner(directory.path())), (Some(1), None));
        remove_images(&home).unwrap();
        assert!(!directory.path().join("master-1.image").exists());
        assert!(directory.path().join("history.jsonl").exists() && home.exists());
    }

    #[test]
    fn power_cut_loses_only_unsynced_data() {
        crate::require!(crate::Need::Disks);
        let directory = tempfile::Builder::new().prefix("gfs-test-").tempdir().unwrap();
        let mut disks = Disks::new(directory.path()).unwrap();
        disks.add("one", 16 << 20).unwrap();
        let directory = disks.path("one");
        let file = |name: &str| directory.join(name);
        for name in ["synced", "not"] {
            fs::write(file(name), name).unwrap();
        }
        fs::File::open(file("synced")).unwrap().sync_all().unwrap();
        fs::File::open(disks.path("one")).unwrap().sync_all().unwrap();
        fs::write(file("late"), "late").unwrap();
        disks.shut_down("one").unwrap();
        assert!(fs::write(file("dead"), "x").is_err());
        disks.remount("one").unwrap();
        assert_eq!(fs::read_to_string(file("synced")).unwrap(), "synced");
        assert!(!file("late").exists());
        let before = fs::read_to_string(disks.boot_id("one")).unwrap();
        disks.add("other", 16 << 20).unwrap();
        disks.swap("one", "other").unwrap();
        assert!(!file("synced").exists() && disks.path("other").join("synced").exists());
        let boot_ids =
            BTreeSet::from(["one", "other"].map(|name| fs::read_to_string(disks.boot_id(name)).unwrap()));
        assert!(boot_ids.len() == 2 && !boot_ids.contains(&before), "every boot has its own id");
        let home = disks.home.clone();
        drop(disks);
        assert!(!mounts().unwrap().iter().any(|path| path.starts_with(&home)));
    }
}
