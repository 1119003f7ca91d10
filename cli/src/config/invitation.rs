//! `--invited`: where a server gets its invitation, and the masters that it names.

use std::io::IsTerminal;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use anyhow::Result;
use gfs_proto::Environment;
use gfs_proto::access::{Gate, Invitation, InvitationSource, saved_masters};

use crate::exit::usage_error;
use crate::process::secret_input;
use crate::values::local_path;

/// The value that `--invited` has if no file is given: the user is asked to paste the invitation.
pub(crate) const ASK: &str = "-";

/// Where the server with these data directories gets its invitation. `--invited` without a file asks the user for
/// it, but only while the server has no certificate. So the same command line works for every start.
pub(crate) fn source(invited: Option<&Path>, data: &[PathBuf]) -> Result<InvitationSource> {
    let Some(path) = invited else { return Ok(InvitationSource::None) };
    if path != Path::new(ASK) {
        return Ok(InvitationSource::File(local_path::resolve(path)?));
    }
    if Gate::open(data, &Environment::real())?.has_certificate() {
        return read_piped_invitation();
    }
    let asking = secret_input::ask_without_echo("Paste the invitation");
    let text = tokio::task::block_in_place(|| tokio::runtime::Handle::current().block_on(asking))?;
    if text.is_empty() {
        return Err(usage_error(
            "--invited got no invitation: paste the text that `gfs invite` prints, or save that text in a file and use --invited FILE",
        ));
    }
    Ok(InvitationSource::Given(Invitation::parse(&text)?))
}

/// A server with a certificate still uses an invitation that is piped into it, if the masters refuse its certificate.
/// It does not wait for one: its input may stay open and empty.
fn read_piped_invitation() -> Result<InvitationSource> {
    if std::io::stdin().is_terminal() {
        return Ok(InvitationSource::None);
    }
    let piped = Arc::new(OnceLock::new());
    let source = InvitationSource::Piped(piped.clone());
    std::thread::Builder::new().name("invitation".to_owned()).spawn(move || {
        let text = secret_input::read_piped().unwrap_or_default();
        match Invitation::parse(&text) {
            Ok(invitation) => drop(piped.set(invitation)),
            Err(_) if text.is_empty() => {}
            Err(error) => tracing::warn!(%error, "ignoring the input of --invited"),
        }
    })?;
    Ok(source)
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
        InvitationSource::None | InvitationSource::Given(_) | InvitationSource::Piped(_) => String::new(),
    }
}
