//! Operations through the commands of `gfs`.

use std::ffi::OsString;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use gfs_tests::Cluster;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;

use super::{CALL_TIMEOUT, ROOT, content, tag_of};
use crate::check::interfaces::Action;
use crate::check::tagged_files::Reply;
use crate::history::outcome::Outcome;

/// A command makes several calls. It is killed after this time.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The program, and the variables that lead it to the cluster.
pub(crate) struct Commands {
    program: OsString,
    variables: Vec<(OsString, OsString)>,
}

impl Commands {
    pub(super) fn of(cluster: &Cluster) -> Result<Self> {
        let gfs = cluster.gfs(&[])?;
        let variables = gfs.get_envs().filter_map(|(name, value)| Some((name.into(), value?.into())));
        Ok(Self { program: gfs.get_program().into(), variables: variables.collect() })
    }

    /// Runs a command on the caller's host, and returns its output.
    pub(crate) async fn run(&self, arguments: &[&str], input: &[u8]) -> Result<Vec<u8>> {
        let mut command = Command::new(&self.program);
        command.args(["--timeout", CALL_TIMEOUT]).args(arguments).envs(self.variables.clone());
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        let mut child = command.spawn()?;
        let mut pipe = child.stdin.take().context("the command has no input")?;
        let run =
            async { tokio::join!(async move { pipe.write_all(input).await }, child.wait_with_output()) };
        let (sent, output) = tokio::time::timeout(TIMEOUT, run).await.context("the command has not ended")?;
        let output = output?;
        ensure!(output.status.success(), "{}: {}", output.status, String::from_utf8_lossy(&output.stderr));
        Ok(sent.map(|()| output.stdout)?)
    }

    pub(super) async fn perform(&self, action: &Action) -> Outcome<Reply> {
        Outcome::unless_unknown(self.try_perform(action).await)
    }

    async fn try_perform(&self, action: &Action) -> Result<Reply> {
        match action {
            Action::Put { path, tag, is_empty: false, .. } => {
                self.run(&["put", "--force", "-", &format!("{ROOT}/{path}")], &content(*tag)).await?;
                Ok(Reply::Done)
            }
            Action::Copy { path, tag, .. } => {
                let copy = format!("{ROOT}/copy-{tag}");
                self.run(&["snapshot", &format!("{ROOT}/{path}"), &copy], &[]).await?;
                Ok(Reply::Tag(tag_of(&self.run(&["cat", &copy], &[]).await?)))
            }
            Action::Put { .. }
            | Action::Delete { .. }
            | Action::Read { .. }
            | Action::List { .. }
            | Action::Touch { .. }
            | Action::Take { .. } => bail!("no command is used for {action:?}"),
        }
    }
}
