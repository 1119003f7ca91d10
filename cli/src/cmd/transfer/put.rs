//! `gfs put`: copies local files, directories and the standard input to the cluster.

mod policy;
mod stream;

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::fs::Metadata;
use std::io;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use anyhow::{Context, Result};
use gfs_client::fs::Gfs;
use gfs_proto::text::escape_controls;
use parking_lot::Mutex;

use self::policy::{Root, Store, resume_marker_name};
use self::stream::store_stdin;
pub(crate) use self::stream::store_stream;
use crate::args::Put;
use crate::cmd::transfer::progress::Progress;
use crate::cmd::transfer::resume::means_directory_content;
use crate::connection::session::Session;
use crate::copy::Run;
use crate::copy::policy::{Overwriting, Pair, Settings};
use crate::copy::tree::Directory;
use crate::copy::tree::wanted::TargetUser;
use crate::exit::{IfFound, print_to_stderr, usage_error};
use crate::files::remote_path::{join_path, normalize_path, not_a_directory_error, utf8_remote_path};
use crate::files::umask::NewModes;

/// The remote path on the command line.
struct RemoteTarget<'a> {
    given: &'a str,
    path: String,
    /// Whether the target is a directory, so that sources are stored in it under their own names.
    is_directory: bool,
}

pub(crate) async fn run(session: &Session, args: &Put) -> Result<()> {
    let Some((remote, locals)) = args.paths.split_last() else {
        return Err(usage_error("nothing to store"));
    };
    let fs = &session.fs;
    let target = RemoteTarget::look_up(fs, utf8_remote_path(remote)?, locals).await?;
    if is_stdin(locals) {
        let progress = Progress::start(session, &args.transfer, true)?;
        progress.wait_for(store_stdin(fs, args, &target.path, &progress)).await;
        return progress.print_result(session, &args.transfer, "stored");
    }
    let (mut roots, mut tops, mut failed) = (Vec::new(), Vec::new(), Vec::new());
    for local in locals {
        let prepared = async {
            let root = root_for_argument(fs, args, Path::new(local), &target).await?;
            let top = open_top(fs, args, &root, roots.len())
                .await
                .with_context(|| root.local.display().to_string())?;
            anyhow::Ok((root, top))
        };
        match prepared.await {
            Ok((root, top)) => {
                roots.push(root);
                tops.push(top);
            }
            Err(error) if locals.len() == 1 => return Err(error),
            // One failed source does not stop the others.
            Err(error) => failed.push(error),
        }
    }
    refuse_duplicate_targets(&roots)?;
    let is_single_file = matches!((locals, tops.as_slice()), ([_], [top]) if !top.source.is_directory());
    let preserving = if args.transfer.preserves() { Some(TargetUser::of_cluster(fs).await?) } else { None };
    let settings = Settings {
        jobs: args.transfer.jobs,
        overwriting: if args.force { Overwriting::Forced } else { Overwriting::Examined },
        preserves_rights: preserving.is_some(),
        is_plain_user: preserving.as_ref().is_none_or(TargetUser::is_plain),
        reads_to_end: true,
        ..Settings::default()
    };
    let store = Arc::new(Store {
        fs: fs.clone(),
        progress: Progress::start(session, &args.transfer, is_single_file)?,
        timeout: session.timeout,
        roots,
        markers: Mutex::default(),
        modes: NewModes::new(fs),
        replication: args.replication.filter(|replicas| *replicas > 0),
        force: args.force,
        preserving,
        archive: args.transfer.archive,
    });
    let progress = &store.progress;
    for error in failed {
        progress.record_failure(error);
    }
    progress.wait_for(Run::new(store.clone(), settings, tops, &progress.stop).carry_out()).await;
    progress.print_result(session, &args.transfer, "stored")
}

async fn open_top(fs: &Gfs, args: &Put, root: &Root, index: usize) -> Result<Pair> {
    let (parent, name) = Directory::open_local_parent(&root.local)?;
    // `link/` means the directory that the link points to.
    let is_followed = !args.transfer.archive || root.local.is_dir() && !root.local.is_symlink();
    let source =
        if is_followed { parent.look_up_followed(name).await? } else { parent.look_up(name).await? };
    let source = source.ok_or_else(|| io::Error::from(io::ErrorKind::NotFound))?;
    let (directory, name) = Directory::parent_in_cluster(fs, &root.remote);
    let is_compared = args.force || args.transfer.preserves();
    let present = if is_compared || name == "." { directory.look_up(name).await? } else { None };
    Ok(Pair::top(index, source, directory, name, present))
}

