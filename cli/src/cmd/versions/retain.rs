//! `gfs retain`

use std::time::SystemTime;

use anyhow::Result;
use gfs_client::fs::{Attributes, Cause, Gfs, Retention, RetentionMode, VersionRule};
use gfs_proto::text::escape_controls;
use gfs_proto::time::UnixMs;

use crate::args::Retain;
use crate::connection::reachability::leader_probe;
use crate::connection::session::Session;
use crate::exit::{self, error_with_advice, failed_with, usage_error};
use crate::files::for_each_path::for_each_path;
use crate::files::patterns::{PathUse, expand_patterns, literal_paths};
use crate::output::results::FileResult;
use crate::values::retention::{protection_in_words, retention_as_json};

pub(crate) async fn run(session: &Session, args: &Retain) -> Result<()> {
    let fs = &session.fs;
    let paths = match args.id {
        Some(_) => literal_paths(&args.paths),
        None => expand_patterns(fs, &args.paths, PathUse::Change).await?,
    };
    let wanted = [(RetentionMode::Governance, args.governance), (RetentionMode::Compliance, args.compliance)];
    let retention = match wanted.into_iter().find_map(|(mode, end)| Some((mode, end?))) {
        Some((mode, end)) => {
            let until = end
                .after(SystemTime::now())
                .ok_or_else(|| usage_error("the retention is too long: give a shorter time"))?;
            Some(Retention::new(mode, until))
        }
        None => None,
    };
    for_each_path(paths, leader_probe(fs), async |path| {
        let file = change_or_look_up(fs, args, path, retention).await?;
        let value = FileResult::Retained {
            path,
            version: file.version_id.to_string(),
            retention: file.retention.map(retention_as_json),
            legal_hold: file.legal_hold == Some(true),
        };
        session.print(&value, || {
            let words =
                protection_in_words(&file).unwrap_or_else(|| "no retention, no legal hold".to_owned());
            format!("{} {}: {words}", escape_controls(path), file.version_id)
        })
    })
    .await
}

async fn change_or_look_up(
    fs: &Gfs,
    args: &Retain,
    path: &str,
    retention: Option<Retention>,
) -> Result<Attributes> {
    let refusal = |rule| Cause::Versions { what: path.to_owned(), rule, until: UnixMs::default() };
    let version = match fs.file_version(path, args.id).await {
        Err(error) if failed_with!(error, NotFound | IsADirectory) && fs.exists(path).await? => {
            let what = format!("{path} is not a file");
            let step =
                "give files, as in 'DIR/*'; `gfs set DIR retention=..` sets the retention of future files";
            return Err(error_with_advice(exit::USAGE, what, step));
        }
        found => found?,
    };
    let file = version.file.ok_or_else(|| refusal(VersionRule::IsMarker))?;
    if !file.is_immutable {
        return Err(refusal(VersionRule::NoLock).into());
    }
    let changes_retention = retention.is_some() || args.clear;
    if !changes_retention && args.legal_hold.is_none() {
        return Ok(file);
    }
    let mut retain = fs.retain(path).version(version.id);
    if changes_retention {
        retain = retain.retention(retention);
    }
    if let Some(is_on) = args.legal_hold {
        retain = retain.legal_hold(is_on);
    }
    Ok(if args.bypass_governance { retain.bypass_governance() } else { retain }.await?)
}
