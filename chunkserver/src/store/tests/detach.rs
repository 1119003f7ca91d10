//! Tests of directories that go from one server to another.

use super::*;

const CLUSTER: ClusterId = ClusterId::from_bytes([1; 16]);

fn open(files: &Arc<dyn Files>, directories: &[&str], seed: u64) -> Result<Store> {
    let directories: Vec<PathBuf> = directories.iter().map(PathBuf::from).collect();
    Store::open(&directories, options(), files.clone(), &SeededRandom::new(seed))
}
/// Makes the directory of a server, with replicas of chunk 9 and of the chunk with the server's number.
fn make_server(files: &Arc<dyn Files>, directory: &str, cluster: ClusterId, server: u64) -> Identity {
    let store = open(files, &[directory], server).unwrap();
    store.set_identity(cluster, ServerId::from_raw(server)).unwrap();
    store.allow_packs().unwrap();
    [server, 9].iter().for_each(|chunk| packs::put(&store, *chunk, &pattern(100, *chunk)).unwrap());
    store.identity()
}
fn detach_at(files: &Arc<dyn Files>, directory: &str) -> Result<()> {
    detach(&**files, directory.as_ref(), &SeededRandom::new(77), || Ok(()))
}

#[test]
fn detached_directory_joins_another_server() {
    let (_, files) = memory();
    make_server(&files, "/a", CLUSTER, 1);
    let heir = make_server(&files, "/b", CLUSTER, 2);
    assert!(open(&files, &["/a", "/b"], 3).unwrap_err().to_string().contains("gfs detach-disk"));
    detach_at(&files, "/a").unwrap();
    let store = open(&files, &["/a", "/b"], 4).unwrap();
    assert_eq!((store.identity(), store.disks().iter().map(|disk| disk.chunks).sum()), (heir, 3));
    assert!([1, 2, 9].iter().all(|chunk| whole(&store, handle(*chunk)) == Ok(pattern(100, *chunk))));
    drop(store);
    assert_eq!(open(&files, &["/a"], 5).unwrap().identity(), heir);
}

#[test]
fn detached_directory_alone_is_a_new_server_of_its_cluster() {
    let (_, files) = memory();
    let other = ClusterId::from_bytes([2; 16]);
    let old = make_server(&files, "/a", CLUSTER, 1);
    make_server(&files, "/b", other, 2);
    detach_at(&files, "/a").unwrap();
    for directories in [["/a", "/b"], ["/b", "/a"]] {
        assert!(open(&files, &directories, 3).unwrap_err().to_string().contains("another cluster"));
    }
    let store = open(&files, &["/a"], 4).unwrap();
    let new = store.identity();
    assert_eq!((new.uuid == old.uuid, new.registered, new.cluster), (false, None, Some(CLUSTER)));
    assert!(matches!(store.set_identity(other, ServerId::from_raw(3)), Err(Error::WrongDirectory { .. })));
    store.set_identity(CLUSTER, ServerId::from_raw(3)).unwrap();
    assert_eq!(store.list().len(), 2);
}

#[test]
fn only_an_idle_directory_of_a_server_is_detached() {
    let (memory, files) = memory();
    let identity = make_server(&files, "/a", CLUSTER, 1);
    let store = open(&files, &["/a"], 2).unwrap();
    let paths = memory.paths();
    assert!(matches!(detach_at(&files, "/a"), Err(Error::Locked { .. })));
    assert!(matches!(detach_at(&files, "/a/chunks"), Err(Error::WrongDirectory { .. })));
    assert_eq!(memory.paths(), paths);
    drop(store);
    assert_eq!(open(&files, &["/a"], 3).unwrap().identity(), identity);
}
