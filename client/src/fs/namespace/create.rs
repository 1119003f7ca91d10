//! Makes files, directories and links.

use gfs_types::Error as Cause;

use crate::fs::{Error, ErrorKind, File, Gfs, Result, attribute_options, impl_into_future, run_change};
use crate::tree::two_addresses::Ends;
use crate::values::address::At;
use crate::values::attributes::Attributes;
use crate::values::changes::{Changes, New};

/// How many times [`Gfs::open_or_create`] tries. It tries again if other clients make or remove the file meanwhile.
const ROUNDS_MAX: u32 = 8;

/// [`Gfs::create`] with its options.
#[derive(Clone, Debug)]
#[must_use = "nothing happens until this is awaited"]
pub struct Create {
    fs: Gfs,
    at: At,
    parents: bool,
    replaces: bool,
    changes: Changes,
}

impl Create {
    setters! {
        /// Replaces a file that exists already. The new file inherits its attributes; the old one goes to the trash.
        pub fn replace(self) => self.replaces = true;
        /// Also makes the missing directories of the path.
        pub fn parents(self) => self.parents = true;
    }
    attribute_options!();

    async fn run(self) -> Result<File> {
        let Self { fs, at, parents, replaces, changes } = self;
        if replaces {
            let mut write = fs.write(&at, "").changes(changes);
            if parents {
                write = write.parents();
            }
            let made = write.await?;
            return File::from_attributes(&fs, made, &at);
        }
        let mut new = New::file().changes(changes);
        if parents {
            new = new.parents();
        }
        let made = fs.make(&at, new).await?;
        File::from_attributes(&fs, made, &at)
    }
}
impl_into_future!(Create -> File);

/// [`Gfs::open_or_create`] with its options.
#[derive(Clone, Debug)]
#[must_use = "nothing happens until this is awaited"]
pub struct OpenOrCreate {
    fs: Gfs,
    at: At,
    parents: bool,
    changes: Changes,
}

impl OpenOrCreate {
    /// Also makes the missing directories of the path.
    pub fn parents(mut self) -> Self {
        self.parents = true;
        self
    }
    attribute_options!();

    async fn run(self) -> Result<File> {
        let Self { fs, at, parents, changes } = self;
        for _ in 0..ROUNDS_MAX {
            match fs.open(&at).await {
                Err(missing) if missing.kind() == ErrorKind::NotFound => {}
                opened => return opened,
            }
            let create =
                Create { fs: fs.clone(), at: at.clone(), parents, replaces: false, changes: changes.clone() };
            match create.await {
                // Another client was faster, or a link there leads to a file that does not exist.
                Err(taken) if taken.kind() == ErrorKind::AlreadyExists => {}
                created => return created,
            }
        }
        Err(fs.explain_failed_open(&at).await)
    }
}
impl_into_future!(OpenOrCreate -> File);

/// [`Gfs::create_dir`] with its options.
#[derive(Clone, Debug)]
#[must_use = "nothing happens until this is awaited"]
pub struct CreateDir {
    fs: Gfs,
    at: At,
    parents: bool,
    changes: Changes,
}

impl CreateDir {
    /// Also makes the missing directories of the path. If the directory itself exists, that is no error: it keeps its
    /// mode, and gets the other attributes that are set here.
    pub fn parents(mut self) -> Self {
        self.parents = true;
        self
    }
    attribute_options!();

    async fn run(self) -> Result<Attributes> {
        let Self { fs, at, parents, mut changes } = self;
        let mut new = New::directory().changes(changes.clone());
        if parents {
            new = new.parents();
        }
        let made = fs.make(&at, new).await?;
        // If the directory existed, `make` has not set its attributes. It keeps its mode, as with `mkdir -p`.
        changes.0.mode = None;
        if parents && !has_attributes(&made, &changes) { fs.change(&made, changes).await } else { Ok(made) }
    }
}
impl_into_future!(CreateDir -> Attributes);

/// Whether an entry certainly has the attributes that should be set.
fn has_attributes(entry: &Attributes, changes: &Changes) -> bool {
    let mut same = Changes::new();
    same.0.owner = changes.0.owner.filter(|owner| Some(*owner) == entry.owner);
    same.0.group = changes.0.group.filter(|group| Some(*group) == entry.group);
    same.0.replication = changes.0.replication.filter(|replicas| *replicas == entry.replication.unwrap_or(0));
    same == *changes
}

