//! `gfs completions` and `gfs man`: files for the shell and for `man`, made from the command line's own description.

use std::io::Write;
use std::path::Path;

use anyhow::{Context, Result};
use clap::{Command, CommandFactory};
use clap_complete::Shell;

use crate::args::Cli;

pub(crate) fn print_completions(shell: Shell) -> Result<()> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Cli::command(), "gfs", &mut script);
    std::io::stdout().lock().write_all(&script)?;
    Ok(())
}

/// Writes `gfs.1` and a page for every command and alias.
pub(crate) fn write_man_pages(dir: &Path) -> Result<()> {
    std::fs::create_dir_all(dir)
        .and_then(|()| clap_mangen::generate_to(Cli::command(), dir))
        .and_then(|()| copy_pages_for_aliases(&Cli::command(), "gfs", dir))
        .with_context(|| format!("the manual pages can't be written to {}", dir.display()))
}

fn copy_pages_for_aliases(parent: &Command, prefix: &str, dir: &Path) -> std::io::Result<()> {
    for command in parent.get_subcommands() {
        let name = format!("{prefix}-{}", command.get_name());
        for alias in command.get_visible_aliases() {
            std::fs::copy(dir.join(format!("{name}.1")), dir.join(format!("{prefix}-{alias}.1")))?;
        }
        copy_pages_for_aliases(command, &name, dir)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #[test]
    fn aliases_have_man_pages() {
        let dir = tempfile::tempdir().unwrap();
        super::write_man_pages(dir.path()).unwrap();
        for page in ["gfs-page.1", "gfs-ui.1", "gfs-access-renew-ca.1", "gfs-access-rotate-ca.1"] {
            assert!(dir.path().join(page).exists(), "{page}");
        }
    }
}
