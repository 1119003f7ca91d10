//! Directories with modes, links, snapshots, trash and versions. Undo restores what was there, nothing becomes more
//! accessible by itself, and the replication factor reaches all data that is kept.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, ensure};
use gfs_client::fs::{Changes, EntryId, VersionId, VersionRule, Versioning};
use rand::RngExt;

use super::buckets;
use super::world::{VOLUME, World, unless_refused};

const DATABASE: &str = "a";
const JOURNAL: &str = "a-journal";
const NAMES: [&str; 4] = [DATABASE, JOURNAL, "b", "c"];
const DIRECTORIES_MAX: usize = 2;

#[derive(Clone, Debug)]
struct File {
    content: String,
    is_public: bool,
    /// All names that this file has had, those of hard links included.
    names: BTreeSet<&'static str>,
    /// Whether `chmod` has closed a later file of its name.
    is_closed_by_successor: bool,
}

#[derive(Clone, Default, Debug)]
struct Directory {
    path: String,
    is_public: bool,
    names: BTreeMap<&'static str, EntryId>,
    /// The last deletion of each name.
    deleted: BTreeMap<&'static str, EntryId>,
    /// The names whose last deletion left their file another name, in a tree with versions.
    unlinked: BTreeSet<&'static str>,
    /// All files that were ever here.
    files: BTreeMap<EntryId, File>,
}

#[derive(Clone, Debug)]
pub(super) struct Tree {
    pub(super) path: String,
    /// A symbolic link to it.
    link: String,
    has_versions: bool,
    /// Whether files are written and deleted through S3.
    is_bucket: bool,
    replication: u32,
    directories: Vec<Directory>,
    /// The directories that have left the trash. Their versions remain.
    expired: Vec<Directory>,
}

pub(super) async fn create_all(world: &mut World) -> Result<Vec<Tree>> {
    let mut trees = Vec::new();
    for path in ["/plain", "/versions", "/bucket", &format!("{VOLUME}/plain"), &format!("{VOLUME}/versions")]
    {
        world.create_home(path, 0o755).await?;
        world.admin.change(path, Changes::new().replication(1)).await?;
        let has_versions = !path.ends_with("plain");
        if has_versions {
            world.admin.set_versioning(path, Versioning::On).await?;
        }
        let link = world.unique("/link");
        world.admin.symlink(path, &link).await?;
        let (path, is_bucket) = (path.to_owned(), path == "/bucket");
        trees.push(Tree {
            path,
            link,
            has_versions,
            is_bucket,
            replication: 1,
            directories: Vec::new(),
            expired: Vec::new(),
        });
    }
    Ok(trees)
}

impl Tree {
    pub(super) async fn step(&mut self, world: &mut World) -> Result<()> {
        match world.dice.random_range(0..40) {
            0 if self.replication < 3 => self.raise_replication(world).await?,
            1 | 2 if !self.directories.is_empty() => self.expire_directory(world).await?,
            3 if self.is_bucket => buckets::remove_and_restore(world).await?,
            4 if self.is_bucket => buckets::empty_private_prefix(world).await?,
            5 => self.undelete_below_renamed_directory(world).await?,
            _ => self.change_directory(world).await?,
        }
        self.check(world).await
    }

