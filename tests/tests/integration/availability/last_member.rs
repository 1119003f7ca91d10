//! A server that is left alone, or has lost data, never silently overrules intact copies on servers that return.

use std::time::Duration;

use gfs_tests::{Cluster, Role, Shape};

/// Long enough for the leader to make a grant without the servers that are away.
const ALONE: Duration = Duration::from_secs(6);

#[tokio::test(flavor = "multi_thread")]
async fn damaged_log_does_not_erase_an_append_from_the_others() {
    const LAST: &str = "the last record";
    let mut cluster = Cluster::start(Shape::default()).await.unwrap();
    let client = cluster.connect().await.unwrap();
    let file = client.create("/log").await.unwrap();
    file.append_padded("one, ").await.unwrap();
    file.append_padded(LAST).await.unwrap();
    let servers = cluster.names(Role::Chunkserver);
    servers.iter().for_each(|server| cluster.kill(server).unwrap());
    let path = cluster.data_of(&servers[0]).join("log-00");
    let mut log = std::fs::read(&path).unwrap();
    let at = log.windows(LAST.len()).position(|bytes| bytes == LAST.as_bytes()).unwrap();
    log[at] ^= 1;
    std::fs::write(&path, log).unwrap();
    let whole = format!("one, {LAST}");

    // The second start finds a clean log.
    for _ in 0..2 {
        cluster.restart(&servers[0]).unwrap();
        let reader = cluster.connect().patience(ALONE).await.unwrap();
        if let Ok(early) = reader.read("/log").await {
            assert_eq!(early, whole);
        }
        cluster.kill(&servers[0]).unwrap();
    }
    servers.iter().for_each(|server| cluster.restart(server).unwrap());
    cluster.wait_until_up().await.unwrap();
    assert_eq!(client.read("/log").await.unwrap(), whole);
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_log_does_not_erase_the_last_overwrite_of_a_finished_file() {
    const NEW: &str = "the new bytes";
    let mut cluster = Cluster::start(Shape::default()).await.unwrap();
    let client = cluster.connect().await.unwrap();
    let file = client.create("/hidden").await.unwrap();
    file.write_at(0, "the old bytes").await.unwrap();
    file.write_at(0, NEW).await.unwrap();
    client.rename("/hidden", "/file").final_length(NEW.len() as u64).await.unwrap();
    let servers = cluster.names(Role::Chunkserver);
    servers.iter().for_each(|server| cluster.kill(server).unwrap());
    // A bad sector takes the overwrite and all later records.
    let path = cluster.data_of(&servers[0]).join("log-00");
    let mut log = std::fs::read(&path).unwrap();
    let at = log.windows(NEW.len()).position(|bytes| bytes == NEW.as_bytes()).unwrap();
    log[at..at + 4096].fill(0xff);
    std::fs::write(&path, log).unwrap();

    cluster.restart(&servers[0]).unwrap();
    let reader = cluster.connect().patience(ALONE).await.unwrap();
    if let Ok(early) = reader.read("/file").await {
        assert_eq!(early, NEW);
    }
    servers[1..].iter().for_each(|server| cluster.restart(server).unwrap());
    cluster.wait_until_up().await.unwrap();
    assert_eq!(client.read("/file").await.unwrap(), NEW);
}

#[tokio::test(flavor = "multi_thread")]
async fn lone_primary_publishes_no_write_that_the_others_lack() {
    let mut cluster = Cluster::start(Shape::default()).await.unwrap();
    let client = cluster.connect().patience(ALONE).await.unwrap();
    let mut files = Vec::new();
    for number in 0..9 {
        let file = client.create(format!("/{number}")).await.unwrap();
        file.append_padded("acknowledged").await.unwrap();
        files.push(file);
    }
    let servers = cluster.names(Role::Chunkserver);
    servers[1..].iter().for_each(|server| cluster.pause(server).unwrap());
    let appends = tokio::spawn(async move {
        futures::future::join_all(files.iter().map(|file| file.append_padded("unanswered"))).await
    });
    tokio::time::sleep(Duration::from_millis(700)).await;
    servers[1..].iter().for_each(|server| cluster.kill(server).unwrap());
    assert!(appends.await.unwrap().iter().all(Result::is_err));
    let reader = cluster.connect().await.unwrap();
    for number in 0..9 {
        assert_eq!(reader.read(format!("/{number}")).await.unwrap(), "acknowledged");
    }

    cluster.kill(&servers[0]).unwrap();
    servers[1..].iter().for_each(|server| cluster.restart(server).unwrap());
    for number in 0..9 {
        assert_eq!(reader.read(format!("/{number}")).await.unwrap(), "acknowledged");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn restarted_member_lets_the_others_return_before_it_publishes_a_write() {
    let mut cluster = Cluster::start(Shape::default()).await.unwrap();
    let client = cluster.connect().patience(ALONE).await.unwrap();
    let mut files = Vec::new();
    for number in 0..9 {
        let file = client.create(format!("/{number}")).await.unwrap();
        file.append_padded("acknowledged").await.unwrap();
        files.push(file);
    }
    let servers = cluster.names(Role::Chunkserver);
    servers[1..].iter().for_each(|server| cluster.pause(server).unwrap());
    let appends = tokio::spawn(async move {
        futures::future::join_all(files.iter().map(|file| file.append_padded("unanswered"))).await
    });
    tokio::time::sleep(Duration::from_millis(700)).await;
    servers.iter().for_each(|server| cluster.kill(server).unwrap());
    cluster.restart(&servers[0]).unwrap();
    let reads = (0..9).map(|number| client.read(format!("/{number}")).into_future());
    for early in futures::future::join_all(reads).await.into_iter().flatten() {
        assert_eq!(early, "acknowledged");
    }
    assert!(appends.await.unwrap().iter().all(Result::is_err));

    cluster.kill(&servers[0]).unwrap();
    servers[1..].iter().for_each(|server| cluster.restart(server).unwrap());
    let reader = cluster.connect().await.unwrap();
    for number in 0..9 {
        assert_eq!(reader.read(format!("/{number}")).await.unwrap(), "acknowledged");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn master_keeps_the_changes_that_a_majority_has_lost() {
    let mut cluster = Cluster::start(Shape { masters: 3, ..Shape::default() }).await.unwrap();
    cluster.judge_elsewhere();
    let client = cluster.connect().await.unwrap();
    let [keeper, forgetful, lagging] = &cluster.names(Role::Master)[..] else { panic!("three masters") };
    cluster.kill(lagging).unwrap();
    client.create_dir("/before").await.unwrap();
    let files =
        std::fs::read_dir(cluster.data_of(forgetful).join("log")).unwrap().map(|file| file.unwrap().path());
    let log =
        files.filter(|path| path.extension().is_some_and(|extension| extension == "log")).max().unwrap();
    let length = log.metadata().unwrap().len();
    for number in 0..20 {
        client.create_dir(format!("/{number}")).await.unwrap();
    }
    [keeper, forgetful].into_iter().for_each(|master| cluster.kill(master).unwrap());
    std::fs::File::options().write(true).open(log).unwrap().set_len(length + 20).unwrap();
    [forgetful, lagging].into_iter().for_each(|master| cluster.restart(master).unwrap());
    cluster.connect().await.unwrap().create_dir("/after").await.unwrap();

    // Guard committed_overwritten
    cluster.restart_to_refuse(keeper).unwrap();
    let (_, said) = cluster.wait_for_end(keeper).await.unwrap();
    assert!(said.contains("the leader lacks acknowledged changes"), "{said}");
}
