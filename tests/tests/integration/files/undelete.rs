//! Undo, and what must hold for the data that is kept for it. `across_features` has the random cases.

use std::time::{Duration, SystemTime};

use gfs_client::fs::{Changes, ErrorKind, EventKind, Gfs, UndeleteOutcome, Versioning};
use gfs_tests::{Cluster, Shape, TIMEOUT};

use crate::s3::keys::{Gateway, Key};
use crate::security::authentication::{Person, closed, json_of, operate};
use crate::{complaint, printed};

async fn start(shape: Shape) -> (Cluster, Gfs) {
    let cluster = Cluster::start(shape).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    fs.create_dir("/plain").await.unwrap();
    fs.create_dir("/versions").await.unwrap();
    fs.set_versioning("/versions", Versioning::On).await.unwrap();
    (cluster, fs)
}

async fn names(fs: &Gfs, directory: &str) -> Vec<String> {
    fs.list(directory).await.unwrap().into_iter().map(|entry| entry.name).collect()
}

/// A time between the change before and the change after, by the masters' milliseconds too.
pub(crate) async fn moment() -> SystemTime {
    tokio::time::sleep(Duration::from_millis(20)).await;
    let now = SystemTime::now();
    tokio::time::sleep(Duration::from_millis(20)).await;
    now
}

