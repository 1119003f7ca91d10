//! Tests of the SDK against a cluster in memory. Time is virtual.

mod errors;
mod locations;
mod logs;
mod seeking;
mod slow_servers;
mod write_budget;

use futures::TryStreamExt;
use gfs_types::Error as Cause;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt};

use super::{At, Changes, ErrorKind, Gfs, Kind};
use crate::fake::{CHUNK_BYTES, Fake, Verdict};
use crate::values::client_options::Options;

async fn start() -> (Fake, Gfs) {
    let fake = Fake::start();
    let fs = fake.client(Options::default()).await.fs();
    (fake, fs)
}

/// Test data that shows whether all bytes are at the right offset.
fn pattern(length: usize) -> Vec<u8> {
    let ascending: Vec<u8> = (0..=u8::MAX).cycle().take(512).collect();
    let rows: Vec<&[u8]> = ascending.windows(251).take(256).cycle().take(length.div_ceil(251)).collect();
    rows.concat()[..length].to_vec()
}

#[tokio::test(start_paused = true)]
async fn replaced_file_keeps_its_attributes() {
    let (fake, fs) = start().await;
    let owned = Changes::new().owner(7);
    fs.write("/a", "one").mode(0o600).replication(2).extended("user.x", "y").changes(owned).await.unwrap();
    let large = pattern(3 << 20);
    // Small files are stored in one step, large ones under a hidden name first.
    for (takes_drafts, content) in [(false, &b"two"[..]), (true, &b"three"[..]), (true, &large[..])] {
        fake.with(|cluster| cluster.takes_drafts = takes_drafts);
        let stored = fs.write("/a", content).await.unwrap();
        assert_eq!((stored.mode, stored.owner, stored.length), (0o600, Some(7), Some(content.len() as u64)));
        assert_eq!(fs.extended("/a").await.unwrap()["user.x"], "y");
        assert!(fs.read("/a").await.unwrap() == content);
    }
    let changed = fs.write("/a", "four").mode(0o640).await.unwrap();
    assert_eq!((changed.mode, changed.owner), (0o640, Some(7)));
    let fresh = fs.write("/a", "five").fresh().await.unwrap();
    assert_eq!((fresh.owner, fs.extended("/a").await.unwrap().len()), (None, 0));
    assert_eq!(fake.with(|cluster| cluster.names.len()), 1, "hidden files are left");
}

#[tokio::test(start_paused = true)]
async fn write_through_a_link_keeps_the_link() {
    let (fake, fs) = start().await;
    fs.write("/a", "one").mode(0o600).await.unwrap();
    fs.symlink("/a", "/link").await.unwrap();
    assert_eq!(fs.write("/link", "two").await.unwrap().mode, 0o600);
    assert!(fs.attributes(At::from("/link").itself()).await.unwrap().is_symlink());
    assert_eq!(fake.with(|cluster| cluster.content("/a")), b"two");
}

#[tokio::test(start_paused = true)]
async fn write_wins_over_clients_that_replace_the_file() {
    let (fake, fs) = start().await;
    fs.write("/a", "one").mode(0o600).await.unwrap();
    let mut others = 3;
    fake.judge(move |call, cluster| {
        if call.contains(" move ") && others > 0 {
            // Another client has just replaced the file.
            others -= 1;
            let path = "/a".to_owned();
            let id = *cluster.names.get(&path).unwrap();
            let other = cluster.attributes.len() as u64 + 10;
            let attributes = gfs_types::pb::Attributes { id: other, ..cluster.attributes[&id].clone() };
            cluster.attributes.insert(other, attributes);
            cluster.files.insert(other, Vec::new());
            cluster.names.insert(path, other);
        }
        Verdict::Go
    });
    assert_eq!(fs.write("/a", "two").await.unwrap().mode, 0o600);
    assert_eq!(fake.with(|cluster| cluster.content("/a")), b"two");
}

