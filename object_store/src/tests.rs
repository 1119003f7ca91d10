//! The integration tests of `object_store`, and what they leave open, on real clusters.

use std::time::Duration;

use futures::TryStreamExt;
use gfs_client::fs::{self, ErrorKind, Gfs};
use gfs_tests::{Cluster, Shape, eventually};

use super::api::path::Path;
use super::api::{
    Attribute, Attributes, Error, GetOptions, ObjectStore, ObjectStoreExt, PutMode, PutOptions,
    UpdateVersion, integration,
};
use crate::GfsStore;

async fn start() -> (Cluster, Gfs) {
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    (cluster, fs)
}

async fn sizes(store: &GfsStore) -> Vec<(String, u64)> {
    store.list(None).map_ok(|meta| (meta.location.to_string(), meta.size)).try_collect().await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn integration_tests_of_whole_objects_pass() {
    let (_cluster, fs) = start().await;
    let store = GfsStore::new(fs);
    integration::put_get_delete_list(&store).await;
    integration::put_get_attributes(&store).await;
    integration::get_opts(&store).await;
    integration::put_opts(&store, true).await;
    integration::list_uses_directories_correctly(&store).await;
    integration::list_with_delimiter(&store).await;
    integration::list_with_offset_exclusivity(&store).await;
    integration::rename_and_copy(&store).await;
    integration::copy_if_not_exists(&store).await;
    integration::copy_rename_nonexistent_object(&store).await;
    let missing = integration::get_nonexistent_object(&store, None).await;
    assert!(matches!(missing, Err(Error::NotFound { .. })), "{missing:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn integration_tests_of_uploads_in_parts_pass() {
    let (_cluster, fs) = start().await;
    let store = GfsStore::new(fs).with_root("/not/there/yet/");
    integration::stream_get(&store).await;
    integration::multipart_race_condition(&store, true).await;
    integration::multipart_out_of_order(&store).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_are_the_files_below_the_root() {
    let (_cluster, fs) = start().await;
    let store = GfsStore::new(fs.clone()).with_root("/lake");
    store.put(&"a/b".into(), "text".into()).await.unwrap();
    assert_eq!(fs.read_to_string("/lake/a/b").await.unwrap(), "text");

    fs.write("/outside", "").await.unwrap();
    fs.symlink("a/b", "/lake/link").await.unwrap();
    let growing = fs.create("/lake/growing").await.unwrap();
    growing.append("12345").await.unwrap();
    assert_eq!(sizes(&store).await, [("a/b".to_owned(), 4), ("growing".to_owned(), 5)]);
    let ranges = store.get_ranges(&"growing".into(), &[3..9, 0..1]).await.unwrap();
    assert_eq!(ranges, ["45", "1"]);
    store.get_ranges(&"growing".into(), &[0..1, 5..6]).await.unwrap_err();

    let (directory, other) = (Path::from("a"), Path::from("other"));
    let refused = [
        store.copy(&directory, &other).await,
        store.rename(&directory, &other).await,
        store.delete(&directory).await,
        store.head(&"a/b/c".into()).await.map(drop),
    ];
    assert!(refused.iter().all(|result| matches!(result, Err(Error::NotFound { .. }))), "{refused:?}");
    let taken = store.rename_if_not_exists(&"growing".into(), &"a/b".into()).await;
    assert!(matches!(&taken, Err(Error::AlreadyExists { path, .. }) if path == "a/b"), "{taken:?}");
    let old = store.get_opts(&"a/b".into(), GetOptions::new().with_version(Some("1"))).await;
    assert!(matches!(old, Err(Error::NotSupported { .. })), "{old:?}");

    let Err(Error::Generic { source, .. }) = store.put(&"a/b/c".into(), "".into()).await else { panic!() };
    assert_eq!(source.downcast_ref::<fs::Error>().unwrap().kind(), ErrorKind::WrongType);
}

#[tokio::test(flavor = "multi_thread")]
async fn update_notices_writes_and_drops_old_attributes() {
    let (_cluster, fs) = start().await;
    let store = GfsStore::new(fs.clone());
    let location = Path::from("table");
    let update = |seen: UpdateVersion| PutOptions::from(PutMode::Update(seen));
    let attributes = Attributes::from_iter([(Attribute::ContentType, "text/plain")]);

    // The masters hear of the writes of an upload later. That must not change the tag.
    let mut upload = store.put_multipart_opts(&location, attributes.into()).await.unwrap();
    upload.put_part(vec![7; 3 << 20].into()).await.unwrap();
    let first = upload.complete().await.unwrap();
    let second = store.put_opts(&location, "two".into(), update(first.into())).await.unwrap();
    assert!(store.get(&location).await.unwrap().attributes.is_empty());

    fs.open("/table").await.unwrap().write_at(0, "T").await.unwrap();
    let foreign = UpdateVersion { e_tag: Some("of another store".into()), version: None };
    for seen in [second.into(), foreign] {
        let refused = store.put_opts(&location, "three".into(), update(seen)).await;
        assert!(matches!(refused, Err(Error::Precondition { .. })), "{refused:?}");
    }
    assert_eq!(fs.read_to_string("/table").await.unwrap(), "Two");
}

#[tokio::test(flavor = "multi_thread")]
async fn upload_with_a_missing_part_is_never_completed() {
    let (_cluster, fs) = start().await;
    let store = GfsStore::new(fs.clone());
    let mut upload = store.put_multipart(&"a".into()).await.unwrap();
    drop(upload.put_part("lost".into()));
    upload.put_part("written".into()).await.unwrap();
    let refused = upload.complete().await.unwrap_err();
    assert!(refused.to_string().contains("lacks 1 of its parts"), "{refused}");
    assert_eq!(fs.list("/").await.unwrap().len(), 1);

    upload.abort().await.unwrap();
    assert_eq!(fs.list("/").await.unwrap(), []);
    upload.put_part("late".into()).await.unwrap_err();
}

#[tokio::test(flavor = "multi_thread")]
async fn replaced_objects_keep_their_mode_and_owner() {
    let (_cluster, fs) = start().await;
    let store = GfsStore::new(fs.clone());
    let (private, public) = (Path::from("private"), Path::from("public"));
    for way in ["put", "parts", "copy", "rename"] {
        let attributes = Attributes::from_iter([(Attribute::ContentType, "text/old")]);
        store.put_opts(&private, "old".into(), attributes.into()).await.unwrap();
        fs.change("/private", fs::Changes::new().mode(0o640).owner(7).group(8)).await.unwrap();
        store.put(&public, way.into()).await.unwrap();
        match way {
            "put" => drop(store.put(&private, way.into()).await.unwrap()),
            "parts" => {
                let mut upload = store.put_multipart(&private).await.unwrap();
                upload.put_part(way.into()).await.unwrap();
                upload.complete().await.unwrap();
            }
            "copy" => store.copy(&public, &private).await.unwrap(),
            _ => store.rename(&public, &private).await.unwrap(),
        }
        let file = fs.attributes("/private").await.unwrap();
        assert_eq!((file.mode, file.owner, file.group), (0o640, Some(7), Some(8)), "{way}");
        let got = store.get(&private).await.unwrap();
        assert!(got.attributes.is_empty(), "{way}");
        assert_eq!(got.bytes().await.unwrap(), way);
    }
    assert_eq!(fs.list("/").await.unwrap().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn list_with_offset_has_exactly_the_later_objects() {
    let (_cluster, fs) = start().await;
    let store = GfsStore::new(fs);
    let mut names = ["d/a/x", "d/a-b/x", "d/a-b.c", "d/a.txt", "d/b/c/x", "d/b/c.d/x", "d/b0", "e"];
    names.sort_unstable();
    for name in names {
        store.put(&name.into(), "".into()).await.unwrap();
    }
    for prefix in ["", "d", "d/b"] {
        for offset in names.into_iter().chain(["", "c", "d", "d/a", "d/a-", "d/b/c.d", "d/b0/x", "d/.a", "z"])
        {
            let listed = store.list_with_offset(Some(&prefix.into()), &offset.into());
            let mut listed: Vec<_> =
                listed.map_ok(|meta| meta.location.to_string()).try_collect().await.unwrap();
            listed.sort();
            let is_wanted = |name: &&str| *name > offset && Path::from(*name).prefix_matches(&prefix.into());
            assert_eq!(
                listed,
                names.into_iter().filter(is_wanted).collect::<Vec<_>>(),
                "{prefix} after {offset}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_are_read_and_listed_while_replaced() {
    let (_cluster, fs) = start().await;
    fs.create_dir("/lake").changes(fs::Changes::new().trash(Duration::ZERO)).await.unwrap();
    let store = GfsStore::new(fs.clone()).with_root("/lake");
    let location = Path::from("table");
    store.put(&location, vec![0; 20 << 20].into()).await.unwrap();
    let stream = store.get(&location).await.unwrap();
    let old = fs.attributes("/lake/table").await.unwrap().id;
    let replacing = async {
        for round in 1..=30 {
            store.put(&location, vec![round; 100].into()).await.unwrap();
        }
    };
    let reading = async {
        loop {
            let ranges = store.get_ranges(&location, &[0..1, 99..100]).await.unwrap();
            assert_eq!(ranges[0], ranges[1]);
            assert_eq!(sizes(&store).await.len(), 1);
            if ranges[0][0] == 30 {
                break;
            }
        }
    };
    tokio::join!(replacing, reading);
    let is_collected = async || {
        let left = fs.trash("/lake").await?;
        anyhow::ensure!(left.len() <= 1, "{left:?}");
        Ok(())
    };
    eventually("the trash is emptied", Duration::from_secs(60), is_collected).await.unwrap();
    assert!(fs.attributes(old).await.is_ok(), "the stream holds its file");
    assert!(stream.bytes().await.unwrap() == vec![0; 20 << 20]);
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_are_copied_and_renamed_across_volumes() {
    let (mut cluster, fs) = start().await;
    cluster.add_volume("/volume", 1).await.unwrap();
    let store = GfsStore::new(fs.clone());
    let [outside, inside, taken, back] = ["a", "volume/d/b", "volume/taken", "e/back"].map(Path::from);
    let content: Vec<u8> = (0..=250).cycle().take(3 << 20).collect();
    let attributes = Attributes::from_iter([(Attribute::ContentType, "text/plain")]);
    store.put_opts(&outside, content.clone().into(), attributes.clone().into()).await.unwrap();
    fs.write("/volume/taken", "old").mode(0o640).await.unwrap();

    for refused in
        [store.copy_if_not_exists(&outside, &taken).await, store.rename_if_not_exists(&outside, &taken).await]
    {
        assert!(matches!(refused, Err(Error::AlreadyExists { .. })), "{refused:?}");
    }
    store.copy_if_not_exists(&outside, &inside).await.unwrap();
    store.rename(&outside, &taken).await.unwrap();
    store.rename_if_not_exists(&inside, &back).await.unwrap();

    assert_eq!(sizes(&store).await, [("e/back".to_owned(), 3 << 20), ("volume/taken".to_owned(), 3 << 20)]);
    assert_eq!(fs.attributes("/volume/taken").await.unwrap().mode, 0o640);
    for location in [back, taken] {
        let got = store.get(&location).await.unwrap();
        assert_eq!(got.attributes, attributes);
        assert!(got.bytes().await.unwrap() == content, "{location}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_objects_outlast_client_and_servers() {
    let (mut cluster, fs) = start().await;
    let (names, large) = (["put", "create", "parts", "copy", "rename"], "new".repeat(800_000));
    for name in names {
        let call = async |fs: &Gfs| {
            let (store, path, source) = (GfsStore::new(fs.clone()), Path::from(name), Path::from("source"));
            store.put(&source, large.clone().into()).await.unwrap();
            match name {
                "put" => _ = store.put(&path, large.clone().into()).await.unwrap(),
                "create" => {
                    _ = store.put_opts(&path, large.clone().into(), PutMode::Create.into()).await.unwrap()
                }
                "copy" => store.copy(&source, &path).await.unwrap(),
                "rename" => store.rename(&source, &path).await.unwrap(),
                _ => {
                    let mut upload = store.put_multipart(&path).await.unwrap();
                    for part in large.as_bytes().chunks(1_000_000) {
                        upload.put_part(part.to_vec().into()).await.unwrap();
                    }
                    upload.complete().await.unwrap();
                }
            }
            store
        };
        cluster.call_and_freeze(call).unwrap();
    }
    cluster.kill_all().unwrap();
    cluster.restart_all().unwrap();
    cluster.wait_until_up().await.unwrap();
    for name in names {
        assert!(fs.read(format!("/{name}")).await.unwrap() == large, "{name}");
    }
}
