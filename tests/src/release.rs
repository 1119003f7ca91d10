//! The programs and the stored data of earlier releases, for tests of upgrades.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use tempfile::TempPath;

/// The program of an older release.
#[derive(Debug)]
pub struct OldProgram {
    path: PathBuf,
    /// The file of the program if it was unpacked here. The file is deleted when this value is dropped.
    _unpacked: Option<TempPath>,
}

impl OldProgram {
    /// The program of release 5ff9131, whose path is in `GFS_OLD_BIN`, or which `make releases` has built.
    /// `None` if there is neither.
    ///
    /// # Errors
    /// The program can't be unpacked.
    pub fn find() -> Result<Option<Self>> {
        Self::find_release("5ff9131", "GFS_OLD_BIN")
    }
    /// As [`OldProgram::find`], for release bc98d5d7. Its path is in `GFS_LAST_BIN`.
    ///
    /// # Errors
    /// The program can't be unpacked.
    pub fn find_last() -> Result<Option<Self>> {
        Self::find_release("bc98d5d7", "GFS_LAST_BIN")
    }
    /// As [`OldProgram::find`], for release 5e3f40ee, which knows closed clusters. Its path is in `GFS_V8_BIN`.
    ///
    /// # Errors
    /// The program can't be unpacked.
    pub fn find_version_8() -> Result<Option<Self>> {
        Self::find_release("5e3f40ee", "GFS_V8_BIN")
    }

    fn find_release(release: &str, variable: &str) -> Result<Option<Self>> {
        if let Some(path) = std::env::var_os(variable) {
            return Ok(Some(Self { path: path.into(), _unpacked: None }));
        }
        let path = release_directory(release).join("gfs");
        if path.exists() {
            return Ok(Some(Self { path, _unpacked: None }));
        }
        let packed = path.with_extension("zst");
        if !packed.exists() {
            eprintln!("skipped: {} is missing: `make releases` builds it", path.display());
            return Ok(None);
        }
        let prefix = format!("gfs-{release}-");
        let unpacked = tempfile::Builder::new().prefix(&prefix).tempfile()?.into_temp_path();
        run(Command::new("zstd").args(["-d", "-q", "-f", "-o"]).arg(&unpacked).arg(packed))?;
        run(Command::new("chmod").arg("700").arg(&unpacked))?;
        Ok(Some(Self { path: unpacked.to_path_buf(), _unpacked: Some(unpacked) }))
    }

    /// Path of the program.
    pub fn path(&self) -> &Path {
        &self.path
    }
}

/// Unpacks the directories that a release left behind. `tests/releases` has the script that made them.
///
/// # Errors
/// `tar` fails.
pub fn unpack_old_data(release: &str, directory: &Path) -> Result<()> {
    let archive = workspace().join(format!("tests/releases/{release}.tar.gz"));
    run(Command::new("tar").arg("-xzf").arg(archive).arg("-C").arg(directory))
}

/// Unpacks larger clusters of a release, which are too large for the repository. `false` if its directory lacks them.
///
/// # Errors
/// `tar` or `zstd` fails.
pub fn unpack_old_clusters(release: &str, directory: &Path) -> Result<bool> {
    let archive = release_directory(release).join("data.tar.zst");
    if !archive.exists() {
        eprintln!("skipped: the clusters of release {release} are missing: {}", archive.display());
        return Ok(false);
    }
    let unpack = "zstd -d --long=27";
    run(Command::new("tar").args(["-xSI", unpack, "-f"]).arg(archive).arg("-C").arg(directory))?;
    Ok(true)
}

/// The directory with the program of a release, as `gfs` or `gfs.zst`. It is below `GFS_RELEASES`, by default where
/// `make releases` puts it.
fn release_directory(release: &str) -> PathBuf {
    let target = || std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| "target".into(), PathBuf::from);
    let releases = std::env::var_os("GFS_RELEASES").map_or_else(|| target().join("releases"), PathBuf::from);
    workspace().join(releases).join(release)
}

/// The root of the checkout.
pub fn workspace() -> &'static Path {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    package.parent().unwrap_or(package)
}

fn run(command: &mut Command) -> Result<()> {
    let output =
        command.output().with_context(|| format!("can't run {}", command.get_program().display()))?;
    ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(())
}