#[tokio::test(start_paused = true)]
async fn conditions_protect_what_others_have_changed() {
    let (_fake, fs) = start().await;
    fs.write("/a", "one").await.unwrap();
    let seen = fs.attributes("/a").await.unwrap();
    fs.change("/a", Changes::new().mode(0o600)).await.unwrap();
    let refused = [
        fs.write("/a", "two").if_unchanged(&seen).await.map(drop),
        fs.remove("/a").if_unchanged(&seen).await,
        fs.change("/a", Changes::new().mode(0)).if_unchanged(&seen).await.map(drop),
        fs.rename("/a", "/b").if_unchanged(&seen).await.map(drop),
        fs.rename("/a", "/a").replace_if_unchanged(seen.version()).await.map(drop),
    ];
    for refused in refused {
        let error = refused.unwrap_err();
        assert_eq!((error.kind(), error.may_have_happened()), (ErrorKind::Changed, false), "{error}");
    }
    let now = fs.attributes("/a").await.unwrap().version();
    let stored: super::Version = now.to_string().parse().unwrap();
    fs.write("/a", "three").if_unchanged(stored).await.unwrap();
    assert_eq!(fs.read_to_string("/a").await.unwrap(), "three");
}

#[tokio::test(start_paused = true)]
async fn older_masters_never_rename_without_the_condition() {
    let (fake, fs) = start().await;
    let seen = fs.write("/a", "one").await.unwrap();
    let seen = fs.rename("/a", "/b").if_unchanged(&seen).await.unwrap();
    fake.with(|cluster| cluster.is_older = true);
    let error = fs.rename("/b", "/c").if_unchanged(&seen).await.unwrap_err();
    assert_eq!((error.kind(), error.may_have_happened()), (ErrorKind::Unsupported, false), "{error}");
    assert_eq!(fs.read("/b").await.unwrap(), "one");
}

