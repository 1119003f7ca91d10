//! Visits the entries of a bucket whose keys begin with one of some prefixes, each directory after its entries.
//!
//! Unlike a list of S3, it follows no link, so it never leaves the bucket. Unlike `Gfs::find`, it enters no directory
//! outside of the prefixes, no unfinished upload and no other volume, and it gets the tags with the names.

use futures::stream::{BoxStream, TryStreamExt};
use gfs_client::fs::{At, Attributes, Error, Gfs};
use gfs_proto::path::Name;

use crate::error::failed_with;
use crate::mapping::object_paths::is_hidden_name;
use crate::mapping::stored_metadata::{DIRECTORY, TAGS};

pub(super) enum Visit {
    File(Attributes),
    /// A directory, after all that it contains. `had_entries` is false if the walk has seen none.
    Directory {
        directory: Attributes,
        had_entries: bool,
    },
    /// An entry that is no object, or has another prefix.
    Other,
    /// A directory that can't be listed.
    Failed(Error),
}

struct Level {
    /// With a slash at its end; empty for the bucket.
    key: String,
    directory: Attributes,
    entries: BoxStream<'static, Result<Attributes, Error>>,
    had_entries: bool,
}

pub(super) struct Walk {
    fs: Gfs,
    prefixes: Vec<String>,
    /// The open directories, from the bucket down.
    levels: Vec<Level>,
}

impl Walk {
    /// Goes on after a key that an earlier walk has returned. It need not exist any more.
    pub(super) async fn new(
        fs: &Gfs,
        bucket: Attributes,
        prefixes: Vec<String>,
        after: &str,
    ) -> Result<Self, Error> {
        let mut walk = Self { fs: fs.clone(), prefixes, levels: Vec::new() };
        let (mut key, mut directory) = (String::new(), bucket);
        let mut names = after.trim_end_matches('/').split('/').peekable();
        while let Some(name) = names.next() {
            let at = At::from((directory.id, name));
            walk.enter(key.clone(), directory, name);
            if names.peek().is_none() {
                break;
            }
            directory = match fs.attributes_with_extended(at, &[DIRECTORY, TAGS]).await {
                Ok(found) if found.is_directory() && !found.is_volume_top() => found,
                Err(error) if error.is_timeout() => return Err(error),
                Ok(_) | Err(_) => break,
            };
            key = format!("{key}{name}/");
        }
        Ok(walk)
    }

    fn enter(&mut self, key: String, directory: Attributes, after: &str) {
        let list = self.fs.list(directory.id).prefix(common_beginning(&self.prefixes, &key)).after(after);
        let entries = list.extended(DIRECTORY).extended(TAGS).stream();
        self.levels.push(Level { key, directory, entries, had_entries: false });
    }

    /// The next entry with its key; `None` at the end.
    pub(super) async fn next(&mut self) -> Option<(String, Visit)> {
        loop {
            let level = self.levels.last_mut()?;
            let entry = match level.entries.try_next().await {
                Ok(Some(entry)) => entry,
                Ok(None) => {
                    let Level { key, directory, had_entries, .. } = self.levels.pop()?;
                    return (!key.is_empty()).then_some((key, Visit::Directory { directory, had_entries }));
                }
                Err(error) => {
                    let visit =
                        if failed_with!(error, NotFound) { Visit::Other } else { Visit::Failed(error) };
                    return Some((self.levels.pop()?.key, visit));
                }
            };
            level.had_entries = true;
            let key = format!("{}{}{}", level.key, entry.name, if entry.is_directory() { "/" } else { "" });
            let is_within = self.prefixes.iter().any(|prefix| key.starts_with(prefix));
            let is_above = || self.prefixes.iter().any(|prefix| prefix.starts_with(&key));
            if is_hidden_name(&entry.name) || entry.is_volume_top() {
                return Some((key, Visit::Other));
            }
            if entry.is_directory() && (is_within || is_above()) {
                self.enter(key, entry, "");
                continue;
            }
            return Some((key, if entry.is_file() && is_within { Visit::File(entry) } else { Visit::Other }));
        }
    }
}

/// How all names in a directory begin that can lead to one of the prefixes.
fn common_beginning(prefixes: &[String], directory: &str) -> String {
    if prefixes.iter().any(|prefix| directory.starts_with(prefix)) {
        return String::new();
    }
    let names = prefixes.iter().filter_map(|prefix| prefix.strip_prefix(directory)?.split('/').next());
    // The masters take only a valid name as a beginning, so not `.`.
    shared_beginning(names).filter(|common| Name::parse(common).is_ok()).unwrap_or_default()
}

/// The longest text with which all of these begin; `None` if there are none.
pub(super) fn shared_beginning<'a>(texts: impl Iterator<Item = &'a str>) -> Option<String> {
    texts.map(str::to_owned).reduce(|one, other| {
        one.chars().zip(other.chars()).take_while(|(one, other)| one == other).map(|(same, _)| same).collect()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_are_narrowed_to_what_all_prefixes_share() {
        let beginning = |prefixes: &[&str], directory| {
            common_beginning(&prefixes.iter().map(ToString::to_string).collect::<Vec<_>>(), directory)
        };
        assert_eq!(beginning(&["logs/2026-01", "logs/2026-1/x", "tmp/"], "logs/"), "2026-");
        assert_eq!(beginning(&["logs/2026-01", "tmp/"], ""), "");
        assert_eq!(beginning(&["logs/a", "log"], "logs/"), "");
        assert_eq!(beginning(&["logs/a"], ""), "logs");
        assert_eq!(beginning(&["."], ""), "");
    }
}
