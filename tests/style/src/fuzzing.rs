//! Checks that the fuzz targets, their files, and the lists in docs/develop/formats.md agree.

use std::collections::BTreeSet;

use crate::tidy::{all_sources, workspace};

/// The names of the targets in the files that contain `mark`.
fn targets_in_files_with(mark: &str) -> BTreeSet<String> {
    let files =
        all_sources().into_iter().filter(|(name, text)| name.ends_with("/fuzz.rs") && text.contains(mark));
    files.flat_map(|(_, text)| names_after(&text, "Target::new(\"")).collect()
}

/// The text between each `start` and the next quote.
fn names_after(text: &str, start: &str) -> Vec<String> {
    text.split(start).skip(1).filter_map(|rest| Some(rest.split_once('"')?.0.to_owned())).collect()
}

fn read(file: &str) -> String {
    std::fs::read_to_string(workspace().join(file)).unwrap()
}

/// The names of a folder's files, without their extensions.
fn names_in(folder: &str) -> BTreeSet<String> {
    let paths = std::fs::read_dir(workspace().join(folder)).unwrap().map(|entry| entry.unwrap().path());
    paths.map(|path| path.file_stem().unwrap().to_str().unwrap().to_owned()).collect()
}

#[test]
fn each_format_names_its_fuzz_targets() {
    let (page, mut named) = (read("docs/develop/formats.md"), BTreeSet::new());
    for table in page.split("| fuzz targets |\n").skip(1) {
        for row in table.lines().skip(1).take_while(|line| line.starts_with('|')) {
            let cell = row.rsplit('|').nth(1).unwrap().trim();
            let names: Vec<&str> = cell.split('`').skip(1).step_by(2).collect();
            assert!(!names.is_empty() || cell.starts_with("none: "), "name a target, or say why not: {row}");
            named.extend(names.into_iter().map(str::to_owned));
        }
    }
    let wrong: Vec<_> = targets_in_files_with("").symmetric_difference(&named).cloned().collect();
    assert!(
        wrong.is_empty(),
        "these are targets, or are named as targets in formats.md, but not both: {wrong:?}"
    );
}

#[test]
fn each_public_fuzz_target_has_a_libfuzzer_program() {
    let public = targets_in_files_with("pub const TARGETS");
    assert_eq!(names_in("fuzz/libfuzzer/fuzz_targets"), public);
    let programs = names_after(&read("fuzz/libfuzzer/Cargo.toml"), "[[bin]]\nname = \"");
    assert_eq!(BTreeSet::from_iter(programs), public);
}

/// A target finds its corpus by name, and runs without one.
#[test]
fn each_corpus_belongs_to_a_fuzz_target() {
    let unused: Vec<_> = names_in("fuzz/corpus").difference(&targets_in_files_with("")).cloned().collect();
    assert!(unused.is_empty(), "{unused:?}");
}