#[tokio::test(start_paused = true)]
async fn existing_entries_are_replaced_only_on_request() {
    let (_fake, fs) = start().await;
    fs.write("/a", "one").await.unwrap();
    fs.write("/b", "two").await.unwrap();
    for refused in [
        fs.create("/a").await.map(drop),
        fs.rename("/b", "/a").await.map(drop),
        fs.write("/a", "x").only_new().await.map(drop),
        fs.create_dir("/a").await.map(drop),
    ] {
        assert_eq!(refused.unwrap_err().kind(), ErrorKind::AlreadyExists);
    }
    assert_eq!(fs.open_or_create("/a").await.unwrap().read().await.unwrap(), "one");
    fs.rename("/b", "/a").replace().await.unwrap();
    assert!(!fs.exists("/b").await.unwrap() && fs.read("/a").await.unwrap() == "two");
    assert_eq!(fs.create("/a").replace().await.unwrap().len().await.unwrap(), 0);
    fs.remove("/a").await.unwrap();
    fs.restore("/a").to("/c").await.unwrap();
    assert_eq!(fs.list("/").await.unwrap().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn link_that_leads_nowhere_exists_but_can_not_be_opened() {
    let (_fake, fs) = start().await;
    fs.symlink("/missing", "/link").await.unwrap();
    assert!(fs.exists("/link").await.unwrap());
    let error = fs.open_or_create("/link").await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NotFound);
    assert!(error.to_string().contains("a link to \"/missing\""), "{error}");
}

#[tokio::test(start_paused = true)]
async fn streams_work_with_the_traits_of_tokio() {
    let (fake, fs) = start().await;
    let bytes = pattern(CHUNK_BYTES as usize + 300_001);
    let file = fs.create("/a").await.unwrap();
    let mut writer = file.writer(0);
    tokio::io::copy(&mut &bytes[..], &mut writer).await.unwrap();
    writer.write_all(b"end").await.unwrap();
    assert_eq!(writer.finish().await.unwrap(), bytes.len() as u64 + 3);
    assert!(fake.with(|cluster| cluster.content("/a")) == [&bytes, &b"end"[..]].concat());

    let mut back = Vec::new();
    file.reader(10..).read_to_end(&mut back).await.unwrap();
    assert!(back[..bytes.len() - 10] == bytes[10..] && back.ends_with(b"end"));
    let parts: Vec<_> = file.reader(..=5).stream().try_collect().await.unwrap();
    assert_eq!(parts.concat(), bytes[..6]);
    let mut copy = Vec::new();
    fs.download("/a", &mut copy).await.unwrap();
    fs.upload("/b", &copy[..]).progress(|_| {}).await.unwrap();
    assert!(fs.read("/b").await.unwrap() == copy);

    fs.write("/lines", "one\ntwo\n").await.unwrap();
    let mut lines = fs.open("/lines").await.unwrap().reader(..).lines();
    assert_eq!(lines.next_line().await.unwrap().as_deref(), Some("one"));
}

#[tokio::test(start_paused = true)]
async fn new_file_appears_when_it_is_finished() {
    let (fake, fs) = start().await;
    fs.write("/a", "old").mode(0o600).await.unwrap();
    let new = fs.begin_file("/a").await.unwrap();
    new.write_at(3, "two").await.unwrap();
    new.write_at(0, "one").await.unwrap();
    assert_eq!(fs.read("/a").await.unwrap(), "old");
    let finished = new.finish().await.unwrap();
    assert_eq!((finished.mode, finished.length), (0o600, Some(6)));
    assert_eq!(fs.read("/a").await.unwrap(), "onetwo");
    drop(fs.begin_file("/a").await.unwrap());
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    assert_eq!(fake.with(|cluster| cluster.names.len()), 1, "the dropped file is left");
}

#[tokio::test(start_paused = true)]
async fn unfinished_file_is_touched_until_it_is_discarded() {
    let (fake, fs) = start().await;
    let new = fs.begin_file("/a").await.unwrap();
    let before = fs.list("/").await.unwrap().remove(0);
    assert!(crate::is_unfinished(&before.name) && before.name.starts_with(gfs_types::path::EXPIRING_PREFIX));
    tokio::time::sleep(std::time::Duration::from_secs(90)).await;
    assert_ne!(new.attributes().await.unwrap().version(), before.version());
    new.discard().await;
    assert!(fake.with(|cluster| cluster.names.is_empty()));
}

#[tokio::test(start_paused = true)]
async fn found_and_listed_entries_come_as_a_vector_or_stream() {
    let (_fake, fs) = start().await;
    for path in ["/a.log", "/b.log", "/c"] {
        fs.write(path, "x").await.unwrap();
    }
    let names: Vec<_> = fs.list("/").await.unwrap().into_iter().map(|entry| entry.name).collect();
    assert_eq!(names, ["a.log", "b.log", "c"]);
    assert_eq!(fs.list("/").prefix("b").stream().try_collect::<Vec<_>>().await.unwrap().len(), 1);
    assert_eq!(fs.find("/").kind(Kind::File).length_min(1).await.unwrap().len(), 3);
    let refused = fs.list("no/path").await.unwrap_err();
    assert_eq!((refused.kind(), refused.path()), (ErrorKind::InvalidInput, Some("no/path")));
}

#[tokio::test(start_paused = true)]
async fn older_masters_serve_the_common_calls() {
    let (fake, fs) = start().await;
    fake.with(|cluster| cluster.is_older = true);
    fs.create_dir("/d").await.unwrap();
    fs.write("/a", "one").await.unwrap();
    fs.write("/a", "two").await.unwrap();
    fs.rename("/a", "/b").await.unwrap();
    assert_eq!(fs.read("/b").await.unwrap(), "two");
    fs.create("/e/f").parents().await.unwrap();
    assert!(fs.attributes("/e").await.unwrap().is_directory());
    let log = fs.log("/log").await.unwrap();
    log.append("x").await.unwrap();
    assert_eq!(log.read().next().await.unwrap().unwrap().payload, "x");
    let seen = fs.attributes("/b").await.unwrap();
    let refused = fs.write("/b", "three").if_unchanged(&seen).await.unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::Unsupported);
    assert!(matches!(refused.cause(), Some(Cause::NotUpgraded { .. })));
}

#[tokio::test(start_paused = true)]
async fn fresh_keeps_the_conditions_before_it() {
    let (_fake, fs) = start().await;
    let seen = fs.write("/a", "one").await.unwrap();
    let owned = fs.change("/a", Changes::new().owner(7)).if_id(seen.id).await.unwrap();
    assert_eq!(fs.write("/a", "x").only_new().fresh().await.unwrap_err().kind(), ErrorKind::AlreadyExists);
    assert_eq!(fs.write("/a", "x").if_unchanged(&seen).fresh().await.unwrap_err().kind(), ErrorKind::Changed);
    assert_eq!(fs.write("/a", "two").if_unchanged(&owned).fresh().await.unwrap().owner, None);
    assert_eq!(fs.remove("/a").if_id(seen.id).await.unwrap_err().kind(), ErrorKind::Changed);
}

#[tokio::test(start_paused = true)]
async fn many_new_files_are_stored_without_lookups() {
    let (fake, fs) = start().await;
    fake.with(|cluster| cluster.takes_drafts = true);
    for number in 0..20 {
        fs.write(format!("/{number}"), "one").mode(0o600).await.unwrap();
    }
    assert_eq!(fake.with(|cluster| cluster.calls(" look").len()), 4);
    // The guess that the name is free is wrong here, and loses nothing.
    assert_eq!(fs.write("/7", "two").await.unwrap().mode, 0o600);
    assert_eq!(fs.read("/7").await.unwrap(), "two");
}

