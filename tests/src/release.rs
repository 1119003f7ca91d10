//! The programs and the stored data of earlier releases, for tests of upgrades.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use gfs_prerequisites::Prerequisite;
use tempfile::TempPath;

use crate::needs::Need;

const TABLE: &str = include_str!("../releases/releases.txt");
/// Variables that can name the program of a release, by its commit.
const PROGRAM_VARIABLES: [(&str, &str); 3] =
    [("5ff9131", "GFS_OLD_BIN"), ("bc98d5d7", "GFS_LAST_BIN"), ("5e3f40ee", "GFS_V8_BIN")];

/// Number of releases: the lines of the table that begin with a digit.
const ROWS: usize = {
    let (mut rest, mut rows) = (TABLE.as_bytes(), 0);
    while let [first, after @ ..] = rest {
        if matches!((first, after), (b'\n', [b'0'..=b'9', ..])) {
            rows += 1;
        }
        rest = after;
    }
    rows
};

/// An earlier release: a row of `tests/releases/releases.txt`. As a [`Prerequisite`] it stands for its program.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Release {
    row: usize,
}

impl Release {
    /// All releases, the newest first. `make releases` builds only those that are tested by default.
    pub const ALL: [Self; ROWS] = {
        let (mut all, mut row) = ([Self { row: 0 }; ROWS], 0);
        while row < ROWS {
            all[row].row = row;
            row += 1;
        }
        all
    };

    /// The newest release of those that the usual tests have. It has the newest cluster version in the table.
    pub fn previous() -> Self {
        Self::ALL[Self::ALL.iter().take_while(|release| !release.is_tested_by_default()).count()]
    }
    /// The newest release with this cluster version.
    ///
    /// # Panics
    /// The table has none.
    pub fn with_cluster_version(version: u32) -> Self {
        let row = Self::ALL.iter().take_while(|release| release.cluster_version() != version).count();
        assert!(row < ROWS, "no release has cluster version {version}");
        Self { row }
    }

    /// The release number, such as `0.9.1`.
    pub fn number(self) -> &'static str {
        self.column(0)
    }
    /// The highest cluster version that the release knows.
    pub fn cluster_version(self) -> u32 {
        self.column(1).parse().unwrap_or_default()
    }
    /// The abbreviated commit.
    pub fn commit(self) -> &'static str {
        self.column(2)
    }
    /// Whether the usual tests upgrade from this release.
    pub fn is_tested_by_default(self) -> bool {
        self.column(3) == "default"
    }
    fn column(self, index: usize) -> &'static str {
        let mut rows = TABLE.lines().filter(|line| line.starts_with(|first: char| first.is_ascii_digit()));
        rows.nth(self.row).and_then(|row| row.split_whitespace().nth(index)).unwrap_or_default()
    }

    /// The program of this release.
    ///
    /// # Errors
    /// It is missing, or can't be unpacked.
    pub fn program(self) -> Result<OldProgram> {
        let path = self.program_file()?;
        if !is_packed(&path) {
            return Ok(OldProgram { release: self, path, _unpacked: None });
        }
        let prefix = format!("gfs-{}-", self.commit());
        let unpacked = tempfile::Builder::new().prefix(&prefix).tempfile()?.into_temp_path();
        run(Command::new("zstd").args(["-d", "-q", "-f", "-o"]).arg(&unpacked).arg(path))?;
        run(Command::new("chmod").arg("700").arg(&unpacked))?;
        Ok(OldProgram { release: self, path: unpacked.to_path_buf(), _unpacked: Some(unpacked) })
    }
    fn program_file(self) -> Result<PathBuf> {
        let commit = self.commit();
        let variable = PROGRAM_VARIABLES.iter().find(|(known, _)| *known == commit);
        let named = variable.and_then(|(_, variable)| std::env::var_os(variable)).map(PathBuf::from);
        let found = named.or_else(|| find_file(commit, "gfs")).or_else(|| find_file(commit, "gfs.zst"));
        let target = if self.is_tested_by_default() { "releases" } else { "test-releases" };
        found.with_context(|| format!("needs the program of release {self:?}: `make {target}` builds it"))
    }

    /// The clusters that `gfs dev` of this release has left behind.
    pub fn stored_clusters(self) -> StoredClusters {
        StoredClusters { commit: self.commit().to_owned() }
    }
}

impl std::fmt::Debug for Release {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{} ({})", self.number(), self.commit())
    }
}

impl Prerequisite for Release {
    fn obstacle(&self) -> Option<String> {
        obstacle_of(self.program_file())
    }
}

/// An archive with whole clusters of a release. Small ones are in `tests/releases`, others beside the release's program.
#[derive(Debug)]
pub struct StoredClusters {
    commit: String,
}

