//! Tests of when a client opens and closes its session.

use bytes::Bytes;

use super::*;

#[tokio::test(start_paused = true)]
async fn client_that_only_reads_opens_no_session() {
    let (fake, client) = start().await;
    put(&client, "/a", b"abc").await.unwrap();
    for _ in 0..3 {
        let reader = fake.client(Options::default()).await;
        let mut back = Vec::new();
        reader.get("/a", &mut back, |_| {}).await.unwrap();
        assert_eq!((back.as_slice(), reader.list("/").count().await), (&b"abc"[..], 1));
    }
    assert_eq!(fake.with(|cluster| cluster.calls("open_session").len()), 1);
}

#[tokio::test(start_paused = true)]
async fn session_closes_when_no_call_or_file_uses_it() {
    let (fake, client) = start().await;
    let closed = || fake.with(|cluster| cluster.calls("close_session"));
    client.close().await;
    let file = client.create("/a", 0).await.unwrap();
    let mut busy = 3;
    fake.judge(move |call, _| match call.contains(" write ") && busy > 0 {
        true => {
            busy -= 1;
            Verdict::Refuse(Error::Busy { what: "queue".into() })
        }
        false => Verdict::Go,
    });
    let (written, ()) = tokio::join!(file.write_at(0, Bytes::from_static(b"a")), client.close());
    written.unwrap();
    assert_eq!(closed(), [""; 0]);
    client.close().await;
    assert_eq!(closed(), ["m1 close_session 1"]);
    // The client can still be used: it opens a new session.
    client.create("/b", 0).await.unwrap();
    assert_eq!(fake.with(|cluster| cluster.calls("create")), ["m1 create 1:1", "m1 create 2:1"]);
    drop(client);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(closed().len(), 1, "a file is still open");
    drop(file);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(closed(), ["m1 close_session 1", "m1 close_session 2"]);
}

#[tokio::test(start_paused = true)]
async fn close_is_quick_if_no_master_answers() {
    let (fake, client) = start().await;
    client.create("/a", 0).await.unwrap();
    fake.judge(|_, _| Verdict::Silence);
    let began = Instant::now();
    client.close().await;
    assert!(began.elapsed() <= Duration::from_secs(1), "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn blocked_changes_do_not_stop_unrelated_ones() {
    let (fake, client) = start().await;
    client.create("/other", 0).await.unwrap();
    fake.judge(|call, _| match call.contains("create") {
        true => Verdict::Refuse(Error::NotEnoughServers { wanted: 3, alive: 2 }),
        false => Verdict::Go,
    });
    let paths: Vec<_> = (0..300).map(|at| format!("/{at}")).collect();
    let blocked = join_all(paths.iter().map(|path| client.create(path, 0)));
    let unrelated = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        client.delete("/other").await.unwrap();
        fake.judge(|_, _| Verdict::Go);
    };
    let (created, ()) = tokio::join!(blocked, unrelated);
    assert!(created.iter().all(Result::is_ok));
    assert_eq!(fake.with(|cluster| cluster.calls("open_session").len()), 1);
}
