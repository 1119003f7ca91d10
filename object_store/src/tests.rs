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
    upload.put_part("late".into()).await.unwrap_err();
    let is_removed = async || {
        let left = fs.list("/").await?;
        anyhow::ensure!(left.is_empty(), "{left:?}");
        Ok(())
    };
    eventually("the hidden file is removed", Duration::from_secs(30), is_removed).await.unwrap();
}
