//! Runs between local directories that change at chosen moments.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

use clap::Parser;

use super::*;
use crate::args::{Cli, Command};

/// The source is `s`, and the target is `t`.
struct Trees(tempfile::TempDir);

impl Trees {
    fn with_files(paths: &str) -> Self {
        let trees = Self(tempfile::tempdir().unwrap());
        for path in paths.split(' ') {
            fs::create_dir_all(trees.path(path).parent().unwrap()).unwrap();
            fs::write(trees.path(path), "old").unwrap();
        }
        trees
    }

    fn path(&self, path: &str) -> PathBuf {
        self.0.path().join(path)
    }

    async fn prepare(&self, line: &str) -> Result<(Arc<Run>, Arc<Mirror>)> {
        let words =
            line.split(' ').map(|word| if word.starts_with('-') { word.into() } else { self.path(word) });
        let cli = Cli::try_parse_from(["gfs", "sync", "-q"].map(PathBuf::from).into_iter().chain(words))?;
        let Command::Sync(args) = cli.command else { panic!("another command") };
        Box::pin(prepare(&args, &Clusters::default(), false, CancellationToken::new())).await
    }

    async fn exit_code(&self, line: &str) -> u8 {
        let outcome = match self.prepare(line).await {
            Ok((run, mirror)) => mirror.report.outcome_after(run.carry_out().await),
            Err(error) => Err(error),
        };
        outcome.map_or_else(|error| exit::code_of(&error), |()| exit::OK)
    }
}

#[tokio::test]
async fn deleting_more_than_half_needs_its_flag() {
    let trees = Trees::with_files("s/a s/b s/new s/newer t/a t/b/1 t/b/2");
    assert_eq!(trees.exit_code("--delete s t").await, exit::USAGE);
    assert!(!trees.path("t/new").exists());
    assert_eq!(trees.exit_code("s t").await, exit::EXISTS);
    assert!(trees.path("t/b/1").exists() && trees.path("t/new").exists());
    assert_eq!(trees.exit_code("--delete-most s t").await, exit::OK);
    assert!(trees.path("t/b").is_file());
}

#[tokio::test]
async fn deletion_comes_last_and_spares_names_that_return() {
    let trees = Trees::with_files("s/a t/back t/gone");
    let (run, _) = trees.prepare("--delete-most s t").await.unwrap();
    run.copy().await;
    assert!(trees.path("t/a").exists() && trees.path("t/gone").exists());
    fs::rename(trees.path("s/a"), trees.path("s/back")).unwrap();
    run.finish().await.unwrap();
    assert!(trees.path("t/a").exists() && trees.path("t/back").exists() && !trees.path("t/gone").exists());
}

#[tokio::test]
async fn excluded_entries_survive_in_a_deleted_directory() {
    let trees = Trees::with_files("s/a.tmp t/d/b.tmp t/d/c");
    assert_eq!(trees.exit_code("--delete-most --exclude=*.tmp s t").await, exit::OK);
    assert_eq!(["t/a.tmp", "t/d/b.tmp", "t/d/c"].map(|path| trees.path(path).exists()), [false, true, false]);
}

#[tokio::test]
async fn deletion_spares_new_trees_and_new_excluded_entries() {
    let trees = Trees::with_files("s/a t/d/old t/file");
    let (run, _) = trees.prepare("--delete-most --exclude=*.tmp s t").await.unwrap();
    run.copy().await;
    fs::rename(trees.path("t/file"), trees.path("t/d/new.tmp")).unwrap();
    fs::create_dir(trees.path("t/file")).unwrap();
    run.finish().await.unwrap();
    assert_eq!(
        ["t/d/old", "t/d/new.tmp", "t/file"].map(|path| trees.path(path).exists()),
        [false, true, true]
    );
}

#[tokio::test]
async fn overlapping_or_missing_trees_change_nothing() {
    let trees = Trees::with_files("s/d/a");
    std::os::unix::fs::symlink("s/d", trees.path("link")).unwrap();
    for line in ["s s", "s s/d/new", "s link/new", "--delete-most link s"] {
        assert_eq!(trees.exit_code(line).await, exit::USAGE, "{line}");
    }
    assert_eq!(trees.exit_code("--delete-most missing s").await, exit::NOT_FOUND);
    assert!(trees.path("s/d/a").exists() && !trees.path("s/d/new").exists());
}

