//! Limits a user of the root key to changes that the key could also make through S3.

use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use gfs_client::fs::Gfs;
use gfs_gateway::root_key::check_reach;

use crate::args::{Command, Share};
use crate::files::remote_path::utf8_remote_path;
use crate::values::entry_setting::Setting;

const REFUSAL: &str = "the root key can't do this: log in with a token";

/// `root` is the directory of the buckets.
#[expect(clippy::wildcard_enum_match_arm, reason = "a new command must be refused")]
pub(super) async fn check(fs: &Gfs, root: &str, command: &Command) -> Result<()> {
    let is_bucket = |path: &str| Path::new(path).parent() == Some(Path::new(root));
    let paths: Vec<&str> = match command {
        Command::Mkdir(args) => args.paths.iter().map(String::as_str).collect(),
        Command::Rm(args) => args.paths.iter().map(String::as_str).collect(),
        Command::Tag(args) => vec![args.path.as_str()],
        Command::Mv(args) if !args.paths.iter().any(|path| is_bucket(path)) => {
            args.paths.iter().map(String::as_str).collect()
        }
        Command::Put(args) if let [_, remote] = &args.paths[..] => {
            let path = utf8_remote_path(remote)?;
            ensure!(!is_bucket(path), REFUSAL);
            vec![path]
        }
        Command::Set(args) if is_bucket(&args.path) && args.changes.iter().copied().all(is_setting_of_s3) => {
            vec![args.path.as_str()]
        }
        Command::Undelete(args) if let (Some(id), None) = (args.id, &args.to) => {
            // The id must be that of a version: S3 has no trash.
            fs.file_version(args.path.as_str(), id).await?;
            vec![args.path.as_str()]
        }
        Command::Share(Share::Revoke(args)) if let [id] = &args.ids[..] => {
            let link = fs.share_links(root).await?.into_iter().find(|link| link.id == *id);
            let link = link.context("this share link was not found: it may have expired or been revoked")?;
            return Ok(check_reach(fs, root, &link.path).await?);
        }
        _ => bail!(REFUSAL),
    };
    for path in paths {
        check_reach(fs, root, path).await?;
    }
    Ok(())
}

fn is_setting_of_s3(setting: Setting) -> bool {
    setting.is_of_bucket() || matches!(setting, Setting::Versions(_))
}