    /// A step that deletes no data for good.
    pub(super) async fn change_directory(&mut self, world: &mut World) -> Result<()> {
        if self.directories.is_empty()
            || (self.directories.len() < DIRECTORIES_MAX && world.dice.random_ratio(1, 10))
        {
            let path = format!("{}/{}", self.path, world.unique("d"));
            world.note(format!("mkdir {path}"));
            world.ann.create_dir(&path).mode(0o755).await?;
            self.directories.push(Directory { path, is_public: true, ..Directory::default() });
        }
        let index = world.dice.random_range(0..self.directories.len());
        let directory = &mut self.directories[index];
        // The steps of undo name it by either path.
        let named = if world.dice.random() {
            directory.path.replacen(&self.path, &self.link, 1)
        } else {
            directory.path.clone()
        };
        let name = NAMES[world.dice.random_range(0..NAMES.len())];
        match (world.dice.random_range(0..20), directory.names.contains_key(name)) {
            (0..2, _) => directory.chmod(world).await,
            // An empty directory would also get back the files with which it was emptied just before.
            (2..4, _) if !directory.names.is_empty() => {
                directory.remove_and_restore(world, &named, self.has_versions).await
            }
            (4, _) => directory.undelete_all(world, &named).await,
            (5, _) => directory.compare_snapshot(world, &self.path).await,
            (6..10, true) => directory.chmod_file(world, name).await,
            (10..14, true) => directory.remove(world, name, self.is_bucket, self.has_versions).await,
            (6..8, false) => directory.link(world, name).await,
            (8..11, false) if directory.deleted.contains_key(name) => {
                directory.undelete(world, &named, name).await
            }
            _ => directory.write(world, name, self.is_bucket).await,
        }
    }

    /// The private directory of a deleted file has another name by now, and a public one may have its former name.
    async fn undelete_below_renamed_directory(&self, world: &mut World) -> Result<()> {
        let home = format!("{}/{}", self.path, world.unique("home"));
        let (private, file) = (format!("{home}/private"), format!("{home}/private/file"));
        world.note(format!("rm {file}, rename its directory, and undelete {home}"));
        world.ann.create_dir(&home).await?;
        world.ann.create_dir(&private).mode(0o700).await?;
        world.ann.write(&file, "secret").await?;
        world.ann.remove(&file).await?;
        world.ann.rename(&private, format!("{home}/renamed")).await?;
        if world.dice.random() {
            world.ann.create_dir(&private).await?;
        }
        world.ann.undelete(&home).await?;
        world.check_private(&file).await
    }

    async fn expire_directory(&mut self, world: &mut World) -> Result<()> {
        let mut directory = self.directories.remove(0);
        world.note(format!("rm -r {}, and empty the trash", directory.path));
        world.ann.remove(&directory.path).recursive().await?;
        for trashed in world.admin.trash(&directory.path).await? {
            unless_refused(world.admin.remove_from_trash(trashed.entry.id).await)?;
        }
        directory.names.clear();
        self.expired.push(directory);
        Ok(())
    }

    async fn raise_replication(&mut self, world: &mut World) -> Result<()> {
        self.replication += 1;
        world.note(format!("set -R {} replication={}", self.path, self.replication));
        world.operate(&["set", "-R", &self.path, &format!("replication={}", self.replication)]);
        let trashed: Vec<_> = world.admin.trash(&self.path).await?.into_iter().map(|it| it.entry).collect();
        // The record of a removed hard link has no content.
        let is_known = |id| self.directories.iter().any(|directory| directory.files.contains_key(id));

        let mut kept: Vec<_> = trashed
            .iter()
            .filter(|entry| is_known(&entry.id))
            .map(|entry| (entry.id, entry.replication))
            .collect();
        if self.has_versions {
            let versions = world.admin.old_versions(&self.path).await?;
            kept.extend(
                versions
                    .into_iter()
                    .filter_map(|it| it.file)
                    .map(|file| (file.id, file.replication.unwrap_or(0))),
            );
        }
        let short = kept.iter().find(|(_, replication)| *replication != self.replication);
        ensure!(short.is_none(), "the replication factor has not reached {short:?}");
        Ok(())
    }

    pub(super) async fn check(&self, world: &World) -> Result<()> {
        for directory in &self.directories {
            directory.check_content(world, &directory.path).await?;
        }
        for directory in self.directories.iter().chain(self.expired.last()) {
            directory.check_access(world, self.has_versions).await?;
        }
        Ok(())
    }
}

impl Directory {
    fn path_of(&self, name: &str) -> String {
        format!("{}/{name}", self.path)
    }

    fn has_a_name(&self, file: EntryId) -> bool {
        self.names.values().any(|id| *id == file)
    }

    /// Whether a deleted name was a link to what is an old version now.
    fn waits_for_its_file(&self, name: &str) -> bool {
        self.unlinked.contains(name) && !self.has_a_name(self.deleted[name])
    }

