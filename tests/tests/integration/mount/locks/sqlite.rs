//! One SQLite database on two hosts.

use gfs_tests::{Cluster, Mounted, Need, Shape, require};

use super::mount;
use super::program::Program;

fn connect(host: &Mounted) -> Program {
    Program::start_script(include_str!("database.py"), &host.point().join("database"))
}

#[tokio::test(flavor = "multi_thread")]
async fn sqlite_with_writers_on_two_hosts_loses_no_row() {
    const ROWS: usize = 20;
    require!(Need::Fuse, Need::Python);
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let [here, there] = mount(&cluster, [&[], &[]]);
    connect(&here).run(&["create table log (number integer unique, filling)"]);
    let mut writers = [&here, &there, &here, &there].map(connect);
    // Without syncs, only the locks make a host save its changes.
    writers[2..].iter_mut().for_each(|writer| writer.run(&["pragma synchronous = off"]));
    // A writer that has missed a row repeats its number. Each row makes the file longer.
    let insert = "insert into log select count(*), randomblob(5000) from log";
    // Each round makes the lock change hosts, however unfair SQLite's retries are.
    for _ in 0..ROWS {
        writers.iter_mut().for_each(|writer| writer.send(insert));
        writers.iter().for_each(|writer| assert_eq!(writer.answer(), "ok"));
    }
    let total = (ROWS * writers.len()).to_string();
    for writer in &mut writers {
        writer.check(&[("select count(*) from log", &total), ("pragma integrity_check", "ok")]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn sqlite_in_wal_mode_refuses_the_second_host() {
    require!(Need::Fuse, Need::Python);
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let [here, there] = mount(&cluster, [&[], &[]]);
    let [mut first, mut neighbour] = [&here, &here].map(connect);
    first.check(&[("pragma journal_mode = wal", "wal")]);
    first.run(&["create table log (host)", "insert into log values ('here')"]);
    neighbour.run(&["insert into log values ('here')"]);

    let mut stranger = connect(&there);
    stranger.check(&[("pragma busy_timeout = 100", "100")]);
    for line in ["insert into log values ('there')", "select count(*) from log"] {
        let answer = stranger.call(line);
        assert!(answer.starts_with("error:") && answer.contains("lock"), "{line}: {answer}");
    }
    first.run(&["insert into log values ('here')"]);

    // The programs are killed, so the next host finds the rows in the write-ahead log.
    drop((stranger, first, neighbour));
    let mut next = connect(&there);
    next.run(&["insert into log values ('there')"]);
    next.check(&[
        ("select group_concat(host) from log", "here,here,here,there"),
        ("pragma integrity_check", "ok"),
    ]);
}
