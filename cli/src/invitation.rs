//! `--invited`: where a server gets its invitation, and the masters that it names.

use std::path::{Path, PathBuf};

use anyhow::Result;
use gfs_proto::Environment;
use gfs_proto::access::{Gate, Invitation, InvitationSource, saved_masters};

use crate::exit::usage_error;
use crate::{local_path, secret};

/// The value of `--invited` without a file.
const ASK: &str = "-";

/// The source that `--invited` means for the server of these directories. A server with a certificate is not asked
/// again, so that one command line starts it every time.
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

/// The masters of the invitation, or else of the one with which the server has joined. May be empty.
pub(crate) fn masters(source: &InvitationSource, data: &[PathBuf]) -> Result<Vec<String>> {
    let saved = saved_masters(data);
    match source.load() {
        Ok(Some(invitation)) => Ok(invitation.masters),
        Err(error) if saved.is_empty() => Err(error.into()),
        Ok(None) | Err(_) => Ok(saved),
    }
}

/// What to add to the error that no master is known.
pub(crate) fn describe_missing_file(source: &InvitationSource) -> String {
    match source {
        InvitationSource::File(path) => format!(", and there is no invitation in {}", path.display()),
        InvitationSource::None | InvitationSource::Given(_) => String::new(),
    }
}
