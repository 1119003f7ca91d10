//! Runs between local directories that change at chosen moments.

use std::fs;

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

    async fn prepare(&self, line: &str) -> Result<Arc<Run>> {
        let words =
            line.split(' ').map(|word| if word.starts_with('-') { word.into() } else { self.path(word) });
        let cli = Cli::try_parse_from(["gfs", "sync", "-q"].map(PathBuf::from).into_iter().chain(words))?;
        let Command::Sync(args) = cli.command else { panic!("another command") };
        Box::pin(Run::prepare(*args, &Clusters::default(), false, CancellationToken::new())).await
    }

    async fn exit_code(&self, line: &str) -> u8 {
        let outcome = match self.prepare(line).await {
            Ok(run) => run.delete(run.copy_tree().await).await,
            Err(error) => Err(error),
        };
        outcome.map_or_else(|error| exit::code_of(&error), |()| exit::OK)
    }
}

#[tokio::test]
async fn deleting_more_than_half_needs_its_flag() {
    let trees = Trees::with_files("s/a s/b s/new s/newer t/a t/b/1 t/b/2");
    assert_eq!(trees.exit_code("--delete s t").await, exit::USAGE);
    assert_eq!(trees.exit_code("s t").await, exit::EXISTS);
    assert!(trees.path("t/b/1").exists() && trees.path("t/new").exists());
    assert_eq!(trees.exit_code("--delete-most s t").await, exit::OK);
    assert!(trees.path("t/b").is_file());
}

#[tokio::test]
async fn deletion_comes_last_and_spares_names_that_return() {
    let trees = Trees::with_files("s/a t/back t/gone");
    let run = trees.prepare("--delete-most s t").await.unwrap();
    let plan = run.copy_tree().await;
    assert!(trees.path("t/a").exists() && trees.path("t/gone").exists());
    fs::rename(trees.path("s/a"), trees.path("s/back")).unwrap();
    run.delete(plan).await.unwrap();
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
    let run = trees.prepare("--delete-most --exclude=*.tmp s t").await.unwrap();
    let plan = run.copy_tree().await;
    fs::rename(trees.path("t/file"), trees.path("t/d/new.tmp")).unwrap();
    fs::create_dir(trees.path("t/file")).unwrap();
    run.delete(plan).await.unwrap();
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
    let run = trees.prepare("s t").await.unwrap();
    let mut listing = crate::copy::tree::Listing::of(&run.source.parent);
    while let Some(source) = listing.next().await.unwrap() {
        let path = trees.path("s").join(&source.name);
        fs::remove_file(&path).unwrap();
        match source.name.to_str().unwrap() {
            "changed" => fs::write(path, "longer").unwrap(),
            "link" => std::os::unix::fs::symlink("changed", path).unwrap(),
            _ => {}
        }
        let writable = run.target.clone().map(|top| top.parent);
        run.sync_file(Pair { path: source.name.clone().into(), source, present: None, writable }).await;
    }
    run.report.check_no_failure().unwrap();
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
