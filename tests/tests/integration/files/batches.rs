//! Many small files at once: their calls share messages and entries of the log.

use std::collections::BTreeSet;

use futures::stream::{self, StreamExt};
use gfs_client::fs::{ErrorKind, Gfs};
use gfs_tests::{Cluster, Role, Shape, TIMEOUT, eventually};

const AT_ONCE: usize = 32;

fn content(number: usize) -> String {
    format!("file {number} ").repeat(number % 500)
}

/// Makes new files, then reads each and looks for one that is missing.
async fn store_and_check(fs: Gfs, numbers: std::ops::Range<usize>) {
    let write = |number| fs.write(format!("/{number}"), content(number)).only_new().into_future();
    let mut writes = stream::iter(numbers.clone()).map(write).buffer_unordered(AT_ONCE);
    while let Some(written) = writes.next().await {
        written.unwrap();
    }
    let check = |number| {
        let fs = fs.clone();
        async move {
            assert_eq!(fs.read_to_string(format!("/{number}")).await.unwrap(), content(number));
            assert_eq!(fs.attributes(format!("/no-{number}")).await.unwrap_err().kind(), ErrorKind::NotFound);
        }
    };
    stream::iter(numbers).for_each_concurrent(AT_ONCE, check).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn files_of_groups_are_made_once_while_servers_die() {
    let mut cluster =
        Cluster::start(Shape { masters: 3, chunkservers: 4, ..Shape::default() }).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    let storing = tokio::spawn(store_and_check(fs.clone(), 0..1500));
    let until_stored = async |name: &str| {
        eventually(name, TIMEOUT, async || Ok(fs.attributes(name).await?)).await.unwrap();
    };
    until_stored("/100").await;
    let leader = cluster.leader().await.unwrap();
    cluster.kill(&leader).unwrap();
    until_stored("/500").await;
    cluster.kill(&cluster.names(Role::Chunkserver)[0]).unwrap();
    storing.await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn each_file_of_a_group_has_its_line_in_the_audit_log() {
    let cluster = Cluster::start(Shape { masters: 1, closed: true, ..Shape::default() }).await.unwrap();
    store_and_check(cluster.connect().await.unwrap(), 0..200).await;
    let directory = cluster.data_of(&cluster.leader().await.unwrap()).join("audit");
    let all_lines = async || {
        let mut lines = Vec::new();
        for file in std::fs::read_dir(&directory)? {
            for line in std::fs::read_to_string(file?.path())?.lines() {
                lines.push(serde_json::from_str::<serde_json::Value>(line)?);
            }
        }
        lines.retain(|line| line["call"] == "Drafts/Publish" && line["result"] == "ok");
        anyhow::ensure!(lines.len() >= 200, "{} lines", lines.len());
        Ok(lines)
    };
    let lines = eventually("all files are in the audit log", TIMEOUT, all_lines).await.unwrap();
    let different =
        |field: &str| lines.iter().map(|line| line[field].to_string()).collect::<BTreeSet<_>>().len();
    assert_eq!((lines.len(), different("path")), (200, 200));
    assert!(different("index") < 150, "files share entries of the log: {} entries", different("index"));
}
