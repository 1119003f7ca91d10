//! Each failure has the right kind, and says whether the call may have happened.

use gfs_types::id::ServerId;
use tokio::io::AsyncWriteExt;

use super::*;
use crate::fs::Error;

/// Makes all calls fail whose name contains `what`.
fn fail(fake: &Fake, what: &'static str, verdict: Verdict) {
    fake.judge(move |call, _| if call.contains(what) { verdict.clone() } else { Verdict::Go });
}

fn outcome(error: &Error) -> (ErrorKind, bool) {
    (error.kind(), error.may_have_happened())
}

#[tokio::test(start_paused = true)]
async fn reason_is_known_after_the_client_has_given_up() {
    let (fake, fs) = start().await;
    let few = Cause::NotEnoughServers { wanted: 3, alive: 1 };
    fail(&fake, " make ", Verdict::Refuse(few.clone()));
    let error = fs.create("/a").await.unwrap_err();
    assert_eq!(outcome(&error), (ErrorKind::TooFewServers, false), "{error}");
    assert_eq!((error.cause(), error.path()), (Some(&few), Some("/a")));
    assert!(matches!(Cause::from(error), Cause::DeadlineExceeded { .. }), "old programs match this");

    fail(&fake, " make ", Verdict::Refuse(Cause::MastersFull { masters: Vec::new() }));
    assert_eq!(outcome(&fs.create("/a").await.unwrap_err()), (ErrorKind::Full, false));
}

#[tokio::test(start_paused = true)]
async fn change_without_an_answer_may_have_happened() {
    let (fake, fs) = start().await;
    fail(&fake, " make ", Verdict::LoseReply);
    let error = fs.create("/a").await.unwrap_err();
    assert_eq!(outcome(&error), (ErrorKind::Unavailable, true), "{error}");
    assert!(error.to_string().contains("may have been made"), "{error}");
    fail(&fake, " look", Verdict::LoseReply);
    assert_eq!(outcome(&fs.attributes("/a").await.unwrap_err()), (ErrorKind::Unavailable, false));
    // The answer to a repeat is the answer to the first attempt.
    fake.once(" make ", Verdict::LoseReply);
    assert_eq!(outcome(&fs.create("/a").await.unwrap_err()), (ErrorKind::AlreadyExists, false));
}