    async fn write(&mut self, world: &mut World, name: &'static str, is_bucket: bool) -> Result<()> {
        let (path, content) = (self.path_of(name), world.unique("content "));
        world.note(format!("write {path}: {content}"));
        if is_bucket {
            buckets::ask(world, &format!("PUT {path}"), &["--data-binary", &content])?;
        } else {
            world.ann.write(&path, &content).await?;
        }
        let is_public = self.names.get(name).is_none_or(|replaced| self.files[replaced].is_public);
        let id = world.ann.attributes(&path).await?.id;
        self.files
            .insert(id, File { content, is_public, names: [name].into(), is_closed_by_successor: false });
        self.names.insert(name, id);
        Ok(())
    }

    async fn remove(
        &mut self,
        world: &mut World,
        name: &'static str,
        is_bucket: bool,
        has_versions: bool,
    ) -> Result<()> {
        let path = self.path_of(name);
        world.note(format!("rm {path}"));
        if is_bucket {
            buckets::ask(world, &format!("DELETE {path}"), &[])?;
        } else {
            world.ann.remove(&path).await?;
        }
        self.deleted.extend(self.names.remove_entry(name));
        self.unlinked.remove(name);
        self.unlinked.extend((has_versions && self.has_a_name(self.deleted[name])).then_some(name));
        Ok(())
    }

    async fn link(&mut self, world: &mut World, name: &'static str) -> Result<()> {
        let Some((other, id)) = world.pick(self.names.clone()) else { return Ok(()) };
        world.note(format!("ln {} {name}", self.path_of(other)));
        world.ann.hard_link(self.path_of(other), self.path_of(name)).await?;
        self.names.insert(name, id);
        self.files.get_mut(&id).unwrap().names.insert(name);
        Ok(())
    }

    async fn chmod(&mut self, world: &mut World) -> Result<()> {
        self.is_public = !self.is_public;
        let mode = if self.is_public { 0o755 } else { 0o700 };
        world.note(format!("chmod {mode:o} {}", self.path));
        world.ann.change(&self.path, Changes::new().mode(mode)).await?;
        Ok(())
    }

    async fn chmod_file(&mut self, world: &mut World, name: &'static str) -> Result<()> {
        let id = self.names[name];
        let is_public = !self.files[&id].is_public;
        let mode = if is_public { 0o644 } else { 0o600 };
        world.note(format!("chmod {mode:o} {}", self.path_of(name)));
        world.ann.change(self.path_of(name), Changes::new().mode(mode)).await?;
        let names = self.files[&id].names.clone();
        for (other, file) in &mut self.files {
            if *other == id {
                file.is_public = is_public;
            } else if is_public && !file.names.is_disjoint(&names) {
                file.is_closed_by_successor = false;
            } else if file.names.iter().eq([&name]) {
                file.is_closed_by_successor = true;
            }
        }
        Ok(())
    }

    async fn undelete(&mut self, world: &mut World, named: &str, name: &'static str) -> Result<()> {
        world.note(format!("undelete {named}/{name}"));
        let restored = world.ann.restore(format!("{named}/{name}")).await;
        if self.waits_for_its_file(name) {
            let rule = restored.err().and_then(|error| error.version_rule());
            ensure!(rule == Some(VersionRule::LinkToOldVersion), "the refusal is {rule:?}");
            return Ok(());
        }
        restored?;
        self.names.extend(self.deleted.remove_entry(name));
        Ok(())
    }

