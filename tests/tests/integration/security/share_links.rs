//! Share links through the SDK and the shell: what they reach, what they outlive, and what ends them.

use std::sync::Arc;
use std::time::Duration;

use gfs_client::fs::{ErrorKind, Gfs, LinkSecret, NewShareLink, SharedFile};
use gfs_proto::access::token_net;
use gfs_proto::leader::Master;
use gfs_proto::net::{self, TcpNet};
use gfs_proto::pb;
use gfs_tests::{Cluster, Shape, TIMEOUT, eventually, set_code, wait_until_coded};

use crate::security::audit_and_backups::audit_text;
use crate::security::authentication::{Person, closed, json_of, operate};
use crate::security::rotation::restore;
use crate::{json_lines, printed};

const HOUR: Duration = Duration::from_secs(3600);

fn content() -> Vec<u8> {
    (0..2_700_000_u32).map(|at| (at % 251).to_le_bytes()[0]).collect()
}

async fn write_and_share(fs: &Gfs, path: &str) -> NewShareLink {
    fs.write(path, content()).parents().await.unwrap();
    fs.share(path, HOUR).await.unwrap()
}

/// Whether the link gives the content that was shared. It must not give another one.
async fn works(cluster: &Cluster, link: &LinkSecret) -> bool {
    let download =
        async { SharedFile::open(&cluster.masters(), link, TIMEOUT).await?.read_at(0, usize::MAX).await };
    match download.await {
        Ok(bytes) => assert!(bytes == content(), "{} other bytes", bytes.len()),
        Err(error) if error.kind() == ErrorKind::NotFound => return false,
        Err(error) => panic!("{error}"),
    }
    true
}