impl Gfs {
    /// Makes an empty file and opens it.
    ///
    /// # Errors
    /// [`AlreadyExists`](ErrorKind::AlreadyExists), unless [`Create::replace`] allows it;
    /// [`NotFound`](ErrorKind::NotFound) if the directory is missing, unless [`Create::parents`] makes it.
    pub fn create(&self, at: impl Into<At>) -> Create {
        Create { fs: self.clone(), at: at.into(), parents: false, replaces: false, changes: Changes::new() }
    }

    /// Opens a file, or makes an empty one if nothing is there. The attributes that are set apply to a new file only.
    ///
    /// # Errors
    /// [`WrongType`](ErrorKind::WrongType) if a directory is there; [`NotFound`](ErrorKind::NotFound) if the directory
    /// of the file is missing, unless [`OpenOrCreate::parents`] makes it, or if a link there leads nowhere.
    pub fn open_or_create(&self, at: impl Into<At>) -> OpenOrCreate {
        OpenOrCreate { fs: self.clone(), at: at.into(), parents: false, changes: Changes::new() }
    }

    /// Makes a directory.
    ///
    /// # Errors
    /// [`AlreadyExists`](ErrorKind::AlreadyExists), but with [`CreateDir::parents`] only if no directory is there;
    /// [`NotFound`](ErrorKind::NotFound) if the directory above is missing.
    pub fn create_dir(&self, at: impl Into<At>) -> CreateDir {
        CreateDir { fs: self.clone(), at: at.into(), parents: false, changes: Changes::new() }
    }

    /// Makes a symbolic link. Nothing needs to be at `target`.
    ///
    /// # Errors
    /// [`AlreadyExists`](ErrorKind::AlreadyExists); [`NotFound`](ErrorKind::NotFound) if the directory is missing.
    pub async fn symlink(&self, target: &str, link: impl Into<At>) -> Result<Attributes> {
        self.make(link, New::symlink(target)).await
    }

    /// Gives a file an additional name (a hard link).
    ///
    /// # Errors
    /// [`NotFound`](ErrorKind::NotFound); [`AlreadyExists`](ErrorKind::AlreadyExists) if the name is taken;
    /// [`CrossesVolumes`](ErrorKind::CrossesVolumes).
    pub async fn hard_link(&self, file: impl Into<At>, name: impl Into<At>) -> Result<Attributes> {
        let file = file.into();
        let name = name.into();
        let ends = Ends { source: &file, target: &name, replaces: false };
        let link = self
            .core()
            .route_both(ends, |core, file, name| async move { core.masters.hard_link(file, name).await });
        run_change(&name.to_string(), link).await
    }

    /// Makes any kind of entry, also FIFOs, sockets and devices.
    ///
    /// # Errors
    /// [`AlreadyExists`](ErrorKind::AlreadyExists); [`NotFound`](ErrorKind::NotFound) if the directory is missing.
    pub async fn make(&self, at: impl Into<At>, new: New) -> Result<Attributes> {
        let at = at.into();
        let new = &new;
        self.change_in_group(&at, |core, at| async move { core.masters.make_entry(at, new.clone()).await })
            .await
    }

    /// Explains why a file could be neither opened nor created. The usual cause is a dangling symbolic link.
    async fn explain_failed_open(&self, at: &At) -> Error {
        match self.attributes(at.clone().itself()).await {
            Ok(link) if link.is_symlink() => {
                let what = format!("the target of {at}, which is a link to {:?}", link.target);
                Error::from(Cause::NotFound { what }).with_path(at)
            }
            Ok(_) | Err(_) => {
                let what = format!("other clients keep creating and removing {at}, so the path");
                Error::from(Cause::Busy { what }).with_path(at)
            }
        }
    }

    /// Makes the directories above an entry.
    pub(in crate::fs) async fn create_parents_of(&self, at: &At) -> Result<()> {
        match at.directory()? {
            Some(directory) => self.create_dir(directory).parents().await.map(drop),
            None => Ok(()),
        }
    }
}