#[tokio::test(flavor = "multi_thread")]
async fn existing_directory_gets_no_journal_back_unless_it_is_named() {
    let (cluster, fs) = start(Shape::default()).await;
    for top in ["/plain", "/versions"] {
        for name in ["db", "db-journal", "db-wal", "HEAD.lock", "Cargo.lock", "notes"] {
            fs.write(format!("{top}/{name}"), name).await.unwrap();
            if name != "db" {
                fs.remove(format!("{top}/{name}")).await.unwrap();
            }
        }
        let listed = operate(&cluster, &["undelete", top, "--dry-run"]);
        assert!(
            listed.contains(&format!("{top}/notes")) && listed.contains("2 would be restored"),
            "{listed}"
        );
        assert_eq!(names(&fs, top).await, ["db"]);

        let output = cluster.run_gfs(&["undelete", top]).unwrap();
        assert!(
            output.status.success() && complaint(&output).contains(&format!("skipped {top}/db-wal")),
            "{output:?}"
        );
        assert_eq!(names(&fs, top).await, ["Cargo.lock", "db", "notes"]);
        operate(&cluster, &["undelete", &format!("{top}/HEAD.lock")]);
        assert_eq!(fs.read(format!("{top}/HEAD.lock")).await.unwrap(), "HEAD.lock");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn since_leaves_out_earlier_deletions() {
    let (_cluster, fs) = start(Shape::default()).await;
    for top in ["/plain", "/versions"] {
        for name in ["early", "late"] {
            fs.write(format!("{top}/{name}"), name).await.unwrap();
        }
        fs.remove(format!("{top}/early")).await.unwrap();
        let since = moment().await;
        fs.remove(format!("{top}/late")).await.unwrap();
        fs.undelete(top).since(since).await.unwrap();
        assert_eq!(names(&fs, top).await, ["late"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn directory_is_copied_as_of_a_time() {
    let (_cluster, fs) = start(Shape::default()).await;
    for name in ["encrypted", "removed", "same", "below/patched", "gone-before"] {
        fs.write(format!("/versions/{name}"), "good").parents().await.unwrap();
    }
    fs.remove("/versions/gone-before").await.unwrap();
    fs.symlink("same", "/versions/link").await.unwrap();
    let before = moment().await;
    fs.remove("/versions/link").await.unwrap();
    fs.write("/versions/encrypted", "bad").await.unwrap();
    fs.write("/versions/ransom-note", "bad").await.unwrap();
    fs.remove("/versions/removed").await.unwrap();
    let patched = fs.open("/versions/below/patched").await.unwrap();
    patched.write_at(4, "!").await.unwrap();
    patched.flush().await.unwrap();
    fs.change("/versions/below/patched", Changes::new().modified(SystemTime::UNIX_EPOCH)).await.unwrap();

    let copied = fs.undelete("/versions").as_of(before).to("/before").await.unwrap();
    assert_eq!(names(&fs, "/before").await, ["below", "encrypted", "removed", "same"]);
    for name in ["encrypted", "removed", "same"] {
        assert_eq!(fs.read(format!("/before/{name}")).await.unwrap(), "good");
    }
    let written = copied.below.iter().filter(|it| matches!(it.outcome, UndeleteOutcome::WrittenSince));
    assert_eq!(written.map(|it| it.target.as_str()).collect::<Vec<_>>(), ["/before/below/patched"]);
    let failed = copied.below.iter().filter(|it| matches!(it.outcome, UndeleteOutcome::Failed(_)));
    assert_eq!(failed.map(|it| it.path.as_str()).collect::<Vec<_>>(), ["/versions/link"]);
    assert_eq!(fs.read("/versions/encrypted").await.unwrap(), "bad");
    let again = fs.undelete("/versions").as_of(before).to("/before").await;
    assert_eq!(again.unwrap_err().kind(), ErrorKind::AlreadyExists);
}

#[tokio::test(flavor = "multi_thread")]
async fn file_with_a_link_outside_comes_back_with_its_version_id() {
    let (_cluster, fs) = start(Shape::default()).await;
    let file = fs.write("/versions/d/file", "text").parents().await.unwrap();
    fs.hard_link("/versions/d/file", "/plain/link").await.unwrap();
    assert_eq!(fs.attributes("/versions/d/file").await.unwrap().version_id, file.version_id);
    fs.remove("/versions/d").recursive().await.unwrap();
    fs.restore("/versions/d").await.unwrap();
    let back = fs.attributes("/versions/d/file").await.unwrap();
    assert_eq!((back.id, back.links, back.version_id), (file.id, 2, file.version_id));
}

#[tokio::test(flavor = "multi_thread")]
async fn private_file_stays_private_when_its_directory_has_changed() {
    let (cluster, fs) = start(closed()).await;
    let [ann, ben] = [("ann", "1001"), ("ben", "1002")]
        .map(|(name, uid)| Person::with_token(&cluster, name, &["--uid", uid]));
    let create_private = async |path: &str, owner| {
        fs.create_dir(path).changes(Changes::new().owner(owner).mode(0o700)).await.unwrap();
    };
    for top in ["/plain", "/versions"] {
        let (directory, file) = (format!("{top}/keys"), format!("{top}/keys/old"));
        create_private(&directory, 1001).await;
        printed(&ann.run_with_input(&["put", "-", &file], "secret"));
        printed(&ann.run(&["rm", &file]));
        fs.rename(&directory, format!("{top}/renamed")).await.unwrap();
        if top == "/versions" {
            create_private(&directory, 1002).await;
        }
        operate(&cluster, &["undelete", top]);
        assert_eq!(fs.read(&file).await.unwrap(), "secret");
        assert!(!ben.run(&["cat", &file]).status.success(), "{top}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn user_restores_what_an_administrator_stored_in_its_directory() {
    let (cluster, fs) = start(closed()).await;
    let ann = Person::with_token(&cluster, "ann", &["--uid", "1001"]);
    fs.change("/plain", Changes::new().owner(1001)).await.unwrap();
    fs.write("/plain/thesis", "text").await.unwrap();
    printed(&ann.run(&["rm", "/plain/thesis"]));
    printed(&ann.run(&["undelete", "/plain/thesis"]));
    assert_eq!(printed(&ann.run(&["cat", "/plain/thesis"])), "text");
}

#[tokio::test(flavor = "multi_thread")]
async fn upload_keeps_a_chmod_that_was_made_meanwhile() {
    let (_cluster, fs) = start(Shape::default()).await;
    fs.write("/plain/file", "old").mode(0o644).await.unwrap();
    let (mut sender, receiver) = tokio::io::duplex(1024);
    let upload = async { fs.upload("/plain/file", receiver).await.unwrap() };
    let chmod = async {
        // More than the upload holds back before it looks at the old file.
        tokio::io::AsyncWriteExt::write_all(&mut sender, &vec![0; 8 << 20]).await.unwrap();
        fs.change("/plain/file", Changes::new().mode(0o600)).await.unwrap();
        drop(sender);
    };
    assert_eq!(tokio::join!(upload, chmod).0.mode, 0o600);
}

#[tokio::test(flavor = "multi_thread")]
async fn fsck_counts_kept_files_with_too_low_a_replication_factor() {
    let (cluster, fs) = start(Shape::default()).await;
    for top in ["/plain", "/versions"] {
        fs.change(top, Changes::new().replication(1)).await.unwrap();
        fs.write(format!("{top}/file"), "text").await.unwrap();
        fs.remove(format!("{top}/file")).await.unwrap();
        fs.change(top, Changes::new().replication(2)).await.unwrap();
    }
    let short = cluster.run_gfs(&["fsck"]).unwrap();
    let told = complaint(&short);
    assert!(
        short.status.code() == Some(5) && told.contains("1 old version") && told.contains("in the trash"),
        "{short:?}"
    );
    for (top, kind) in [("/plain", "in the trash"), ("/versions", "1 old version")] {
        assert!(complaint(&cluster.run_gfs(&["fsck", top]).unwrap()).contains(kind), "{top}");
    }
    operate(&cluster, &["set", "-R", "/", "replication=2"]);
    crate::until_printed(&cluster, "fsck --json", &[r#""short_versions":0"#, r#""short_deleted":0"#]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn list_of_versions_tells_when_each_became_current() {
    let (cluster, fs) = start(Shape::default()).await;
    let long_ago = SystemTime::UNIX_EPOCH + Duration::from_secs(1_000_000_000);
    fs.write("/versions/file", "text").changes(Changes::new().modified(long_ago)).await.unwrap();
    let listed = Gateway::start(&cluster).await.ask(&Key::new(&cluster, &[]), "GET /versions?versions=", &[]);
    assert!(listed.contains("<LastModified>20") && !listed.contains("<LastModified>2001"), "{listed}");
}

#[tokio::test(flavor = "multi_thread")]
async fn overwrite_counts_the_version_that_it_leaves() {
    let (cluster, fs) = start(Shape::default()).await;
    fs.change("/versions", Changes::new().bytes_max(5 << 20)).await.unwrap();
    let body = cluster.directory().join("body");
    std::fs::write(&body, vec![1; 4 << 20]).unwrap();
    let (s3, key) = (Gateway::start(&cluster).await, Key::new(&cluster, &[]));
    let put = || s3.ask(&key, "PUT /versions/file", &["--data-binary", &format!("@{}", body.display())]);
    assert!(put().starts_with("HTTP/1.1 200"));
    assert!(!put().starts_with("HTTP/1.1 200"));
}

#[tokio::test(flavor = "multi_thread")]
async fn change_of_replication_keeps_the_time_of_change() {
    let (cluster, fs) = start(Shape::default()).await;
    let before = fs.write("/plain/file", "text").await.unwrap().changed;
    moment().await;
    operate(&cluster, &["set", "-R", "/plain", "replication=2"]);
    assert_eq!(json_of(&cluster, &["stat", "/plain/file"])["replication"], 2);
    assert_eq!(fs.attributes("/plain/file").await.unwrap().changed, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn records_after_a_truncation_inside_a_record_are_read() {
    let (_cluster, fs) = start(Shape::default()).await;
    let log = fs.log("/plain/log").await.unwrap();
    log.append_all(&[vec![b'a'; 10], vec![b'b'; 5000]]).await.unwrap();
    fs.open("/plain/log").await.unwrap().truncate(200).await.unwrap();
    log.append("after").await.unwrap();
    let mut records = log.read();
    assert_eq!(records.next().await.unwrap().unwrap().payload, "aaaaaaaaaa");
    assert_eq!(records.next().await.unwrap().unwrap().payload, "after");
}

#[tokio::test(flavor = "multi_thread")]
async fn written_comes_only_when_the_writer_has_finished() {
    let (_cluster, fs) = start(Shape::default()).await;
    let file = fs.create("/plain/scan").await.unwrap();
    let mut events = fs.watch("/plain").await.unwrap();
    file.write_at(0, "half").await.unwrap();
    file.report_progress().await.unwrap();
    assert_eq!(events.next().await.unwrap(), None);
    file.write_at(4, "half").await.unwrap();
    file.flush().await.unwrap();
    // `flush` waits only a second for the masters.
    tokio::time::timeout(TIMEOUT, events.wait()).await.unwrap().unwrap();
    let event = events.next().await.unwrap().unwrap();
    assert_eq!((event.kind, event.length), (EventKind::Written, Some(8)));
}

#[tokio::test(flavor = "multi_thread")]
async fn snapshot_into_its_source_is_refused_as_a_copy() {
    let (cluster, _fs) = start(Shape::default()).await;
    let refused = cluster.run_gfs(&["snapshot", "/plain", "/plain/copy"]).unwrap();
    assert!(complaint(&refused).contains("can't copy /plain to /plain/copy"), "{refused:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn watcher_of_a_removed_directory_is_told_its_path() {
    let (_cluster, fs) = start(Shape::default()).await;
    let mut events = fs.watch("/plain").await.unwrap();
    fs.remove("/plain").await.unwrap();
    let error = events.next().await.unwrap_err();
    assert!(error.to_string().contains("the watched directory /plain"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn colleague_restores_a_directory_with_its_owner_and_links() {
    let (cluster, fs) = start(closed()).await;
    let [ann, ben] = [("ann", "1001"), ("ben", "1002")]
        .map(|(name, uid)| Person::with_token(&cluster, name, &["--uid", uid, "--gid", "500"]));
    fs.change("/versions", Changes::new().group(500).mode(0o775)).await.unwrap();
    fs.create_dir("/versions/d").changes(Changes::new().owner(1001).group(500).mode(0o775)).await.unwrap();
    printed(&ann.run_with_input(&["put", "-", "/versions/d/file"], "text"));
    printed(&ann.run(&["ln", "-s", "file", "/versions/d/link"]));
    printed(&ben.run(&["rm", "-r", "/versions/d"]));
    printed(&ben.run(&["undelete", "/versions/d"]));
    assert_eq!(fs.attributes("/versions/d").await.unwrap().owner, Some(1001));
    assert_eq!(fs.read("/versions/d/link").await.unwrap(), "text");
}

#[tokio::test(flavor = "multi_thread")]
async fn progress_counts_the_restored_paths() {
    let (_cluster, fs) = start(Shape::default()).await;
    for path in ["/plain/a", "/plain/b"] {
        fs.write(path, "x").await.unwrap();
        fs.remove(path).await.unwrap();
    }
    let (sender, listed) = std::sync::mpsc::channel();
    let undelete = fs.undelete("/plain").listing_progress(move |count| sender.send(count).unwrap());
    let (sender, counts) = std::sync::mpsc::channel();
    undelete.progress(move |count| sender.send(count).unwrap()).await.unwrap();
    assert_eq!(listed.try_iter().collect::<Vec<_>>(), [1, 2]);
    assert_eq!(counts.try_iter().collect::<Vec<_>>(), [1, 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_keep_links_and_journals_with_their_files() {
    let (_cluster, fs) = start(Shape::default()).await;
    for top in ["/plain", "/versions"] {
        let mut files = vec!["z", "db-journal", "m", "db-a", "db"];
        for name in &files {
            fs.write(format!("{top}/{name}"), *name).await.unwrap();
        }
        if top == "/plain" {
            fs.hard_link("/plain/z", "/plain/a").await.unwrap();
            files.insert(0, "a");
        }
        for name in &files {
            fs.remove(format!("{top}/{name}")).await.unwrap();
        }
        files.sort_unstable();
        let (sender, pages) = std::sync::mpsc::channel();
        let undelete = fs.undelete(top).in_pages(1, move |page| sender.send(page).unwrap());
        for undelete in [undelete.clone().dry_run(), undelete] {
            let last = undelete.await.unwrap();
            let all: Vec<_> = pages.try_iter().chain([last]).collect();
            assert_eq!(all.len(), files.len(), "{all:?}");
            for (page, name) in all.iter().zip(&files) {
                let found: Vec<_> =
                    page.below.iter().map(|it| format!("{} {:?}", it.path, it.outcome)).collect();
                let outcome = if *name == "db-journal" { "Transient" } else { "Restored" };
                assert_eq!(found, [format!("{top}/{name} {outcome}")]);
            }
        }
        files.retain(|name| *name != "db-journal");
        assert_eq!(names(&fs, top).await, files);
    }
    assert_eq!(fs.attributes("/plain/z").await.unwrap().links, 2);
}

/// Runs `gfs undelete DIRECTORY --as-of` to `/restored`, which it removes first.
async fn restore_as_of(cluster: &Cluster, directory: &str, time: SystemTime) -> std::process::Output {
    cluster.connect().await.unwrap().remove("/restored").recursive().await.ok();
    let time = format!("@{:.3}", time.duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs_f64());
    cluster.run_gfs(&["undelete", directory, "--as-of", &time, "--to", "/restored"]).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn earlier_state_follows_directories_that_were_moved_aside() {
    let (cluster, fs) = start(Shape::default()).await;
    for name in ["replaced", "renamed", "linked"] {
        fs.write(format!("/versions/docs/{name}"), vec![1; 2_500_000]).parents().await.unwrap();
    }
    fs.hard_link("/versions/docs/linked", "/versions/docs/twin").await.unwrap();
    let time = moment().await;
    fs.write("/versions/docs/replaced", "junk").await.unwrap();
    fs.rename("/versions/docs/renamed", "/versions/docs/renamed.locked").await.unwrap();
    fs.write("/versions/docs/renamed.locked", "junk").await.unwrap();
    fs.rename("/versions", "/damaged").await.unwrap();

    let chunks = async || cluster.status().await.unwrap().chunks;
    let before = chunks().await;
    printed(&restore_as_of(&cluster, "/damaged", time).await);
    for name in ["replaced", "renamed", "linked"] {
        assert_eq!(fs.read(format!("/restored/docs/{name}")).await.unwrap().len(), 2_500_000, "{name}");
    }
    assert_eq!(fs.attributes("/restored/docs/twin").await.unwrap().links, 2);
    assert!(chunks().await <= before);

    fs.rename("/damaged/docs", "/damaged/old").await.unwrap();
    let partial = restore_as_of(&cluster, "/damaged/old", time).await;
    assert!(
        !partial.status.success() && complaint(&partial).contains("it was /damaged/docs/renamed"),
        "{partial:?}"
    );
    assert_eq!(names(&fs, "/restored").await, ["linked", "replaced", "twin"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn earlier_state_reports_each_file_that_it_lacks() {
    let (cluster, fs) = start(Shape::default()).await;
    let old = || Changes::new().modified(SystemTime::UNIX_EPOCH);
    fs.write("/plain/folder/file", "good").parents().await.unwrap();
    fs.write("/plain/scrambled", "good").changes(old()).await.unwrap();
    let pruned = fs.write("/plain/pruned", "good").await.unwrap();
    let time = moment().await;
    fs.remove("/plain/folder").recursive().await.unwrap();
    fs.set_versioning("/plain", Versioning::On).await.unwrap();
    let file = fs.open("/plain/scrambled").await.unwrap();
    file.write_at(0, "junk").await.unwrap();
    file.flush().await.unwrap();
    fs.change("/plain/scrambled", old()).await.unwrap();
    fs.rename("/plain/scrambled", "/plain/scrambled.locked").await.unwrap();
    fs.write("/plain/pruned", "new").await.unwrap();
    fs.remove_version("/plain/pruned", pruned.version_id).await.unwrap();

    let output = restore_as_of(&cluster, "/plain", time).await;
    for part in [
        "/plain/scrambled was changed in place",
        "its version was removed",
        "this directory is, with its files",
    ] {
        assert!(!output.status.success() && complaint(&output).contains(part), "{part}: {output:?}");
    }
    let future = restore_as_of(&cluster, "/plain", time + Duration::from_secs(3600)).await;
    assert!(complaint(&future).contains("in the future"), "{future:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn earlier_state_is_complete_without_a_removed_tree_of_empty_directories() {
    let (cluster, fs) = start(Shape::default()).await;
    fs.write("/versions/file", "text").await.unwrap();
    fs.create_dir("/versions/empty/below").parents().await.unwrap();
    let time = moment().await;
    fs.remove("/versions/empty").recursive().await.unwrap();
    printed(&restore_as_of(&cluster, "/versions", time).await);
    assert_eq!(fs.read_to_string("/restored/file").await.unwrap(), "text");
}

#[tokio::test(flavor = "multi_thread")]
async fn earlier_state_takes_no_rights_from_a_later_directory() {
    let (cluster, fs) = start(closed()).await;
    let bob = Person::with_token(&cluster, "bob", &["--uid", "1002"]);
    for (directory, mode) in
        [("remade", 0o700), ("taken", 0o700), ("open", 0o755), ("safe", 0o700), ("public", 0o755)]
    {
        fs.create_dir(format!("/versions/{directory}")).mode(mode).await.unwrap();
        fs.write(format!("/versions/{directory}/{directory}"), "text").await.unwrap();
    }
    fs.write("/versions/public/moved", "text").await.unwrap();
    let time = moment().await;
    for directory in ["/versions/remade", "/versions/taken"] {
        fs.remove(directory).recursive().await.unwrap();
    }
    fs.create_dir("/versions/remade").await.unwrap();
    fs.rename("/versions/open", "/versions/taken").await.unwrap();
    fs.rename("/versions/public/moved", "/versions/safe/moved").await.unwrap();
    for (directory, private) in [
        ("", "remade/remade"),
        ("", "taken/taken"),
        ("", "public/moved"),
        ("/remade", "remade"),
        ("/taken", "taken"),
    ] {
        printed(&restore_as_of(&cluster, &format!("/versions{directory}"), time).await);
        assert_eq!(
            bob.run(&["cat", &format!("/restored/{private}")]).status.code(),
            Some(7),
            "{directory} {private}"
        );
        assert!(!directory.is_empty() || bob.run(&["cat", "/restored/public/public"]).status.success());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_since_a_time_names_the_file_of_that_time() {
    let (_cluster, fs) = start(Shape::default()).await;
    let good = fs.write("/plain/report", "good").await.unwrap();
    let time = moment().await;
    fs.write("/plain/report", "junk").await.unwrap();
    fs.remove("/plain/report").await.unwrap();
    assert_eq!(fs.undelete("/plain").since(time).await.unwrap().below[0].earlier_file, Some(good.id));
}
