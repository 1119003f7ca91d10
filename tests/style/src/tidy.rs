//! House rules that no lint checks (STYLE.md).

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use crate::fail_points::POINTS;

/// Maximum number of lines of a source file. STYLE.md asks for 500. The higher limit here allows small
/// additions to a file that is full.
const LINES_MAX: usize = 800;
/// Maximum number of lines of a test file. It may be longer than other files, because people read single
/// tests.
const TEST_LINES_MAX: usize = 1000;
/// Maximum number of words of a decision. STYLE.md asks for 250. The higher limit here allows small
/// corrections.
const DECISION_WORDS_MAX: usize = 300;
/// Folders with pure code, and the words that must not occur in it.
const PURE: [(&str, &[&str]); 3] = [
    (
        "master/state/src",
        &["tokio", "tonic", "rocksdb", "std::fs", "std::net", "HashMap", "Instant::now", "rand::"],
    ),
    (
        "master/plan/src",
        &["tokio", "tonic", "rocksdb", "std::fs", "std::net", "HashMap", "Instant::now", "rand::"],
    ),
    (
        "chunkserver/src/replica",
        &["tokio", "tonic", "std::fs", "std::net", "HashMap", "Instant::now", "rand::"],
    ),
];
/// For each crate, the higher crates that it must not use.
const LAYERS: [(&str, &[&str]); 7] = [
    ("proto", &["gfs_master::", "gfs_chunkserver::", "gfs_client::"]),
    ("client", &["gfs_master::", "gfs_chunkserver::", "gfs_proto::", "gfs_server_support::"]),
    ("master", &["gfs_chunkserver::", "gfs_client::", "gfs_page::"]),
    ("chunkserver", &["gfs_master::", "gfs_client::"]),
    ("gateway", &["gfs_master::", "gfs_chunkserver::", "gfs_mount::"]),
    ("mount", &["gfs_master::", "gfs_chunkserver::", "gfs_gateway::"]),
    ("web_ui", &["gfs_master::", "gfs_chunkserver::", "gfs_gateway::", "gfs_mount::"]),
];

pub(crate) fn workspace() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap().to_owned()
}

/// The files with this extension below a folder, each with its path in the workspace and its text.
fn files(folder: &str, extension: &str) -> Vec<(String, String)> {
    let mut found = Vec::new();
    let mut waiting = vec![workspace().join(folder)];
    while let Some(directory) = waiting.pop() {
        let Ok(entries) = std::fs::read_dir(&directory) else {
            continue;
        };
        for path in entries.map(|entry| entry.unwrap().path()) {
            if path.is_dir() && !path.ends_with("target") {
                waiting.push(path);
            } else if path.extension().is_some_and(|found| found == extension) {
                let name = path.strip_prefix(workspace()).unwrap().display().to_string();
                found.push((name, std::fs::read_to_string(&path).unwrap()));
            }
        }
    }
    found
}

pub(crate) fn sources(folder: &str) -> Vec<(String, String)> {
    files(folder, "rs")
}

pub(crate) fn all_sources() -> Vec<(String, String)> {
    let servers = ["proto", "client", "chunkserver", "master", "gateway", "mount", "web_ui"];
    let crates = servers.into_iter().chain([
        "cli",
        "tests",
        "bench",
        "jepsen",
        "fuzz",
        "object_store",
        "python",
        "hadoop",
        "kubernetes",
    ]);
    crates.flat_map(sources).collect()
}

/// The pages of the manual.
fn documents() -> Vec<(String, String)> {
    let top = ["README.md", "ARCHITECTURE.md", "CHANGELOG.md", "STYLE.md", "SECURITY.md", "CONTRIBUTING.md"];
    let read = |name: &str| (name.to_owned(), std::fs::read_to_string(workspace().join(name)).unwrap());
    top.into_iter().map(read).chain(files("docs", "md")).collect()
}

/// Calls `complain` with each file, and returns one line for each complaint.
fn complaints(files: &[(String, String)], complain: impl Fn(&str, &str) -> Option<String>) -> Vec<String> {
    files
        .iter()
        .filter_map(|(name, text)| complain(name, text).map(|what| format!("{name}: {what}")))
        .collect()
}

/// Whether a file holds only tests.
fn is_test(name: &str) -> bool {
    name.ends_with("tests.rs") || name.contains("/tests/")
}

/// The code of a file without its tests and comments.
fn code(text: &str) -> String {
    let before_tests = text.split("#[cfg(test)]").next().unwrap_or_default();
    before_tests.lines().filter(|line| !line.trim_start().starts_with("//")).collect::<Vec<_>>().join("\n")
}

