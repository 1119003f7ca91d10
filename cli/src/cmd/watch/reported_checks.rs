//! The file in which `gfs notify` keeps the health checks that its receiver knows, so that it reports
//! their recovery after a restart.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::Result;
use gfs_client::fs::Finding;
use serde::{Deserialize, Serialize};

use crate::exit::print_to_stderr;
use crate::files::local_temp_file::{TemporaryFile, temporary_path_beside};

/// A number that no color has.
const NO_COLOR: i32 = -1;

#[derive(Serialize, Deserialize)]
struct Row {
    light: String,
    subject: String,
    text: String,
    since_ms: u64,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    volume: String,
}

/// The file is only a help: its errors are printed, and stop no report.
pub(super) struct ReportedChecks(PathBuf);

impl ReportedChecks {
    /// The file for these masters and this address or command. `None` without a home directory.
    pub(super) fn of(masters: &[String], receiver: &str) -> Option<Self> {
        let named = std::env::var_os("XDG_STATE_HOME").map(PathBuf::from).filter(|path| path.is_absolute());
        let directory = named.or_else(|| Some(std::env::home_dir()?.join(".local/state")))?;
        // FNV-1a, because the next release must find the same name, and the address may be a secret.
        let add = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
        let hash = format!("{} {receiver}", masters.join(",")).bytes().fold(0xcbf2_9ce4_8422_2325, add);
        Some(Self(directory.join(format!("gfs/notify-{hash:016x}.json"))))
    }

    /// The health checks have no color, so those that are still there count as changed, and are reported again.
    pub(super) fn load(&self) -> Vec<Finding> {
        let rows: Result<Vec<Row>> = match std::fs::read(&self.0) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Vec::new(),
            read => read.map_err(Into::into).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)),
        };
        let to_finding = |row: Row| {
            let mut finding = Finding::default();
            (finding.light, finding.subject, finding.volume) = (row.light, row.subject, row.volume);
            (finding.text, finding.since_ms, finding.color) = (row.text, row.since_ms, NO_COLOR);
            finding
        };
        rows.inspect_err(|error| self.warn(error)).unwrap_or_default().into_iter().map(to_finding).collect()
    }

    pub(super) fn save(&self, findings: &[Finding]) {
        if let Err(error) = write(&self.0, findings) {
            self.warn(&error);
        }
    }

    fn warn(&self, error: &anyhow::Error) {
        let path = self.0.display();
        print_to_stderr(&format!(
            "gfs: {path}: {error}; health checks that recover during a restart get no report"
        ));
    }
}

fn write(path: &Path, findings: &[Finding]) -> Result<()> {
    if findings.is_empty() {
        return match std::fs::remove_file(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            removed => Ok(removed?),
        };
    }
    let to_row = |Finding { light, subject, text, since_ms, volume, .. }| Row {
        light,
        subject,
        text,
        since_ms,
        volume,
    };
    let rows: Vec<Row> = findings.iter().cloned().map(to_row).collect();
    path.parent().map(std::fs::create_dir_all).transpose()?;
    let temporary = TemporaryFile(temporary_path_beside(path));
    std::fs::write(&temporary.0, serde_json::to_vec(&rows)?)?;
    Ok(std::fs::rename(&temporary.0, path)?)
}