#[tokio::test(start_paused = true)]
async fn writer_waits_while_its_window_is_full() {
    let (fake, fs) = start().await;
    let bytes = pattern(5 << 20);
    let mut writer = fs.create("/a").await.unwrap().writer(0);
    writer.narrow_window();
    fake.once(" write ", Verdict::Late(std::time::Duration::from_secs(1)));
    assert_eq!(writer.write(&bytes).await.unwrap(), 2 << 20, "one unit is in flight, and one waits");
    writer.write_all(&bytes[2 << 20..]).await.unwrap();
    writer.shutdown().await.unwrap();
    assert!(fake.with(|cluster| cluster.content("/a")) == bytes);
    assert_eq!(fs.attributes("/a").await.unwrap().length, Some(5 << 20));
}

#[tokio::test(start_paused = true)]
async fn file_is_held_until_its_last_hold_ends() {
    let (fake, fs) = start().await;
    let file = fs.create("/a").await.unwrap();
    let first = file.hold().await.unwrap();
    let second = fs.file_by_id(file.id()).hold().await.unwrap();
    first.release().await.unwrap();
    assert_eq!(fake.with(|cluster| cluster.holders.len()), 1);
    second.release().await.unwrap();
    assert!(fake.with(|cluster| cluster.holders.is_empty()));
}

#[tokio::test(start_paused = true)]
async fn dropped_upload_leaves_nothing() {
    let (fake, fs) = start().await;
    let (mut theirs, ours) = tokio::io::duplex(1 << 22);
    theirs.write_all(&pattern(2 << 20)).await.unwrap();
    let second = std::time::Duration::from_secs(1);
    let mut upload = fs.upload("/a", ours).into_future();
    assert!(tokio::time::timeout(second, &mut upload).await.is_err());
    assert_eq!(fake.with(|cluster| cluster.names.len()), 1, "the hidden file");
    drop(upload);
    tokio::time::sleep(second).await;
    assert!(fake.with(|cluster| cluster.names.is_empty()));
}

#[test]
fn manual_shows_the_programs_as_they_are() {
    let manual = include_str!("../../../../docs/use/sdk.md");
    for program in [
        include_str!("../../../examples/quickstart.rs"),
        include_str!("../../../examples/count.rs"),
        include_str!("../../../examples/jobs.rs"),
    ] {
        let code = &program[program.find("\nuse ").unwrap() + 1..];
        assert!(manual.contains(code), "docs/use/sdk.md lacks this program:\n{code}");
    }
}

#[tokio::test(start_paused = true)]
async fn changes_go_alone_if_the_masters_know_no_groups() {
    let (fake, fs) = start().await;
    let paths: Vec<String> = (0..20).map(|number| format!("/{number}")).collect();
    for path in &paths {
        fs.write(path.as_str(), "a").await.unwrap();
    }
    // Calls take time, so that changes wait and form a group.
    fake.judge(|call, _| match call.contains(" change_all") {
        true => Verdict::Refuse(Cause::NotUpgraded { what: "m2 runs an older release".into() }),
        false => Verdict::Late(std::time::Duration::from_millis(2)),
    });
    let count = |call: &str| fake.with(|cluster| cluster.calls(call).len());
    for mode in [0o600, 0o640] {
        let before = count("m1 change ");
        let changes =
            paths.iter().map(|path| fs.change(path.as_str(), Changes::new().mode(mode)).into_future());
        let changed = futures::future::try_join_all(changes).await.unwrap();
        assert!(changed.iter().all(|file| file.mode == mode));
        assert_eq!(count("m1 change ") - before, paths.len());
        assert_eq!(count("m1 change_all"), 1, "the client remembers the refusal");
    }
}

#[tokio::test(start_paused = true)]
async fn existing_directory_keeps_its_mode() {
    let (_fake, fs) = start().await;
    assert_eq!(fs.create_dir("/d").parents().mode(0o700).await.unwrap().mode, 0o700);
    let again = fs.create_dir("/d").parents().mode(0o755).changes(Changes::new().owner(7)).await.unwrap();
    assert_eq!((again.mode, again.owner), (0o700, Some(7)));
}