impl StoredClusters {
    /// Unpacks the entries whose names match a pattern, such as `clean*`.
    ///
    /// # Errors
    /// The archive is missing, or `tar` or `zstd` fails.
    pub fn unpack(&self, pattern: &str, directory: &Path) -> Result<()> {
        let mut tar = Command::new("tar");
        tar.args(["-xSI", "zstd -d --long=27", "-f"]).arg(self.archive()?).arg("-C").arg(directory);
        run(tar.args(["--wildcards", "--no-anchored", pattern]))
    }
    fn archive(&self) -> Result<PathBuf> {
        let commit = &self.commit;
        let small = Some(workspace().join(format!("tests/releases/{commit}.tar.zst")));
        let found = small.filter(|path| path.exists()).or_else(|| find_file(commit, "data.tar.zst"));
        found.with_context(|| format!("needs {commit}/data.tar.zst in the folder that GFS_RELEASES names"))
    }
}

impl Prerequisite for StoredClusters {
    fn obstacle(&self) -> Option<String> {
        obstacle_of(self.archive())
    }
}

/// The program of an older release.
#[derive(Debug)]
pub struct OldProgram {
    pub(crate) release: Release,
    path: PathBuf,
    /// The file of the program if it was unpacked here. The file is deleted when this value is dropped.
    _unpacked: Option<TempPath>,
}

impl OldProgram {
    /// The program of release 5ff9131. If it is missing, counts the test as skipped and returns `None`.
    ///
    /// # Errors
    /// The program can't be unpacked.
    #[deprecated(note = "use `Release::with_cluster_version(0)`")]
    pub fn find() -> Result<Option<Self>> {
        Self::find_release(Release::with_cluster_version(0))
    }
    /// The program of release bc98d5d7. If it is missing, counts the test as skipped and returns `None`.
    ///
    /// # Errors
    /// The program can't be unpacked.
    #[deprecated(note = "use `Release::with_cluster_version(4)`")]
    pub fn find_last() -> Result<Option<Self>> {
        Self::find_release(Release::with_cluster_version(4))
    }
    /// The program of release 5e3f40ee. If it is missing, counts the test as skipped and returns `None`.
    ///
    /// # Errors
    /// The program can't be unpacked.
    #[deprecated(note = "use `Release::with_cluster_version(8)`")]
    pub fn find_version_8() -> Result<Option<Self>> {
        Self::find_release(Release::with_cluster_version(8))
    }

    fn find_release(release: Release) -> Result<Option<Self>> {
        release.is_met().then(|| release.program()).transpose()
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

/// Unpacks the [`StoredClusters`] of a release. If they are missing, counts the test as skipped and returns `false`.
///
/// # Errors
/// `tar` or `zstd` fails.
#[deprecated(note = "use `Release::stored_clusters`")]
pub fn unpack_old_clusters(release: &str, directory: &Path) -> Result<bool> {
    let clusters = StoredClusters { commit: release.to_owned() };
    Ok(clusters.is_met().then(|| clusters.unpack("*", directory)).transpose()?.is_some())
}

/// Looks for a file of a release below `GFS_RELEASES`, then where `make releases` puts it.
fn find_file(commit: &str, name: &str) -> Option<PathBuf> {
    let target = std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| "target".into(), PathBuf::from);
    let given = std::env::var_os("GFS_RELEASES").map(PathBuf::from);
    let folders = given.into_iter().chain([target.join("releases")]);
    folders.map(|folder| workspace().join(folder).join(commit).join(name)).find(|path| path.exists())
}

fn is_packed(file: &Path) -> bool {
    file.extension().is_some_and(|extension| extension == "zst")
}

fn obstacle_of(file: Result<PathBuf>) -> Option<String> {
    match file {
        Ok(file) if is_packed(&file) => Need::Program("zstd").obstacle(),
        Ok(_) => None,
        Err(missing) => Some(missing.to_string()),
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_has_the_releases_of_the_changelog() {
        let changelog = std::fs::read_to_string(workspace().join("CHANGELOG.md")).unwrap();
        let rows = changelog.lines().filter_map(|line| {
            let (number, rest) = line.strip_prefix("| [")?.split_once(']')?;
            let mut cells = rest.split('|').skip(1).map(str::trim);
            Some((number, cells.next()?.parse::<u32>().ok()?, cells.next()?))
        });
        // The release that is being made may be missing.
        let is_new = |number| number == env!("CARGO_PKG_VERSION") && number != Release::ALL[0].number();
        let rows: Vec<_> = rows.filter(|(number, ..)| !is_new(*number)).collect();
        let table =
            Release::ALL.map(|release| (release.number(), release.cluster_version(), release.commit()));
        assert_eq!(rows, table, "tests/releases/releases.txt differs from CHANGELOG.md");
    }

    #[test]
    fn usual_tests_have_the_newest_released_cluster_version() {
        let (previous, newest) = (Release::previous(), Release::ALL[0]);
        assert_eq!(
            previous.cluster_version(),
            newest.cluster_version(),
            "mark {newest:?} as default in releases.txt"
        );
        let stored = format!("tests/releases/{}.tar.zst", previous.commit());
        assert!(workspace().join(&stored).exists(), "keep clusters of {previous:?} as {stored}");
    }

    #[test]
    fn build_script_reads_the_same_table() {
        let mut build = Command::new(workspace().join("tests/releases/build"));
        let printed = build.arg("--previous").output().unwrap().stdout;
        assert_eq!(String::from_utf8_lossy(&printed).trim(), Release::previous().commit());
    }
}
