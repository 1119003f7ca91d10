//! `--invited`: where a server gets its invitation, and the masters that it names.

use std::path::{Path, PathBuf};

use anyhow::Result;
use gfs_proto::Environment;
use gfs_proto::access::{Gate, Invitation, InvitationSource, saved_masters};

use crate::exit::usage_error;
use crate::{local_path, secret};

/// The value that `--invited` has if no file is given: the user is asked to paste the invitation.
const ASK: &str = "-";

/// Where the server with these data directories gets its invitation. `--invited` without a file asks the user for
/// it, but only while the server has no certificate. So the same command line works for every start.
pub(crate) fn source(invited: Option<&Path>, data: &[PathBuf]) -> Result<InvitationSource> {
    let Some(path) = invited else { return Ok(InvitationSource::None) };
    if path != Path::new(ASK) {
        return Ok(InvitationSource::File(local_path::resolve(path)?));
    }
    if Gate::open(data, &Environment::real())?.has_certificate() {
        return Ok(InvitationSource::None);
    }
    let asking = secret::ask_without_echo("Paste the invitation");
    let text = tokio::task::block_in_place(|| tokio::runtime::Handle::current().block_on(asking))?;
    if text.is_empty() {
        return Err(usage_error(
            "--invited got no invitation: give what `gfs invite` prints, or --invited FILE",
        ));
    }
    Ok(InvitationSource::Given(Invitation::parse(&text)?))
}

/// The masters named in the invitation, or else those saved when the server joined the cluster. May be empty.
pub(crate) fn masters(source: &InvitationSource, data: &[PathBuf]) -> Result<Vec<String>> {
    let saved = saved_masters(data);
    match source.load() {
        Ok(Some(invitation)) => Ok(invitation.masters),
        Err(error) if saved.is_empty() => Err(error.into()),
        Ok(None) | Err(_) => Ok(saved),
    }
}

/// Text to append to the error that no master is known: names the missing invitation file, if one was given.
pub(crate) fn describe_missing_file(source: &InvitationSource) -> String {
    match source {
        InvitationSource::File(path) => format!(", and there is no invitation in {}", path.display()),
        InvitationSource::None | InvitationSource::Given(_) => String::new(),
    }
}