fn is_stdin(locals: &[OsString]) -> bool {
    matches!(locals, [local] if local == "-")
}

impl<'a> RemoteTarget<'a> {
    async fn look_up(fs: &Gfs, given: &'a str, locals: &[OsString]) -> Result<Self> {
        if locals.len() > 1 && locals.iter().any(|local| local == "-") {
            return Err(usage_error("the standard input (-) can't be combined with other sources"));
        }
        if !given.starts_with('/') {
            return Err(usage_error(format!(
                "{given:?} can't be a path in the cluster, because it has no / at the start: the order of the arguments is `gfs put LOCAL REMOTE`"
            )));
        }
        let path = normalize_path(given);
        let is_directory = fs.attributes(&path).await.if_found()?.is_some_and(|entry| entry.is_directory());
        if locals.len() > 1 && !is_directory {
            return Err(not_a_directory_error(fs, given).await);
        }
        if is_directory && is_stdin(locals) {
            return Err(usage_error(format!(
                "{given} is a directory: to store the standard input, give a path that ends in a file name"
            )));
        }
        Ok(Self { given, path, is_directory })
    }
}

/// Checks a source that the command line names, and chooses the remote path for it.
async fn root_for_argument(fs: &Gfs, args: &Put, path: &Path, target: &RemoteTarget<'_>) -> Result<Root> {
    let local = path.display();
    let metadata = read_metadata(path, args.transfer.archive).with_context(|| local.to_string())?;
    if metadata.is_dir() && !args.recursive && !args.transfer.archive {
        return Err(usage_error(format!("{local} is a directory: add -r to store it with its contents")));
    }
    let given = target.given;
    if !target.is_directory && !metadata.is_dir() && given.ends_with('/') {
        return Err(not_a_directory_error(fs, given).await);
    }
    let root = |remote: String| Root { local: path.to_owned(), remote, begun: OnceLock::new() };
    if !target.is_directory || (metadata.is_dir() && means_directory_content(path)) {
        return Ok(root(target.path.clone()));
    }
    let name = path.file_name().and_then(OsStr::to_str);
    let name = name.ok_or_else(|| {
        usage_error(format!("{local}: the name is not UTF-8: end the remote path with a new file name"))
    })?;
    let remote = join_path(&target.path, name);
    if !metadata.is_dir() {
        return Ok(root(remote));
    }
    // If the target has this source's marker file, an interrupted run made it. Continue there, not in a
    // subdirectory.
    if fs.exists(join_path(&target.path, &resume_marker_name(path)?)).await? {
        return Ok(root(target.path.clone()));
    }
    if !given.ends_with('/') && !args.transfer.quiet {
        print_to_stderr(&format!("gfs: {given} exists: storing {local} as {}", escape_controls(&remote)));
    }
    Ok(root(remote))
}

/// Refuses two sources with the same name: the second would replace the first.
fn refuse_duplicate_targets(roots: &[Root]) -> Result<()> {
    let mut names = BTreeMap::new();
    for Root { local, remote, .. } in roots {
        // The contents of several directories, such as `a/.` and `b/.`, may be stored in the same directory.
        if let Some(other) = names.insert(remote, local)
            && !(means_directory_content(other) && means_directory_content(local))
        {
            return Err(usage_error(format!(
                "{} and {} would both be stored as {remote}: store them in different directories",
                other.display(),
                local.display()
            )));
        }
    }
    Ok(())
}

/// Reads the attributes of a local file. Follows a link, unless links are stored themselves.
fn read_metadata(local: &Path, archive: bool) -> io::Result<Metadata> {
    // `link/` and `link/.` mean the directory that the link points to.
    if archive && !means_directory_content(local) { local.symlink_metadata() } else { local.metadata() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exit;

    #[test]
    fn two_sources_with_the_same_name_are_refused() {
        let job = |local: &str, remote: &str| Root {
            local: local.into(),
            remote: remote.into(),
            begun: OnceLock::new(),
        };
        refuse_duplicate_targets(&[job("a/x", "/docs/x"), job("b/y", "/docs/y")]).unwrap();
        let error =
            refuse_duplicate_targets(&[job("a/x", "/docs/x"), job("b/y", "/docs/y"), job("b/x", "/docs/x")]);
        let error = error.unwrap_err();
        assert_eq!(exit::code_of(&error), exit::USAGE);
        assert!(error.to_string().starts_with("a/x and b/x would both be stored as /docs/x"), "{error}");
    }
}