    /// The directory exists, so a journal would meet live data.
    async fn undelete_all(&mut self, world: &mut World, named: &str) -> Result<()> {
        if self.names.contains_key(DATABASE) && !self.names.contains_key(JOURNAL) {
            self.write(world, JOURNAL, false).await?;
            self.remove(world, JOURNAL, false, false).await?;
        }
        let has_database = self.names.contains_key(DATABASE) || self.deleted.contains_key(DATABASE);
        let is_skipped = |name| name == JOURNAL && has_database;
        let missing = |name: &&'static str| {
            !is_skipped(*name) && !self.names.contains_key(name) && self.deleted.contains_key(name)
        };
        let mut missing: Vec<_> = NAMES.into_iter().filter(missing).collect();
        missing.sort_by_key(|name| self.unlinked.contains(name));
        if !missing.is_empty() || (self.deleted.contains_key(JOURNAL) && !self.names.contains_key(JOURNAL)) {
            world.note(format!("undelete {named}, which exists"));
            world.ann.undelete(named).await?;
            for name in missing {
                if !self.waits_for_its_file(name) {
                    self.names.extend(self.deleted.remove_entry(name));
                }
            }
        }
        Ok(())
    }

    async fn remove_and_restore(&self, world: &mut World, named: &str, has_versions: bool) -> Result<()> {
        world.note(format!("rm -r {named}, and undelete it"));
        let old_files = async || -> Result<BTreeSet<EntryId>> {
            let mut ids = BTreeSet::new();
            for name in NAMES.iter().filter(|_| has_versions) {
                let versions = unless_refused(world.admin.versions(&self.path_of(name)).await)?;
                ids.extend(versions.into_iter().flatten().filter_map(|version| Some(version.file?.id)));
            }
            Ok(ids)
        };
        let before = old_files().await?;
        world.ann.remove(named).recursive().await?;
        world.ann.restore(named).await?;
        let after = old_files().await?;
        ensure!(before.is_subset(&after), "the versions were {before:?}, and are {after:?}");
        Ok(())
    }

    async fn compare_snapshot(&self, world: &mut World, tree: &str) -> Result<()> {
        let copy = format!("{tree}/{}", world.unique("snapshot"));
        world.note(format!("snapshot {} {copy}", self.path));
        world.ann.copy(&self.path, &copy).await?;
        self.check_content(world, &copy).await?;
        Ok(world.ann.remove(&copy).recursive().await?)
    }

    /// `path` is that of the directory, or of a copy.
    async fn check_content(&self, world: &World, path: &str) -> Result<()> {
        let is_public = |mode: u32| mode & 0o007 != 0;
        ensure!(
            is_public(world.ann.attributes(path).await?.mode) == self.is_public,
            "the mode of {path} has changed"
        );
        let entries = world.ann.list(path).await?;
        let names: Vec<&str> = entries.iter().map(|entry| entry.name.as_str()).collect();
        ensure!(names.iter().eq(self.names.keys()), "{path} has {names:?} instead of {:?}", self.names);
        for (entry, id) in entries.iter().zip(self.names.values()) {
            let (file, at) = (&self.files[id], format!("{path}/{}", entry.name));
            let content = world.ann.read_to_string(&at).await.with_context(|| at.clone())?;
            ensure!(
                content == file.content && is_public(entry.mode) == file.is_public,
                "{at} has {content}, mode {:o}, instead of {file:?}",
                entry.mode
            );
            let links = self.names.values().filter(|other| *other == id).count();
            ensure!(
                path != self.path || (entry.id, entry.links as usize) == (*id, links),
                "{at} is {entry:?}, not {id} with {links} links"
            );
        }
        Ok(())
    }

    async fn check_access(&self, world: &World, has_versions: bool) -> Result<()> {
        let Some(stranger) = &world.stranger else { return Ok(()) };
        for (id, file) in &self.files {
            let is_current = self.has_a_name(*id);
            if self.is_public && file.is_public && (is_current || !file.is_closed_by_successor) {
                continue;
            }
            for name in &file.names {
                let path = self.path_of(name);
                if self.names.get(name) == Some(id) {
                    world.check_private(&path).await?;
                } else if has_versions
                    && let Some(version) =
                        unless_refused(stranger.file_version(&path, VersionId::File(*id)).await)?
                            .and_then(|it| it.file)
                {
                    let read = async { stranger.file_from_attributes(&version)?.read().await };
                    ensure!(
                        unless_refused(read.await)?.is_none(),
                        "a stranger reads the old version {file:?} of {path}"
                    );
                }
            }
        }
        Ok(())
    }
}
