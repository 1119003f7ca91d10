//! Recognises the journals and lock files that programs remove on purpose. A program that finds one again takes it for
//! that of a crash: SQLite rolls back, and git refuses to commit.

/// What SQLite appends to the name of a database.
const JOURNAL_ENDINGS: [&str; 3] = ["-journal", WRITE_AHEAD_LOG, "-shm"];
pub(super) const WRITE_AHEAD_LOG: &str = "-wal";
const LOCK_ENDINGS: [&str; 8] = [".lock", ".lck", "-lock", ".pid", ".laccdb", ".swp", ".swo", ".swx"];
const LOCK_BEGINNINGS: [&str; 3] = [".~lock.", "~$", ".#"];
/// Package managers keep the chosen versions in `NAME.lock`. These files are data.
const MANIFESTS: [&str; 22] = [
    "berksfile",
    "bun",
    "cargo",
    "chart",
    "composer",
    "conan",
    "deno",
    "dvc",
    "flake",
    "gemfile",
    "gopkg",
    "mix",
    "pdm",
    "pipfile",
    "pixi",
    "podfile",
    "poetry",
    "pubspec",
    "renv",
    "requirements",
    "uv",
    "yarn",
];

/// The path of the database, if this may be the path of its journal.
pub(super) fn database_of(path: &str) -> Option<&str> {
    JOURNAL_ENDINGS
        .iter()
        .find_map(|ending| path.strip_suffix(ending))
        .filter(|rest| !rest.is_empty() && !rest.ends_with('/'))
}

pub(super) fn is_lock_file(path: &str) -> bool {
    let name = path.rsplit('/').next().unwrap_or(path).to_lowercase();
    let is_manifest = name.strip_suffix(".lock").is_some_and(|stem| MANIFESTS.contains(&stem));
    name == "lock"
        || LOCK_BEGINNINGS.iter().any(|beginning| name.starts_with(beginning))
        || (!is_manifest && LOCK_ENDINGS.iter().any(|ending| name.ends_with(ending)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lock_files_are_told_from_data() {
        for lock in [".git/HEAD.lock", "db/LOCK", ".~lock.a.odt#", "~$a.docx", ".a.swp", "postmaster.pid"] {
            assert!(is_lock_file(lock), "{lock}");
        }
        for data in ["Cargo.lock", "a/yarn.lock", "clock", "lock/a", "locks.rs"] {
            assert!(!is_lock_file(data), "{data}");
        }
        assert_eq!(
            ["a/db-journal", "db-wal", "a/-wal", "journal"].map(database_of),
            [Some("a/db"), Some("db"), None, None]
        );
    }
}