#[tokio::test(flavor = "multi_thread")]
async fn link_outlives_restarts_snapshots_and_coding() {
    let mut cluster = Cluster::start(Shape { chunkservers: 4, ..closed() }).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    let shared = write_and_share(&fs, "/cold/file").await;
    operate(&cluster, &["snapshot", "/cold/file", "/copy"]);
    fs.open("/copy").await.unwrap().write_at(0, "other").await.unwrap();
    operate(&cluster, &["rm", "/copy"]);
    assert!(works(&cluster, &shared.secret).await);
    cluster.kill_all().unwrap();
    cluster.restart_all().unwrap();
    cluster.wait_until_up().await.unwrap();
    assert!(works(&cluster, &shared.secret).await);

    let coded = write_and_share(&fs, "/colder/file").await;
    set_code(&fs, "/colder", "2+2".parse().unwrap()).await.unwrap();
    wait_until_coded(&fs, "/colder/file").await.unwrap();
    assert!(works(&cluster, &coded.secret).await);
    fs.open("/colder/file").await.unwrap().write_at(0, "other").await.unwrap();
    assert!(!works(&cluster, &coded.secret).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn running_download_gets_no_byte_of_a_later_write() {
    let mut cluster = Cluster::start(closed()).await.unwrap();
    cluster.add_volume("/volume", 1).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    for path in ["/directory/file", "/volume/directory/file"] {
        fs.write(path, content()).parents().await.unwrap();
        // This writer has a lease from before the link.
        let writer = fs.open(path).await.unwrap();
        writer.write_at(0, content()[..9].to_vec()).await.unwrap();
        let shared = fs.share(path, HOUR).await.unwrap();
        assert!(works(&cluster, &shared.secret).await, "{path}");
        let download = SharedFile::open(&cluster.masters(), &shared.secret, TIMEOUT).await.unwrap();
        download.read_at(0, 9).await.unwrap();
        writer.write_at(0, "internal").await.unwrap();
        let refusal = download.read_at(0, 9).await.expect_err("guard link_serves_new_content");
        assert_eq!(refusal.kind(), ErrorKind::NotFound);
        assert_eq!(fs.share_links("/").await.unwrap(), []);

        let shared = write_and_share(&fs, path).await;
        let directory = path.trim_end_matches("/file");
        fs.rename(directory, format!("{directory}-renamed")).await.unwrap();
        fs.rename(format!("{directory}-renamed"), directory).await.unwrap();
        assert!(!works(&cluster, &shared.secret).await, "{path}");

        let shared = write_and_share(&fs, path).await;
        operate(
            &cluster,
            &["share", "revoke", &format!("https://ui.test/shared/{}/file", shared.secret.to_text())],
        );
        assert!(!works(&cluster, &shared.secret).await, "{path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn link_locates_only_its_own_file() {
    let cluster = Cluster::start(closed()).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    let shared = write_and_share(&fs, "/shared").await;
    fs.write("/secret", "secret").await.unwrap();
    let net = token_net(Arc::new(TcpNet), vec![shared.secret.to_token()], None).unwrap();
    let mut master = Master::new(net::channel(net, &cluster.masters()[0], TIMEOUT).unwrap());
    let mut handles = Vec::new();
    for path in ["/shared", "/secret"] {
        let file = fs.attributes(path).await.unwrap().id.raw();
        let located = master.locate(pb::LocateRequest { file, count: 1, ..Default::default() }).await;
        handles.push(located.unwrap().into_inner().chunks[0].handle);
    }
    assert_eq!(handles[0], handles[1], "guard link_reads_other_files");
}

#[tokio::test(flavor = "multi_thread")]
async fn links_are_listed_revoked_audited_and_turned_off() {
    let cluster = Cluster::start(closed()).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    let [owner, maker, other] = [("owner", "1001"), ("maker", "1002"), ("other", "1003")]
        .map(|(name, uid)| Person::with_token(&cluster, name, &["--uid", uid]));
    fs.write("/offer", content()).await.unwrap();
    operate(&cluster, &["chown", "1001", "/offer"]);
    let as_maker = Gfs::connect(cluster.masters()).token_file(maker.token_file()).await.unwrap();
    let shared = as_maker.share("/offer", HOUR).await.unwrap();
    let id = shared.link.id.as_str();
    assert!(works(&cluster, &shared.secret).await);

    let counts = [&owner, &maker, &other].map(|one| json_lines(&one.run(&["share", "list", "--json"])).len());
    assert_eq!(counts, [1, 1, 0]);
    assert_eq!(other.run(&["share", "revoke", id]).status.code(), Some(3));
    printed(&owner.run(&["chmod", "600", "/offer"]));
    assert_eq!(json_of(&cluster, &["share", "list"])["paused"], "maker can't read the file");
    assert!(!works(&cluster, &shared.secret).await);
    printed(&owner.run(&["chmod", "644", "/offer"]));
    assert!(works(&cluster, &shared.secret).await);
    printed(&owner.run(&["share", "revoke", id]));
    assert!(!works(&cluster, &shared.secret).await);

    let has_all = async || {
        let text = audit_text(&cluster);
        for (call, user) in [("AddLink", "maker"), ("OpenLink", "maker"), ("RevokeLink", "owner")] {
            let is_it = |line: &str| [call, user, id, "/offer"].iter().all(|part| line.contains(part));
            anyhow::ensure!(text.lines().any(is_it), "no {call} in {text}");
        }
        Ok(text)
    };
    let log = eventually("the audit log has the link", TIMEOUT, has_all).await.unwrap();
    assert!(!log.contains(&shared.secret.to_text()[..40]));

    let other_file = fs.write("/other", "other").await.unwrap().id;
    assert_eq!(fs.share("/offer", HOUR).id(other_file).await.unwrap_err().kind(), ErrorKind::NotFound);
    let second = as_maker.share(shared.link.file, HOUR).await.unwrap();
    operate(&cluster, &["access", "share-links", "off"]);
    assert_eq!(fs.share("/offer", HOUR).await.unwrap_err().kind(), ErrorKind::PermissionDenied);
    operate(&cluster, &["access", "share-links", "on"]);
    assert!(!works(&cluster, &second.secret).await);
    assert_eq!(fs.share("/offer", 169 * HOUR).await.unwrap_err().kind(), ErrorKind::InvalidInput);
    let short = fs.share("/offer", Duration::from_secs(1)).await.unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(!works(&cluster, &short.secret).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_brings_no_revoked_link_back() {
    let mut cluster = Cluster::start(closed()).await.unwrap();
    let shared = write_and_share(&cluster.connect().await.unwrap(), "/file").await;
    let backup = cluster.directory().join("backup").display().to_string();
    operate(&cluster, &["backup", &backup, "--unencrypted"]);
    operate(&cluster, &["share", "revoke", &shared.link.id]);
    restore(&mut cluster, &backup, &[]);
    cluster.wait_until_up().await.unwrap();
    assert_eq!(operate(&cluster, &["share", "list"]), "");
    assert!(!works(&cluster, &shared.secret).await);
}