#[test]
fn files_have_a_heading_and_a_limited_length() {
    let files = all_sources();
    assert!(files.len() > 50, "only {} source files found", files.len());
    let wrong = complaints(&files, |name, text| {
        let lines = text.lines().count();
        let limit = if is_test(name) { TEST_LINES_MAX } else { LINES_MAX };
        if !text.starts_with("//!") {
            return Some("the first line must be a //! comment that says what the file is for".to_owned());
        }
        (lines > limit).then(|| format!("{lines} lines, the limit is {limit}"))
    });
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn pure_folders_do_no_io() {
    for (folder, banned) in PURE {
        let files: Vec<_> = sources(folder).into_iter().filter(|(name, _)| !is_test(name)).collect();
        let wrong = complaints(&files, |_, text| {
            let code = code(text);
            banned.iter().find(|word| code.contains(**word)).map(|word| format!("uses {word}"))
        });
        assert!(wrong.is_empty(), "{wrong:#?}");
    }
}

#[test]
fn crates_use_only_lower_crates() {
    for (folder, banned) in LAYERS {
        let wrong = complaints(&sources(folder), |_, text| {
            banned.iter().find(|word| code(text).contains(**word)).map(|word| format!("uses {word}"))
        });
        assert!(wrong.is_empty(), "{wrong:#?}");
    }
}

/// Operators name these targets in `RUST_LOG`, so they don't follow the crates.
#[test]
fn lower_crates_log_under_the_names_that_operators_know() {
    let files = ["proto/transport", "proto/server", "master/raft"].into_iter().flat_map(sources);
    let wrong = complaints(&files.filter(|(name, _)| !is_test(name)).collect::<Vec<_>>(), |_, text| {
        let code: String = code(text).split_whitespace().collect();
        let levels = ["error", "warn", "info", "debug", "trace"];
        let is_named = |level| {
            code.split(&format!("tracing::{level}!(")).skip(1).all(|rest| rest.starts_with("target:"))
        };
        (!levels.into_iter().all(is_named)).then(|| "logs without `target: LOG_TARGET`".to_owned())
    });
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn page_escapes_every_value_and_changes_nothing_itself() {
    let unescaped = ["PreEscaped", "buffer.push", "innerHTML", "outerHTML", "insertAdjacentHTML"];
    let changes = [
        "fs.remove",
        "fs.rename",
        "fs.create",
        "fs.make",
        "fs.upload",
        "fs.write",
        "fs.change",
        "fs.restore",
    ];
    let of_admins = ["drain_server(", "maintain_server(", ".add_user(", ".replace_user(", ".remove_user("];
    let page = [sources("web_ui"), files("web_ui/assets", "js")].concat();
    assert!(page.len() > 20, "only {} files found", page.len());
    let wrong = complaints(&page, |_, text| {
        let code: String = code(text).split_whitespace().collect();
        let mut banned = unescaped.iter().chain(&changes).chain(&of_admins);
        banned.find(|word| code.contains(**word)).map(|word| format!("uses {word}"))
    });
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn only_listed_files_use_clocks_sockets_and_randomness() {
    let calls = [
        "SystemTime::now",
        "std::time::Instant::now",
        "TcpStream::connect",
        "TcpListener::bind",
        "rand::rng",
    ];
    let allowed = [
        "proto/types/src/units/time.rs",
        "proto/transport/src/net.rs",
        "proto/transport/src/system/random.rs",
    ];
    let files: Vec<_> = [
        "proto/types/src",
        "proto/transport/src",
        "proto/server/src",
        "client/src",
        "chunkserver/src",
        "master",
    ]
    .into_iter()
    .flat_map(sources)
    .filter(|(name, _)| !allowed.contains(&name.as_str()) && !is_test(name))
    .collect();
    let wrong = complaints(&files, |_, text| {
        calls.iter().find(|call| code(text).contains(**call)).map(|call| format!("calls {call}"))
    });
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn files_named_in_documents_exist() {
    let wrong = complaints(&documents(), |document, text| {
        let folder = workspace().join(document).parent().unwrap().to_owned();
        // Targets of links, and paths in backticks that look like files of this project.
        let words = text.split(['`', '(', ')']).filter_map(|word| word.split('#').next());
        let mut paths = words.filter(|word| {
            let source = word.ends_with(".rs") && word.contains('/');
            (source || word.ends_with(".md")) && !word.contains([' ', '{', '*', ':'])
        });
        paths
            .find(|path| !workspace().join(path).exists() && !folder.join(path).exists())
            .map(|path| format!("names {path}"))
    });
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn tests_named_in_documents_exist() {
    let code: String = all_sources().into_iter().map(|(_, text)| text).collect();
    let words: BTreeSet<&str> =
        code.split(|letter: char| letter != '_' && !letter.is_ascii_alphanumeric()).collect();
    let wrong = complaints(&documents(), |_, text| {
        // Other words in backticks have fewer underscores than the name of a test.
        let is_test_name = |word: &&str| {
            word.matches('_').count() > 3
                && word.chars().all(|letter| letter == '_' || letter.is_ascii_alphanumeric())
        };
        let mut names = text.split('`').filter(is_test_name);
        names.find(|name| !words.contains(name)).map(|name| format!("names {name}"))
    });
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn decisions_named_in_code_exist() {
    let existing: Vec<String> = std::fs::read_dir(workspace().join("docs/develop/decisions"))
        .unwrap()
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .collect();
    let wrong = complaints(&all_sources(), |_, text| {
        let named = text.split("decisions/").skip(1).chain(text.split("(decision ").skip(1));
        let numbers = named.map(|rest| rest.chars().take_while(char::is_ascii_digit).collect::<String>());
        let mut numbers = numbers.filter(|number| number.len() == 4);
        numbers
            .find(|number| !existing.iter().any(|file| file.starts_with(number)))
            .map(|number| format!("names {number}"))
    });
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn decisions_are_short() {
    let wrong = complaints(&files("docs/develop/decisions", "md"), |_, text| {
        let words = text.split_whitespace().count();
        (words > DECISION_WORDS_MAX).then(|| format!("{words} words, the limit is {DECISION_WORDS_MAX}"))
    });
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn each_cluster_version_has_a_release_number_of_its_own() {
    let changelog = std::fs::read_to_string(workspace().join("CHANGELOG.md")).unwrap();
    let rows = changelog.lines().filter_map(|line| {
        let (release, rest) = line.strip_prefix("| [")?.split_once(']')?;
        Some((release, rest.split('|').nth(1)?.trim()))
    });
    let rows: Vec<(&str, &str)> = rows.collect();
    let sources = sources("master/state/src");
    let level =
        sources.iter().find_map(|(_, text)| text.split_once("pub const LEVEL: u32 = ")?.1.split(';').next());
    let release = env!("CARGO_PKG_VERSION");
    assert_eq!(rows[0], (release, level.unwrap()), "the first row of CHANGELOG.md is not this release");
    assert!(rows[1..].iter().all(|row| row.0 != release), "raise the version in Cargo.toml");
}

/// The sources that may have fail points.
fn sources_with_fail_points() -> Vec<(String, String)> {
    let files = [
        "proto/types/src",
        "proto/transport/src",
        "proto/server/src",
        "client/src",
        "chunkserver/src",
        "master",
        "cli/src",
    ]
    .into_iter()
    .flat_map(sources);
    files.filter(|(name, _)| !name.starts_with("proto/transport/src/fault") && !is_test(name)).collect()
}

/// The text in quotes after each `start`.
fn quoted<'a>(text: &'a str, start: &str) -> Vec<&'a str> {
    text.split(start).skip(1).filter_map(|rest| rest.split('"').next()).collect()
}

#[test]
fn each_fail_point_is_listed_and_used_once() {
    assert!(POINTS.len() >= 40, "{} fail points", POINTS.len());
    let files = sources_with_fail_points();
    let mut called: BTreeMap<&str, bool> = BTreeMap::new();
    for (_, text) in &files {
        called.extend(quoted(text, "fault::at(\"").into_iter().map(|name| (name, false)));
        called.extend(quoted(text, "fault::reach(\"").into_iter().map(|name| (name, false)));
        called.extend(quoted(text, "fault::try_at(\"").into_iter().map(|name| (name, true)));
        called.extend(quoted(text, "fault::try_reach(\"").into_iter().map(|name| (name, true)));
    }
    let listed: BTreeMap<&str, bool> = POINTS.iter().map(|point| (point.name, point.fails)).collect();
    assert_eq!(listed.len(), POINTS.len(), "a name is listed twice");
    assert_eq!(called, listed, "proto/transport/src/fault/list.rs differs from the code");
    for point in POINTS {
        let name = format!("\"{}\"", point.name);
        let places = files.iter().map(|(_, text)| text.matches(&name).count()).sum::<usize>();
        assert_eq!(places, 1, "{name} is used {places} times");
    }
}
