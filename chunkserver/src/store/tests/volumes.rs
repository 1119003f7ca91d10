//! Tests of the list of volumes in the identity of each directory.

use gfs_proto::path::FilePath;
use gfs_proto::volume::{Group, Volume, VolumeState};

use super::*;

const CLUSTER: ClusterId = ClusterId::from_bytes([1; 16]);

fn volume(number: u32, cluster: u8) -> Volume {
    Volume {
        group: Group::from_number(number).unwrap(),
        path: FilePath::parse(&format!("/vol{number}")).unwrap(),
        cluster: ClusterId::from_bytes([cluster; 16]),
        masters: vec!["m:7000".to_owned()],
        state: VolumeState::Serving,
        serial: 1,
    }
}
fn open(files: &Arc<dyn Files>, directories: &[&str], seed: u64) -> Result<Store> {
    let directories: Vec<PathBuf> = directories.iter().map(PathBuf::from).collect();
    let options = Options { add_directories: true, ..options() };
    Store::open(&directories, options, files.clone(), &SeededRandom::new(seed))
}
fn make_server(files: &Arc<dyn Files>, directories: &[&str], server: u64) -> Store {
    let store = open(files, directories, server).unwrap();
    store.set_identity(CLUSTER, ServerId::from_raw(server)).unwrap();
    store
}

#[test]
fn identity_has_golden_bytes_with_and_without_volumes() {
    let uuid = |byte| Uuid::from_bytes([byte; 16]);
    let mut identity = IdentityFile::new(uuid(2), uuid(3), Some((CLUSTER, ServerId::from_raw(4))));
    identity.allows_packs = true;
    let without = identity.encode().unwrap();
    identity.volumes = vec![volume(1, 5), Volume { state: VolumeState::Lost, ..volume(63, 6) }];
    let with = identity.encode().unwrap();
    expect_test::expect![[r#"
        gfs-chunkserver 3 e2be6ddc
        {"uuid":"02020202020202020202020202020202","directory":"03030303030303030303030303030303","cluster":"01010101010101010101010101010101","server":4,"number":0}
        gfs-chunkserver 4 97eb3879
        {"uuid":"02020202020202020202020202020202","directory":"03030303030303030303030303030303","cluster":"01010101010101010101010101010101","server":4,"number":0,"volumes":[{"number":1,"cluster":"05050505050505050505050505050505","path":"/vol1","masters":["m:7000"],"state":1,"serial":1},{"number":63,"cluster":"06060606060606060606060606060606","path":"/vol63","masters":["m:7000"],"state":4,"serial":1}]}
    "#]]
    .assert_eq(&format!("{without}{with}"));
    let parse = |text: &str| IdentityFile::parse(&directory(), text.as_bytes());
    assert_eq!(parse(&with), Ok(identity.clone()));
    // The checksum does not cover the format.
    for wrong in [with.replacen(" 4 ", " 3 ", 1), without.replacen(" 3 ", " 4 ", 1)] {
        assert!(matches!(parse(&wrong), Err(Error::Damaged { .. })), "{wrong}");
    }
    identity.volumes = vec![volume(1, 5), volume(1, 6)];
    assert!(matches!(parse(&identity.encode().unwrap()), Err(Error::Damaged { .. })));
}

#[test]
fn format_rises_only_with_the_first_volume() {
    let (memory, files) = memory();
    let format = || memory.file_content("/a/identity".as_ref()).unwrap()[16];
    let store = make_server(&files, &["/a"], 1);
    store.allow_packs().unwrap();
    store.store_volumes(&[]).unwrap();
    assert_eq!(format(), b'3');
    store.store_volumes(&[volume(1, 5)]).unwrap();
    assert_eq!(format(), b'4');
    memory.cut_power(&SeededRandom::new(1));
    drop(store);
    assert_eq!(open(&files, &["/a"], 2).unwrap().volumes(), [volume(1, 5)]);
}

#[test]
fn stored_volume_keeps_its_number_and_cluster_id() {
    let (_, files) = memory();
    let store = make_server(&files, &["/a"], 1);
    store.store_volumes(&[volume(1, 5)]).unwrap();
    for wrong in [vec![volume(1, 6)], vec![volume(2, 5)], Vec::new()] {
        assert!(matches!(store.store_volumes(&wrong), Err(Error::WrongDirectory { .. })));
    }
    store.allow_packs().unwrap();
    drop(store);
    assert_eq!(open(&files, &["/a"], 2).unwrap().volumes(), [volume(1, 5)]);
}

#[test]
fn longest_list_of_volumes_is_read_back() {
    let (_, files) = memory();
    let address = "\u{1}".repeat(gfs_proto::size::ADDRESS_BYTES_MAX);
    let long = |number| Volume { masters: vec![address.clone(); VOLUME_MASTERS_MAX], ..volume(number, 5) };
    let volumes: Vec<_> = (1..=gfs_proto::volume::VOLUMES_MAX).map(long).collect();
    make_server(&files, &["/a"], 1).store_volumes(&volumes).unwrap();
    assert!(open(&files, &["/a"], 2).unwrap().has_exactly_these_volumes(&volumes));
}

#[test]
fn added_and_returning_disks_get_all_volumes() {
    let (_, files) = memory();
    make_server(&files, &["/a", "/away"], 1).store_volumes(&[volume(1, 5)]).unwrap();
    let moved = Volume { masters: vec!["new:7000".to_owned()], serial: 2, ..volume(1, 5) };
    open(&files, &["/a"], 2).unwrap().store_volumes(&[moved.clone(), volume(2, 6)]).unwrap();
    drop(open(&files, &["/away", "/new", "/a"], 3).unwrap());
    for (seed, alone) in (4..).zip(["/a", "/away", "/new"]) {
        let store = open(&files, &[alone], seed).unwrap();
        assert_eq!(store.volumes(), [moved.clone(), volume(2, 6)], "{alone}");
        packs::put(&store, 1, &pattern(100, 1)).unwrap();
    }
}

#[test]
fn volume_counts_as_stored_once_no_working_disk_lacks_it() {
    let (_, files) = memory();
    let store = make_server(&files, &["/a", "/b", "/c"], 1);
    store.set_hanging(1, true);
    store.fail_hanging_disk(2);
    assert!(matches!(store.store_volumes(&[volume(1, 5)]), Err(Error::DiskHangs { .. })));
    assert!(!store.has_volume_on_all_disks(&volume(1, 5)), "the disk may answer again, and take replicas");
    store.set_hanging(1, false);
    store.store_volumes(&[volume(1, 5)]).unwrap();
    assert!(store.has_volume_on_all_disks(&volume(1, 5)) && !store.has_volume_on_all_disks(&volume(1, 6)));
}

#[test]
fn detached_directory_brings_its_volumes_unless_they_clash() {
    let (_, files) = memory();
    make_server(&files, &["/a"], 1).store_volumes(&[volume(1, 5)]).unwrap();
    make_server(&files, &["/b"], 2).store_volumes(&[volume(2, 6)]).unwrap();
    make_server(&files, &["/c"], 3).store_volumes(&[volume(1, 7)]).unwrap();
    detach(&*files, "/a".as_ref(), &SeededRandom::new(77), || Ok(())).unwrap();
    let clash = open(&files, &["/c", "/a"], 4).unwrap_err().to_string();
    assert!(clash.contains("another volume under this number"), "{clash}");
    assert!(open(&files, &["/b", "/a"], 5).unwrap().has_exactly_these_volumes(&[volume(1, 5), volume(2, 6)]));
}