#[tokio::test]
async fn files_may_change_or_vanish_after_the_listing() {
    let trees = Trees::with_files("s/changed s/gone s/link");
    let (_, mirror) = trees.prepare("s t").await.unwrap();
    fs::create_dir(trees.path("t")).unwrap();
    let [sources, target] =
        ["s", "t"].map(|name| crate::copy::tree::Directory::open_local(&trees.path(name)).unwrap());
    let (mut listing, mut pairs) = (crate::copy::tree::Listing::of(&sources), Vec::new());
    while let Some(source) = listing.next().await.unwrap() {
        let path = trees.path("s").join(&source.name);
        fs::remove_file(&path).unwrap();
        match source.name.to_str().unwrap() {
            "changed" => fs::write(path, "longer").unwrap(),
            "link" => std::os::unix::fs::symlink("changed", path).unwrap(),
            _ => {}
        }
        pairs.push(Pair::top(pairs.len(), source.clone(), target.clone(), &source.name, None));
    }
    let run = Run::new(mirror.clone(), mirror.settings(1), pairs, &mirror.report.stop);
    mirror.report.outcome_after(run.carry_out().await).unwrap();
    assert_eq!(exit::code_of(&mirror.report.check_no_concurrent_change().unwrap_err()), exit::SOURCE_CHANGED);
    assert_eq!(fs::read(trees.path("t/changed")).unwrap(), b"longer");
    assert!(trees.path("t/link").is_symlink() && !trees.path("t/gone").exists());
}

#[tokio::test]
async fn separate_files_do_not_stay_linked_in_the_target() {
    let trees = Trees::with_files("s/a s/b t/a");
    fs::hard_link(trees.path("t/a"), trees.path("t/b")).unwrap();
    assert_eq!(trees.exit_code("--checksum s t").await, exit::OK);
    fs::write(trees.path("t/a"), "new").unwrap();
    assert_eq!(fs::read(trees.path("t/b")).unwrap(), b"old");
}

#[tokio::test]
async fn source_with_only_its_directories_deletes_nothing() {
    let trees = Trees::with_files("t/a/b/file");
    fs::create_dir_all(trees.path("s/a/b")).unwrap();
    assert_eq!(trees.exit_code("--delete s t").await, exit::USAGE);
    assert!(trees.path("t/a/b/file").exists());
}

#[tokio::test]
async fn deletion_spares_a_file_that_has_taken_the_name() {
    let trees = Trees::with_files("s/a t/extra new");
    let (run, _) = trees.prepare("--delete-most s t").await.unwrap();
    run.copy().await;
    fs::rename(trees.path("new"), trees.path("t/extra")).unwrap();
    run.finish().await.unwrap();
    assert!(trees.path("t/extra").exists());
}

#[tokio::test]
async fn directory_is_opened_only_after_its_old_files_are_gone() {
    let trees = Trees::with_files("s/d/a t/d/secret");
    fs::set_permissions(trees.path("t/d"), PermissionsExt::from_mode(0o700)).unwrap();
    let mode_of = |path| trees.path(path).metadata().unwrap().permissions().mode() & 0o777;
    let (run, _) = trees.prepare("--delete-most s t").await.unwrap();
    run.copy().await;
    assert_eq!(mode_of("t/d"), 0o700);
    run.finish().await.unwrap();
    assert_eq!((mode_of("t/d"), trees.path("t/d/secret").exists()), (mode_of("s/d"), false));
}

#[tokio::test]
async fn source_that_is_removed_during_the_run_is_a_failure() {
    let trees = Trees::with_files("s/a");
    let (run, mirror) = trees.prepare("s t").await.unwrap();
    fs::remove_dir_all(trees.path("s")).unwrap();
    assert_eq!(
        exit::code_of(&mirror.report.outcome_after(run.carry_out().await).unwrap_err()),
        exit::NOT_FOUND
    );
}

#[tokio::test]
async fn next_run_removes_what_a_killed_one_has_left() {
    let trees = Trees::with_files("s/a t/.gfs-get-0123456789abcdef");
    assert_eq!(trees.exit_code("s t").await, exit::OK);
    assert_eq!(trees.path("t").read_dir().unwrap().count(), 1);
}
