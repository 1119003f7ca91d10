//! All drives of `gfs single`: which of them can be used, and the small files of which each has a copy.

use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow};
use gfs_master::identity;
use gfs_proto::files::{create_private_directory, replace_private_file};
use gfs_proto::id::ClusterId;
use gfs_proto::pb::DriveProblem;

use super::directory::{self, DataDirectory, InUse};
use super::label::Label;
use super::mounts::{Surroundings, depth_of, device_of, memo_file};
use super::roster::{Claim, Roster};
use crate::args::EmptyDrives;
use crate::config::single::{Redundancy, ServerAddress, WantedDrive};
use crate::exit::{message_of, usage_error};

/// A usable drive, and the addresses of its servers.
pub(super) struct Drive {
    pub(super) directory: DataDirectory,
    /// Its position in the store, from 1.
    number: usize,
    pub(super) master: Option<ServerAddress>,
    pub(super) chunkserver: ServerAddress,
    /// Whether its chunkserver has lost the key that the masters know.
    pub(super) lacks_key: bool,
}

impl Drive {
    /// The address of its master, if that has joined the cluster.
    pub(super) fn joined_master(&self) -> Option<&str> {
        self.master.as_ref().filter(|_| self.directory.has_cluster()).map(|address| &*address.advertise)
    }

    pub(super) fn problem(&self, text: &str) -> DriveProblem {
        problem_of(self.directory.path(), self.master.iter().chain([&self.chunkserver]), text)
    }
}

/// A drive that the servers start without.
struct UnusableDrive {
    wanted: WantedDrive,
    error: anyhow::Error,
    /// What is wrong, shown after its path. For example "is missing".
    reason: &'static str,
}

fn problem_of<'a>(path: &Path, servers: impl Iterator<Item = &'a ServerAddress>, text: &str) -> DriveProblem {
    let addresses = servers.map(|server| server.advertise.clone()).collect();
    DriveProblem { path: path.display().to_string(), text: text.to_owned(), addresses }
}

pub(super) struct Drives {
    /// Never empty.
    pub(super) usable: Vec<Drive>,
    unusable: Vec<UnusableDrive>,
    /// Whether this start makes the cluster.
    pub(super) is_new: bool,
    /// As in the labels.
    depths: Vec<Option<usize>>,
    memo: Option<PathBuf>,
}

impl Drives {
    /// A new store needs all its drives. An existing one starts without those that have failed.
    pub(super) fn open(wanted: &[WantedDrive], rule: EmptyDrives) -> Result<Self> {
        let paths: Vec<&Path> = wanted.iter().map(|drive| drive.path.as_path()).collect();
        let roster = Roster::of(&paths, &paths.iter().copied().map(Claim::read).collect::<Vec<_>>())?;
        let own =
            || (0..paths.len()).filter(|index| !roster.foreign.contains(index)).map(|index| paths[index]);
        let is_new = !own().any(|path| identity::has_started(&path.join(directory::MASTER)));
        let (memo, mut depths) = (memo_file(&paths).filter(|_| paths.len() > 1), roster.depths.clone());
        if is_new {
            paths.iter().copied().try_for_each(directory::refuse_data_of_others)?;
            paths.iter().copied().try_for_each(directory::refuse_chunks_without_master)?;
            let former = memo.as_deref().and_then(Label::read).map(|label| label.depths).unwrap_or_default();
            depths = vec![former.iter().copied().max().flatten(); former.len()];
        }
        let surroundings = Surroundings::of(own().filter(|path| directory::was_used(path)));
        let mut drives = Self { usable: Vec::new(), unusable: Vec::new(), is_new, depths, memo };
        // The addresses belong to the position in the store, not to that in the list.
        for (position, (index, addresses)) in roster.order.iter().zip(wanted).enumerate() {
            let wanted = WantedDrive { path: paths[*index].to_owned(), ..addresses.clone() };
            let checked = match directory::was_used(&wanted.path) {
                _ if roster.foreign.contains(index) => Err("belongs to another gfs installation"),
                _ if directory::refuse_data_of_others(&wanted.path).is_err() => {
                    Err("has the data of another program")
                }
                false if !is_new && !wanted.path.exists() => Err("is missing"),
                false if paths.len() > 1 => surroundings.check_empty(
                    &wanted.path,
                    drives.depths.get(position).copied().flatten(),
                    rule,
                ),
                true | false => Ok(()),
            };
            let opened = match checked {
                Ok(()) => {
                    DataDirectory::open(wanted.path.clone()).map_err(|error| (error, "can't be written"))
                }
                Err(reason) => Err((usage_error(format!("{} {reason}", wanted.path.display())), reason)),
            };
            match opened {
                Ok(directory) => {
                    let WantedDrive { master, chunkserver, .. } = wanted;
                    let lacks_key = paths.len() > 1 && directory.drop_damaged_key();
                    drives.usable.push(Drive {
                        directory,
                        number: position + 1,
                        master,
                        chunkserver,
                        lacks_key,
                    });
                }
                Err((error, _)) if is_new || error.is::<InUse>() => return Err(error),
                Err((error, reason)) => drives.unusable.push(UnusableDrive { wanted, error, reason }),
            }
        }
        if is_new {
            drives.directories().try_for_each(DataDirectory::remove_credentials)?;
        } else if drives.usable.iter().all(|drive| drive.joined_master().is_none()) {
            let first = drives.unusable.into_iter().next();
            return Err(first.map_or_else(
                || anyhow!("none of the usable drives has a master's data (the masters keep their data on the first drives of the store): list all of the store's drives in --data"),
                |drive| drive.error,
            ));
        }
        roster.store.filter(|_| !is_new).into_iter().for_each(|store| drives.write_labels(store));
        Ok(drives)
    }

