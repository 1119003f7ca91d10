//! Answers "who can read this?" for a file or directory: the public, users, keys and share links, each with a reason.
//!
//! Nothing here decides access. The masters answer for users and links, and `through_s3` asks the gateway's own code.

mod through_s3;

use std::collections::VecDeque;
use std::time::SystemTime;

use futures::TryStreamExt;
use gfs_client::fs::{AccessMode, At, Attributes, Cause, Error, ErrorKind, Gfs, ShareLink, UserAccess};
use gfs_proto::path::FilePath;
use serde::Serialize;

use crate::access_keys::{self, FullKey};
use crate::auth::ruling::KnownKey;
use crate::mapping::object_paths::BucketRoot;
use crate::readers::through_s3::S3Name;
use crate::settings::SettingsError;

/// Maximum number of symbolic links in one path, as at the masters.
const SYMLINKS_MAX: usize = 40;

#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Readers {
    pub path: String,
    /// To read a directory means to list it.
    pub is_directory: bool,
    /// Also those who can't read it, in the order of [`ReaderKind`].
    pub readers: Vec<Reader>,
    /// Further ways to the content, which the rows don't cover.
    pub notes: Vec<String>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Reader {
    pub kind: ReaderKind,
    /// The name of a user, or the id of a key or link.
    pub name: String,
    pub verdict: Verdict,
    pub reason: String,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum ReaderKind {
    Public,
    User,
    Key,
    Link,
}

impl ReaderKind {
    pub fn name(self) -> &'static str {
        match self {
            Self::Public => "public",
            Self::User => "user",
            Self::Key => "key",
            Self::Link => "link",
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    No,
    /// It depends on the request. The reason says how.
    OnlyIf,
    Yes,
}

impl Verdict {
    pub fn name(self) -> &'static str {
        match self {
            Self::No => "no",
            Self::OnlyIf => "only if",
            Self::Yes => "yes",
        }
    }
}

/// A verdict with its reason.
#[derive(Clone, Debug)]
struct Finding {
    verdict: Verdict,
    reason: String,
}

impl Finding {
    fn yes(reason: impl Into<String>) -> Self {
        Self { verdict: Verdict::Yes, reason: reason.into() }
    }
    fn only_if(reason: impl Into<String>) -> Self {
        Self { verdict: Verdict::OnlyIf, reason: reason.into() }
    }
    fn no(reason: impl Into<String>) -> Self {
        Self { verdict: Verdict::No, reason: reason.into() }
    }
    fn about(self, kind: ReaderKind, name: &str) -> Reader {
        Reader { kind, name: name.to_owned(), verdict: self.verdict, reason: self.reason }
    }
}

/// A path that leads to the entry: the one that was asked for, or the one without symbolic links.
struct Name {
    path: String,
    users: Vec<UserAccess>,
    /// `None` outside of the buckets.
    in_s3: Option<S3Name>,
}

/// Who can read the file, or list the directory, at `path`. `root` is the directory of the buckets. `fs` must be the
/// connection of an administrator or a gateway.
pub async fn of(fs: &Gfs, root: &str, path: &str) -> Result<Readers, SettingsError> {
    Box::pin(find_readers(fs, root, path)).await
}

async fn find_readers(fs: &Gfs, root: &str, path: &str) -> Result<Readers, SettingsError> {
    let parse =
        |path: &str| FilePath::parse(path).map_err(|reason| Error::from(Cause::bad_path(path, reason)));
    let root = BucketRoot::new(parse(root)?);
    parse(path)?;
    let (entry, mode) = (fs.attributes(path).await?, fs.identity().await?.mode);
    let real_path = without_symlinks(fs, path).await?;
    let mut paths = vec![real_path.clone()];
    // The directory of the buckets may be behind a link itself.
    let real_root = without_symlinks(fs, root.path()).await?;
    let below_root =
        real_path.strip_prefix(real_root.trim_end_matches('/')).and_then(|rest| rest.strip_prefix('/'));
    for other in below_root.map(|rest| root.bucket_path(rest)).into_iter().chain([path.to_owned()]) {
        if !paths.contains(&other) {
            paths.push(other);
        }
    }
    let mut names = Vec::new();
    for path in paths {
        let users = if mode == AccessMode::Open { Vec::new() } else { fs.user_access(path.as_str()).await? };
        names.push(Name { in_s3: S3Name::look_up(fs, &root, &path, &entry).await?, path, users });
    }

    let mut readers =
        vec![best_of(&names, path, |name| name.find_for(None)).about(ReaderKind::Public, "anybody")];
    if mode != AccessMode::Closed {
        let reason = "the cluster is not secured, so its ports need no token: `gfs access --help` shows how to secure it";
        readers.push(Finding::yes(reason).about(ReaderKind::Public, "any client"));
    }
    for listed in names.first().into_iter().flat_map(|name| &name.users) {
        let user = &listed.user.name;
        readers.push(best_of(&names, path, |name| name.find_for_user(user)).about(ReaderKind::User, user));
    }
    let mut keys = access_keys::list_full(fs);
    while let Some(key) = keys.try_next().await? {
        readers.push(reader_of_key(&names, path, key));
    }
    if mode != AccessMode::Open {
        readers.extend(links_to(fs, &real_path, &entry).await?);
    }
    let notes = notes_on(path, &real_path, &entry);
    Ok(Readers { path: path.to_owned(), is_directory: entry.is_directory(), readers, notes })
}

impl Name {
    /// `None` stands for an unsigned request.
    fn find_for(&self, key: Option<&KnownKey>) -> Option<Finding> {
        Some(self.in_s3.as_ref()?.find_for(key, &self.users))
    }

    fn find_for_user(&self, name: &str) -> Option<Finding> {
        let access = self.users.iter().find(|access| access.user.name == name)?;
        Some(if access.user.is_disabled {
            Finding::no("is disabled")
        } else if access.user.expires.is_some_and(|date| date <= SystemTime::now()) {
            Finding::no("has a token that has expired")
        } else if access.may_read {
            Finding::yes(&access.reason)
        } else {
            Finding::no(&access.reason)
        })
    }
}

/// The best verdict that any of the names gives; among equals, that of the last name.
fn best_of(names: &[Name], asked: &str, find: impl Fn(&Name) -> Option<Finding>) -> Finding {
    let found = names.iter().filter_map(|name| Some((name, find(name)?)));
    match found.max_by_key(|(name, finding)| (finding.verdict, name.path == asked)) {
        Some((name, finding)) if name.path == asked => finding,
        Some((name, finding)) => {
            Finding { reason: format!("{}, at {}", finding.reason, name.path), ..finding }
        }
        None => Finding::no("S3 has no object or prefix at this path"),
    }
}

fn reader_of_key(names: &[Name], asked: &str, key: FullKey) -> Reader {
    let id = key.key.id.clone();
    let finding = match KnownKey::new(key) {
        Ok(key) => best_of(names, asked, |name| name.find_for(Some(&key))),
        Err(_) => Finding::only_if("its policy allows it, which is of a newer release: upgrade this program"),
    };
    finding.about(ReaderKind::Key, &id)
}

/// The share links to a file under any of its names, or to the files below a directory.
async fn links_to(fs: &Gfs, real_path: &str, entry: &Attributes) -> Result<Vec<Reader>, Error> {
    let links = match fs.share_links(if has_hard_links(entry) { "/" } else { real_path }).await {
        Err(error) if error.kind() == ErrorKind::Unsupported => Vec::new(),
        links => links?,
    };
    let reader = |link: &ShareLink| {
        let maker = link.key.as_ref().map_or_else(|| link.user.clone(), |key| format!("the key {key}"));
        let finding = match &link.paused {
            Some(why) => Finding::no(format!("was made by {maker}, and is paused: {why}")),
            None if entry.is_directory() => {
                Finding::only_if(format!("the file is {}, which {maker} has shared", link.path))
            }
            None => Finding::yes(format!("was made by {maker}, and serves anybody who has it")),
        };
        finding.about(ReaderKind::Link, &link.id)
    };
    Ok(links.iter().filter(|link| entry.is_directory() || link.file == entry.id).map(reader).collect())
}

fn has_hard_links(entry: &Attributes) -> bool {
    !entry.is_directory() && entry.links > 1
}

fn notes_on(path: &str, real_path: &str, entry: &Attributes) -> Vec<String> {
    let mut notes = Vec::new();
    if path != real_path {
        notes.push(format!(
            "A symbolic link leads from this path to {real_path}. The answer covers both paths."
        ));
    }
    if has_hard_links(entry) {
        notes.push(format!(
            "The file has {} names (hard links). Whoever can read another name reads the same content: ask for each name.",
            entry.links
        ));
    }
    notes.push(
        "If another bucket has a symbolic link to this, its keys may read it too: ask for the path of that link."
            .to_owned(),
    );
    notes
}

async fn without_symlinks(fs: &Gfs, path: &str) -> Result<String, Error> {
    let mut ahead: VecDeque<String> = path.split('/').map(str::to_owned).collect();
    let (mut reached, mut followed) = (String::new(), 0);
    while let Some(name) = ahead.pop_front() {
        match name.as_str() {
            "" | "." => continue,
            ".." => {
                reached.truncate(reached.rfind('/').unwrap_or(0));
                continue;
            }
            _ => {}
        }
        let next = format!("{reached}/{name}");
        let entry = fs.attributes(At::from(next.as_str()).itself()).await?;
        if !entry.is_symlink() {
            reached = next;
            continue;
        }
        followed += 1;
        if followed > SYMLINKS_MAX {
            return Err(Cause::bad_argument(format!("{path}: too many symbolic links")).into());
        }
        if entry.target.starts_with('/') {
            reached.clear();
        }
        entry.target.rsplit('/').for_each(|name| ahead.push_front(name.to_owned()));
    }
    Ok(if reached.is_empty() { "/".to_owned() } else { reached })
}
