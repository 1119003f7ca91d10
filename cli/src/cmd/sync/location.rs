//! The two directories on the command line: local paths and `gfs://` URLs.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use gfs_client::fs::{Durability, Gfs};

use crate::args::{ClientSettings, TopSettings};
use crate::config::CommandSettings;
use crate::connection::session::Session;
use crate::copy::tree::Directory;
use crate::exit::{self, error_with_advice, usage_error};
use crate::files::remote_path::{normalize_path, utf8_remote_path};
use crate::values::address::parse_list;

#[derive(PartialEq, Eq, Debug)]
pub(super) struct Location {
    /// `None` for this machine, and empty for the usual cluster.
    masters: Option<Vec<String>>,
    path: PathBuf,
}

impl Location {
    pub(super) fn parse(argument: &OsStr) -> Result<Self> {
        let text = argument.to_string_lossy();
        let refuse = || {
            usage_error(format!(
                "{text:?} is not a valid location: write gfs:///PATH or gfs://HOST:PORT/PATH for a directory in a cluster, or ./PATH for a local directory"
            ))
        };
        let Some(url) = text.strip_prefix("gfs://") else {
            // Such as `gfs:/a`, `s3://a` and `host:a`.
            if text.is_empty() || text.split('/').next().is_some_and(|first| first.contains(':')) {
                return Err(refuse());
            }
            return Ok(Self { masters: None, path: argument.into() });
        };
        utf8_remote_path(argument)?;
        let (hosts, path) = url.split_at(url.find('/').ok_or_else(refuse)?);
        let masters = if hosts.is_empty() {
            Vec::new()
        } else {
            parse_list(&text, &[hosts.to_owned()]).map_err(|_| refuse())?
        };
        Ok(Self { masters: Some(masters), path: normalize_path(path).into() })
    }

    /// Only the leader answers: a deletion must not depend on an old listing.
    pub(super) async fn connect(
        &self,
        top: &TopSettings,
        own: &ClientSettings,
        token_file: Option<&PathBuf>,
    ) -> Result<Option<Gfs>> {
        let Some(masters) = &self.masters else { return Ok(None) };
        let own = ClientSettings {
            masters: if masters.is_empty() { own.masters.clone() } else { masters.clone() },
            config: own.config.clone(),
            token_file: token_file.or(own.token_file.as_ref()).cloned(),
            read_from: Some(crate::args::ReadFrom::default()),
            ..*own
        };
        let settings = CommandSettings::merge(top, &own)?;
        Ok(Some(Box::pin(Session::connect_with_settings(settings, Durability::Synced)).await?.fs))
    }

    pub(super) async fn open(&self, fs: Option<&Gfs>) -> Result<Directory> {
        open_directory(fs, &self.path).await
    }

    /// Opens the directory above, and returns the last name with it.
    pub(super) async fn open_parent(&self, fs: Option<&Gfs>) -> Result<(Directory, &OsStr)> {
        let parent =
            self.path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
        Ok((open_directory(fs, parent).await?, self.path.file_name().unwrap_or_default()))
    }
}

async fn open_directory(fs: Option<&Gfs>, path: &Path) -> Result<Directory> {
    let text = path.display().to_string();
    let not_a_directory =
        || usage_error(format!("{text} is not a directory: `gfs put` and `gfs get` copy single files"));
    let Some(fs) = fs else {
        if !path.try_exists().with_context(|| text.clone())? {
            let step = "check the path, or make the directory; a path in the cluster is written gfs:///PATH";
            return Err(error_with_advice(
                exit::NOT_FOUND,
                format!("there is no local directory {text}"),
                step,
            ));
        }
        return if path.is_dir() { Directory::open_local(path) } else { Err(not_a_directory()) };
    };
    let found = fs.attributes(&text).await?;
    if found.is_directory() { Ok(Directory::in_cluster(fs, found.id)) } else { Err(not_a_directory()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mistyped_url_is_not_taken_for_a_local_path() {
        let parse = |text: &str| Location::parse(OsStr::new(text));
        for (text, masters, path) in [
            ("./a:b", None, "./a:b"),
            ("gfs:///a//b/", Some(0), "/a/b"),
            ("gfs://a:1,[::1]:2/", Some(2), "/"),
        ] {
            let location = parse(text).unwrap();
            assert_eq!(
                (location.masters.map(|masters| masters.len()), location.path),
                (masters, PathBuf::from(path))
            );
        }
        for text in ["", "gfs:/a", "gfs://", "gfs://a:1", "gfs://photos/a", "s3://a/b", "host:a"] {
            assert_eq!(exit::code_of(&parse(text).unwrap_err()), exit::USAGE, "{text}");
        }
    }
}