#[tokio::test(start_paused = true)]
async fn only_the_last_step_of_a_write_counts() {
    let (fake, fs) = start().await;
    fail(&fake, " write ", Verdict::LoseReply);
    let error = fs.write("/a", "x").await.unwrap_err();
    assert_eq!(outcome(&error), (ErrorKind::Unavailable, false), "{error}");
    assert!(!fs.exists("/a").await.unwrap());
    fail(&fake, " move ", Verdict::LoseReply);
    let error = fs.write("/a", "x").await.unwrap_err();
    assert_eq!(outcome(&error), (ErrorKind::Unavailable, true), "{error}");
    assert!(fs.exists("/a").await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn data_that_was_sent_may_have_been_written() {
    let (fake, fs) = start().await;
    let file = fs.create("/a").await.unwrap();
    fail(&fake, " add_chunk ", Verdict::Refuse(Cause::NotEnoughServers { wanted: 3, alive: 1 }));
    for error in [file.append("x").await.unwrap_err(), file.write_at(0, "x").await.unwrap_err()] {
        assert_eq!(outcome(&error), (ErrorKind::TooFewServers, false), "{error}");
    }
    let mut writer = file.writer(0);
    writer.write_all(b"x").await.unwrap();
    let error = Error::from(writer.shutdown().await.unwrap_err());
    assert_eq!(outcome(&error), (ErrorKind::TooFewServers, false), "{error}");

    fail(&fake, " append ", Verdict::LoseReply);
    let error = file.append("x").await.unwrap_err();
    assert_eq!(outcome(&error), (ErrorKind::Unavailable, true), "{error}");
    let full = Cause::DiskFull { server: ServerId::from_raw(1) };
    fail(&fake, " write ", Verdict::Refuse(full));
    let began = tokio::time::Instant::now();
    assert_eq!(outcome(&file.write_at(0, "x").await.unwrap_err()), (ErrorKind::Full, false));
    assert!(began.elapsed().as_secs() < 2, "a full disk is not waited for");
}

#[tokio::test(start_paused = true)]
async fn damage_is_reported_as_damage() {
    let (fake, fs) = start().await;
    fs.write("/a", "x").await.unwrap();
    fail(&fake, " read ", Verdict::Corrupt);
    let error = fs.read("/a").await.unwrap_err();
    assert_eq!(outcome(&error), (ErrorKind::Damaged, false), "{error}");
}

#[tokio::test(start_paused = true)]
async fn open_file_that_was_replaced_is_named_by_its_path() {
    let (_fake, fs) = start().await;
    let file = fs.create("/a").await.unwrap();
    let held = file.hold().await.unwrap();
    fs.remove("/a").forever().await.unwrap();
    held.write_at(0, "x").await.unwrap();
    let other = fs.create("/a").await.unwrap();
    fs.remove("/a").forever().await.unwrap();
    let error = other.write_at(0, "x").await.unwrap_err();
    assert_eq!(outcome(&error), (ErrorKind::NotFound, false));
    assert!(error.to_string().starts_with("/a, which was deleted or replaced"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn failed_source_is_a_local_error_and_leaves_nothing() {
    let (fake, fs) = start().await;
    let (mut theirs, ours) = tokio::io::duplex(1 << 22);
    theirs.write_all(&pattern(2 << 20)).await.unwrap();
    drop(theirs);
    let source = AsyncReadExt::chain(ours, BrokenSource);
    let error = fs.upload("/a", source).await.unwrap_err();
    assert_eq!(outcome(&error), (ErrorKind::Local, false));
    assert_eq!(error.to_string(), "/a: the disk broke");
    assert!(fake.with(|cluster| cluster.names.is_empty()));
}

/// A source that fails.
struct BrokenSource;

impl tokio::io::AsyncRead for BrokenSource {
    fn poll_read(
        self: std::pin::Pin<&mut Self>,
        _: &mut std::task::Context<'_>,
        _: &mut tokio::io::ReadBuf<'_>,
    ) -> std::task::Poll<std::io::Result<()>> {
        std::task::Poll::Ready(Err(std::io::Error::other("the disk broke")))
    }
}

#[tokio::test(start_paused = true)]
async fn streams_and_operators_know_the_last_reason() {
    let (fake, fs) = start().await;
    fs.write("/a", "x").await.unwrap();
    let file = fs.open("/a").await.unwrap();
    let busy = Cause::Busy { what: "the server".into() };
    fail(&fake, " read ", Verdict::Refuse(busy.clone()));
    let mut errors = vec![
        file.reader_within(0..1).next().await.unwrap_err(),
        fs.download("/a", Vec::new()).await.unwrap_err(),
    ];
    fail(&fake, "", Verdict::Refuse(busy.clone()));
    errors.push(fs.list("/").await.unwrap_err());
    errors.push(fs.admin().chunks(&file).await.unwrap_err());
    for error in errors {
        assert_eq!(
            (error.cause(), error.is_timeout(), error.may_have_happened()),
            (Some(&busy), true, false)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn failed_writer_returns_its_error_and_its_data() {
    let (fake, fs) = start().await;
    let mut writer = fs.create("/a").await.unwrap().writer(0);
    writer.write_slice(b"stored").await.unwrap();
    writer.flush_data().await.unwrap();
    fail(&fake, " write ", Verdict::Refuse(Cause::DiskFull { server: ServerId::from_raw(1) }));
    writer.write_bytes("lost".into()).await.unwrap();
    assert_eq!(writer.flush_data().await.unwrap_err().kind(), ErrorKind::Full);
    assert_eq!(writer.write(b"x").await.unwrap_err().kind(), std::io::ErrorKind::StorageFull);
    assert_eq!(writer.into_unstored(), [(6, "lost".into())]);
}

#[tokio::test(start_paused = true)]
async fn repeated_append_is_stored_once() {
    let (fake, fs) = start().await;
    let file = fs.create("/a").await.unwrap();
    let mut line = crate::fs::Appending::new("line".into());
    fail(&fake, " append ", Verdict::LoseReply);
    assert!(file.append_repeatable(&mut line).await.unwrap_err().may_have_happened());
    fail(&fake, "", Verdict::Go);
    assert_eq!(file.append_repeatable(&mut line).await.unwrap(), 0);
    assert_eq!(file.read().await.unwrap(), "line");
}

/// Forgets a file, as the masters do for other users than its owner. With `successor`, that file gets its name.
fn take_away(cluster: &mut crate::fake::Cluster, path: &str, successor: Option<&str>) {
    let old = cluster.names.remove(path).unwrap();
    cluster.attributes.remove(&old);
    cluster.files.remove(&old);
    if let Some(new) = successor.and_then(|successor| cluster.names.remove(successor)) {
        cluster.names.insert(path.to_owned(), new);
    }
}

#[tokio::test(start_paused = true)]
async fn replaced_file_is_changed_and_deleted_one_missing() {
    for (successor, kind) in [(Some("/b"), ErrorKind::Changed), (None, ErrorKind::NotFound)] {
        let (fake, writer) = start().await;
        writer.write("/a", "old").await.unwrap();
        writer.write("/b", "new").await.unwrap();
        let file = fake.client(Options::default()).await.fs().open("/a").await.unwrap();
        fake.with(|cluster| take_away(cluster, "/a", successor));
        for error in [
            file.read().await.unwrap_err(),
            file.read_at(0, 100).await.unwrap_err(),
            file.reader(..).next().await.unwrap_err(),
        ] {
            assert_eq!((error.kind(), error.is_replaced()), (kind, successor.is_some()), "{error}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn whole_reads_open_a_replaced_file_again() {
    for downloads in [false, true] {
        let (fake, writer) = start().await;
        writer.write("/a", "old").await.unwrap();
        writer.write("/b", "new").await.unwrap();
        let fs = fake.client(Options::default()).await.fs();
        // The replicas of the old file fail, so that the reader has to ask the masters again.
        let mut is_replaced = false;
        fake.judge(move |call, cluster| {
            if call.contains(" read ") && !std::mem::replace(&mut is_replaced, true) {
                let handle = cluster.files[&cluster.names["/a"]][0];
                cluster.chunks.get_mut(&handle).unwrap().members.clear();
                take_away(cluster, "/a", Some("/b"));
            }
            Verdict::Go
        });
        let mut read = Vec::new();
        if downloads {
            fs.download("/a", &mut read).await.unwrap();
        } else {
            read = fs.read("/a").await.unwrap().into();
        }
        assert_eq!(read, b"new");
    }
}