    /// A new store gets its labels as soon as it has an id.
    pub(super) fn label_if_new(&self) {
        let member = identity::member_of(&self.usable[0].directory.master()).filter(|_| self.is_new);
        member.into_iter().for_each(|member| self.write_labels(member.cluster));
    }

    /// A drive that can't get its label now gets it at the next start.
    fn write_labels(&self, store: ClusterId) {
        let mut depths = if self.is_new { Vec::new() } else { self.depths.clone() };
        for drive in &self.usable {
            depths.resize(depths.len().max(drive.number), None);
            depths[drive.number - 1] = depth_of(drive.directory.path());
        }
        let label = |number| Label { store, number, depths: depths.clone() };
        for error in
            self.usable.iter().filter_map(|drive| drive.directory.write_label(&label(drive.number)).err())
        {
            tracing::warn!(error = message_of(&error), "can't label a drive");
        }
        if let Some(memo) = self.memo.as_deref().filter(|_| !self.share_file_systems()) {
            let written = memo.parent().map_or(Ok(()), create_private_directory).map_err(anyhow::Error::from);
            if let Err(error) =
                written.and_then(|()| directory::replace_if_different(memo, &label(1).to_text()))
            {
                tracing::debug!(error = message_of(&error), "can't keep a copy of the label");
            }
        }
    }

    fn share_file_systems(&self) -> bool {
        self.directories().map(|directory| device_of(directory.path())).collect::<BTreeSet<_>>().len()
            < self.usable.len()
    }

    /// The drives that this start has left out.
    pub(super) fn problems(&self) -> Vec<DriveProblem> {
        let problem = |UnusableDrive { wanted, reason, .. }: &UnusableDrive| {
            problem_of(&wanted.path, wanted.master.iter().chain([&wanted.chunkserver]), reason)
        };
        self.unusable.iter().map(problem).collect()
    }

    pub(super) fn directories(&self) -> impl Iterator<Item = &DataDirectory> {
        self.usable.iter().map(|drive| &drive.directory)
    }
    pub(super) fn are_several(&self) -> bool {
        self.usable.len() + self.unusable.len() > 1
    }
    pub(super) fn redundancy(&self) -> Redundancy {
        Redundancy::of(self.usable.len() + self.unusable.len())
    }
    /// The addresses of the masters on the usable drives.
    pub(super) fn masters(&self) -> Vec<String> {
        self.usable.iter().filter_map(|drive| Some(drive.master.as_ref()?.advertise.clone())).collect()
    }

    pub(super) fn log_problems(&self) {
        for UnusableDrive { wanted, error, .. } in &self.unusable {
            tracing::error!(
                drive = %wanted.path.display(), error = message_of(error),
                "starting without a drive: mount it, or an empty one in its place, and restart"
            );
        }
        if self.share_file_systems() {
            tracing::warn!(
                "some drives share a file system, and would fail together: give each a disk of its own"
            );
        }
        let is_on_root = |path: &&Path| self.are_several() && device_of(path) == device_of(Path::new("/"));
        for path in self.directories().map(DataDirectory::path).filter(is_on_root) {
            tracing::warn!(
                drive = %path.display(),
                "a drive is on the root file system: check that its disk is mounted; `--empty-drives mounted` refuses such drives"
            );
        }
        self.directories().for_each(DataDirectory::warn_of_other_files);
    }

    /// Tells other commands where the gateway and the token are.
    pub(super) fn announce(&self, s3: SocketAddr) -> Result<()> {
        self.write_to_each(|directory| directory.announce(s3))?;
        directory::point_link_to(self.usable[0].directory.path());
        Ok(())
    }

    /// Gives each drive a copy of a token file.
    pub(super) fn share_token(&self, file: &Path) -> Result<()> {
        let content = fs::read(file).with_context(|| format!("can't read {}", file.display()))?;
        self.write_to_each(|directory| {
            let copy = directory.path().join(file.file_name().unwrap_or_default());
            if fs::read(&copy).is_ok_and(|old| old == content) {
                return Ok(());
            }
            // An outdated copy must not stay, because the gateway takes the first that it can read.
            replace_private_file(&copy, &content, None)
                .inspect_err(|_| drop(fs::remove_file(&copy)))
                .with_context(|| format!("can't write {}", copy.display()))
        })
    }

    /// Fails only if `write` fails for all drives.
    pub(super) fn write_to_each(&self, write: impl Fn(&DataDirectory) -> Result<()>) -> Result<()> {
        let mut errors: Vec<anyhow::Error> =
            self.directories().filter_map(|directory| write(directory).err()).collect();
        if errors.len() == self.usable.len() {
            return Err(errors.remove(0));
        }
        for error in &errors {
            tracing::warn!(error = message_of(error), "can't write to a drive");
        }
        Ok(())
    }
}
