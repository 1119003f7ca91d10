//! Tests of files, directories and links with their attributes, also with masters of an older release.

use std::time::UNIX_EPOCH;

use gfs_types::id::EntryId;

use super::*;
use crate::{
    At, Attributes, Changes, Condition, Found, Kind, MoveOptions, Names, New, RemoveOptions, Replace,
};
use crate::{Search, UploadOptions};

async fn names(client: &Client, names: Names) -> Vec<String> {
    client.browse_with("/", names).map_ok(|found: Attributes| found.name).try_collect().await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn entry_is_found_by_path_id_and_directory() {
    let (_fake, client) = start().await;
    let directory = client.make("/d", New::directory()).await.unwrap();
    let file =
        client.make((directory.id, "a"), New::file().changes(Changes::new().mode(0o600))).await.unwrap();
    assert_eq!((file.kind, file.mode, file.parent), (Kind::File, 0o600, Some(directory.id)));
    for at in [At::from("/d/a"), file.id.into(), (directory.id, "a").into(), (&file).into()] {
        assert_eq!(client.attributes(&at).await.unwrap().id, file.id, "{at}");
    }
    // An entry keeps its id when it is moved.
    client.rename("/d/a", "/b").await.unwrap();
    assert_eq!(client.attributes(file.id).await.unwrap().id, file.id);
    let missing = client.attributes((directory.id, "a")).await;
    assert!(matches!(missing, Err(Error::NotFound { .. })), "{missing:?}");
}

#[tokio::test(start_paused = true)]
async fn calls_treat_links_as_posix_does() {
    let (fake, client) = start().await;
    put(&client, "/a", b"abc").await.unwrap();
    let link = client.make("/link", New::symlink("/a")).await.unwrap();
    assert_eq!((link.kind, &*link.target), (Kind::Symlink, "/a"));
    assert!(client.attributes("/link").await.unwrap().is_file());
    assert!(client.attributes(At::from("/link").itself()).await.unwrap().is_symlink());
    assert!(client.attributes((EntryId::ROOT, "link")).await.unwrap().is_symlink());
    let mut back = Vec::new();
    assert_eq!(client.download("/link", &mut back, |_| {}).await.unwrap().length, Some(3));
    let refused = client.open_at(&link).await.unwrap_err();
    assert!(matches!(&refused, Error::BadArgument { what } if what.contains("\"/a\"")), "{refused}");
    client.remove("/link", RemoveOptions::new().only_file()).await.unwrap();
    assert_eq!(fake.with(|cluster| cluster.content("/a")), b"abc");
}

#[tokio::test(start_paused = true)]
async fn browsing_returns_only_the_requested_names() {
    let (fake, client) = start().await;
    for name in ["/a", "/b1", "/b2", "/b3", "/b4", "/c"] {
        client.create(name, 0).await.unwrap();
    }
    for is_older in [false, true] {
        fake.with(|cluster| cluster.is_older = is_older);
        assert_eq!(names(&client, Names::new()).await, ["a", "b1", "b2", "b3", "b4", "c"]);
        assert_eq!(names(&client, Names::new().prefix("b")).await, ["b1", "b2", "b3", "b4"]);
        assert_eq!(names(&client, Names::new().prefix("b").after("b2")).await, ["b3", "b4"]);
        assert_eq!(names(&client, Names::new().after("b9")).await, ["c"]);
        assert_eq!(names(&client, Names::new().prefix("x")).await, [""; 0]);
    }
}

#[tokio::test(start_paused = true)]
async fn search_returns_all_pages() {
    let (fake, client) = start().await;
    client.make("/d", New::directory()).await.unwrap();
    for (path, bytes) in [("/d/a", 1), ("/d/b", 100), ("/d/c", 1), ("/d/d", 1), ("/d/e", 100), ("/x", 100)] {
        put(&client, path, &pattern(bytes)).await.unwrap();
    }
    let search = Search::new().name("*").depth_max(3).kind(Kind::File).length_min(50);
    let found: Vec<Found> = client.find("/d", search).try_collect().await.unwrap();
    let found: Vec<_> = found.iter().map(|found| (&*found.path, found.attributes.length)).collect();
    assert_eq!(found, [("/b", Some(100)), ("/e", Some(100))]);
    assert!(fake.with(|cluster| cluster.calls("find name=* depth=3")).len() > 2);
}

#[tokio::test(start_paused = true)]
async fn conditional_calls_fail_if_the_entry_has_changed() {
    let (fake, client) = start().await;
    put(&client, "/a", b"one").await.unwrap();
    put(&client, "/new", b"two").await.unwrap();
    let seen = client.attributes("/a").await.unwrap();
    let changed = client.change("/a", &Changes::new().owner(7).modified(UNIX_EPOCH)).await.unwrap();
    assert_eq!((changed.owner, changed.modified, changed.id), (Some(7), UNIX_EPOCH, seen.id));
    let outdated = Condition::unchanged(&seen);
    let refused = [
        client.move_to("/new", "/a", MoveOptions::new().replace_only(outdated)).await.map(drop),
        client.remove("/a", RemoveOptions::new().only_if(outdated)).await,
        client.change_if("/a", &Changes::new().mode(0), outdated).await.map(drop),
    ];
    assert!(refused.iter().all(Result::is_err), "{refused:?}");
    assert_eq!(fake.with(|cluster| cluster.content("/a")), b"one");
    let options = MoveOptions::new().replace_only(Condition::is(seen.id));
    client.move_to("/new", "/a", options).await.unwrap();
    assert_eq!(fake.with(|cluster| cluster.content("/a")), b"two");
}

#[tokio::test(start_paused = true)]
async fn extended_attributes_are_set_read_and_removed() {
    let (_fake, client) = start().await;
    client.create("/a", 0).await.unwrap();
    client.set_extended("/a", "user.etag", "x", Replace::Never).await.unwrap();
    let refused = client.set_extended("/a", "user.etag", "y", Replace::Never).await;
    assert!(matches!(refused, Err(Error::AlreadyExists { .. })), "{refused:?}");
    client.set_extended("/a", "user.etag", "z", Replace::Always).await.unwrap();
    client.set_extended("/a", "user.type", "text", Replace::Allowed).await.unwrap();
    assert_eq!(client.extended_value("/a", "user.etag").await.unwrap().unwrap(), "z");
    client.remove_extended("/a", "user.etag").await.unwrap();
    assert_eq!(client.extended("/a").await.unwrap().into_keys().collect::<Vec<_>>(), ["user.type"]);
    assert!(matches!(client.remove_extended("/a", "user.etag").await, Err(Error::NotFound { .. })));
    assert_eq!(client.extended_value("/a", "user.etag").await.unwrap(), None);
}

#[tokio::test(start_paused = true)]
async fn deleted_file_stays_writable_while_held() {
    let (fake, client) = start().await;
    let file = client.create("/a", 0).await.unwrap();
    let held = file.hold().await.unwrap();
    let again = file.hold().await.unwrap();
    assert_eq!(fake.with(|cluster| cluster.calls(" hold ").len()), 1);
    client.delete("/a").await.unwrap();
    held.write_at(0, "abc".into()).await.unwrap();
    held.release().await.unwrap();
    assert_eq!(fake.with(|cluster| cluster.holders.len()), 1, "the second hold is still there");
    // The client's new session must hold the file before the masters forget the old session.
    fake.with(|cluster| cluster.expired.insert(1));
    client.create("/b", 0).await.unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    fake.with(|cluster| cluster.holders.retain(|(client, _)| *client != 1));
    assert_eq!(fake.with(|cluster| cluster.holders.clone()), [(2, file.id().raw())].into());
    again.write_at(CHUNK_BYTES.into(), "def".into()).await.unwrap();
    // The session stays open as long as a file is held.
    client.close().await;
    drop(again);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(fake.with(|cluster| cluster.holders.is_empty() && cluster.calls("close_session").is_empty()));
    let refused = client.file_by_id(file.id()).write_at(0, "x".into()).await;
    assert!(matches!(refused, Err(Error::NotFound { .. })), "{refused:?}");
}

#[tokio::test(start_paused = true)]
async fn older_masters_serve_basic_file_calls() {
    let (fake, client) = start().await;
    fake.with(|cluster| cluster.is_older = true);
    client.make("/d", New::directory()).await.unwrap();
    let made = client.make("/a", New::file().changes(Changes::new().replication(2))).await.unwrap();
    let moved = client.move_to("/a", "/b", MoveOptions::new()).await.unwrap();
    assert_eq!((moved.id, &*moved.name, moved.mode, moved.change), (made.id, "b", 0o644, 0));
    let options = UploadOptions::new().replace(true);
    let stored = client.upload(&b"abc"[..], "/b", options, |_| {}).await.unwrap();
    assert_eq!((stored.length, client.open_at("/b").await.unwrap().0.len().await), (Some(3), Ok(3)));
    assert_eq!(client.truncate("/b", 5).await.unwrap().id, stored.id);
    assert_eq!(fake.with(|cluster| cluster.content("/b")), b"abc\0\0");
    client.remove("/b", RemoveOptions::new()).await.unwrap();

    client.create("/c", 0).await.unwrap();
    let mode = Changes::new().mode(0o600);
    let refused = [
        client.attributes((EntryId::ROOT, "c")).await.map(drop),
        client.make("/link", New::symlink("/c")).await.map(drop),
        client.make("/e", New::file().changes(mode.clone())).await.map(drop),
        client.remove("/c", RemoveOptions::new().only_if(Condition::is(made.id))).await,
        client.move_to("/c", "/e", MoveOptions::new().changes(mode.clone())).await.map(drop),
        client.change("/c", &mode).await.map(drop),
        client.truncate("/c", 0).await.map(drop),
        client.usage("/").await.map(drop),
    ];
    for refused in refused {
        let error = refused.unwrap_err().to_string();
        assert_eq!(error, "the masters are older than this client: upgrade them");
    }
    assert_eq!(names(&client, Names::new()).await, ["c", "d"], "nothing was changed");
}
