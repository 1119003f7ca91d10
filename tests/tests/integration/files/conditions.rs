//! A change with a condition loses nothing that another client was told is written.

use std::time::Duration;

use gfs_client::fs::ErrorKind;
use gfs_client::{
    Changes, Client, Condition, Error, File, MoveOptions, PutOptions, RemoveOptions, TransferError,
    UploadOptions,
};
use gfs_tests::{Cluster, OldProgram, Role, Shape, eventually};
use tokio::sync::watch;

use crate::printed;
use crate::upgrades::mixed_masters::start_old;

const CHUNK_BYTES: u64 = 256 << 10;
/// Number of lines that a client appends beside the editor.
const LINES: usize = 40;

/// Appends a line as a text editor does: reads the whole file, and replaces it if nobody has changed it meanwhile.
async fn edit(client: &Client, path: &str, line: &str) -> Result<(), TransferError> {
    let mut text = Vec::new();
    let old = client.download(path, &mut text, |_| {}).await?;
    text.extend_from_slice(line.as_bytes());
    let options = UploadOptions::new().replace_only(Condition::unchanged(&old)).changes(Changes::like(&old));
    client.upload(&text[..], path, options, |_| {}).await.map(drop)
}

async fn read(client: &Client, path: &str) -> Vec<u8> {
    let mut content = Vec::new();
    client.get(path, &mut content, |_| {}).await.unwrap();
    content
}

/// Appends numbered lines, and tells after each how many there are. If the file was replaced, appends to the new one.
async fn write_lines(client: Client, path: &str, written: watch::Sender<usize>) {
    for number in 0..LINES {
        loop {
            let file = client.open(path).await.unwrap();
            match file.append_unpadded(format!("writer {number}\n").into()).await {
                Ok(_) => break,
                // The file was replaced, maybe while the line was being written.
                Err(Error::NotFound { .. } | Error::DeadlineExceeded { .. }) => {}
                Err(error) => panic!("{error}"),
            }
        }
        written.send_replace(number + 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn conditions_count_all_acknowledged_writes() {
    let shape = Shape { masters: 3, chunk_bytes: CHUNK_BYTES, ..Shape::default() };
    let mut cluster = Cluster::start(shape).await.unwrap();
    let client = cluster.client().await.unwrap();
    let other = cluster.client().await.unwrap();
    no_line_is_lost_beside_an_editor(&client, other.clone()).await;

    let small = b"first\n".to_vec();
    let large = vec![b'x'; 70 * usize::try_from(CHUNK_BYTES).unwrap()];
    for (path, content) in [("/small", &small), ("/large", &large), ("/linked", &small), ("/held", &small)] {
        client.put(&content[..], path, PutOptions::default(), |_| {}).await.unwrap();
        let file = other.open(path).await.unwrap();
        let _held = match path {
            "/held" => Some(file.hold().await.unwrap()),
            _ => None,
        };
        if path == "/linked" {
            client.link(path, "/link").await.unwrap();
        }
        changes_after_a_write_are_refused(&client, path, &file).await;
    }

    // The leader that has heard of the write is gone before the condition is checked.
    let file = other.open("/small").await.unwrap();
    let seen = client.download("/small", Vec::new(), |_| {}).await.unwrap();
    let leader = cluster.leader().await.unwrap();
    file.write_at(0, "FIRST".into()).await.unwrap();
    cluster.kill(&leader).unwrap();
    let options = RemoveOptions::new().only_if(Condition::unchanged(&seen));
    let refused = client.remove("/small", options).await;
    assert!(matches!(refused, Err(Error::Changed { .. })), "{refused:?}");
    assert!(read(&client, "/small").await.starts_with(b"FIRST"));
}

async fn no_line_is_lost_beside_an_editor(client: &Client, other: Client) {
    client.put(&b"first\n"[..], "/notes", PutOptions::default(), |_| {}).await.unwrap();
    let (sender, mut written) = watch::channel(0);
    let writing = tokio::spawn(async move { write_lines(other, "/notes", sender).await });
    let mut edits = Vec::new();
    for number in 0.. {
        let is_last = writing.is_finished();
        let line = format!("editor {number}\n");
        match edit(client, "/notes", &line).await {
            Ok(()) => {
                edits.push(line);
                // Let the writer go on. The next edit starts right after its line, or after the last one.
                if !is_last {
                    drop(written.changed().await);
                }
            }
            // The editor has to start again, or the file that it reads was replaced by itself.
            Err(TransferError::Gfs(Error::Changed { .. })) if !is_last => {}
            Err(error) => panic!("{error}"),
        }
        if is_last {
            break;
        }
    }
    writing.await.unwrap();
    let text = String::from_utf8(read(client, "/notes").await).unwrap();
    let missing = |line: &String| !text.contains(line.as_str());
    let lines = (0..LINES).map(|number| format!("writer {number}\n"));
    assert_eq!(lines.chain(edits).filter(missing).collect::<Vec<_>>(), Vec::<String>::new());
}

/// Each change that depends on an older state of the file is refused, right after a write to its first chunk.
async fn changes_after_a_write_are_refused(client: &Client, path: &str, file: &File) {
    let new = format!("{path}-new");
    for change in ["upload", "move", "source", "remove", "change"] {
        let seen = client.download(path, Vec::new(), |_| {}).await.unwrap();
        let condition = Condition::unchanged(&seen);
        file.write_at(0, change.to_owned().into()).await.unwrap();
        let refused = match change {
            "upload" => {
                let options = UploadOptions::new().replace_only(condition);
                match client.upload(&b"new"[..], path, options, |_| {}).await {
                    Err(TransferError::Gfs(error)) => Err(error),
                    uploaded => uploaded.map(drop).map_err(|error| panic!("{error}")),
                }
            }
            "move" => {
                client.create(&new, 0).await.unwrap();
                client.move_to(&new, path, MoveOptions::new().replace_only(condition)).await.map(drop)
            }
            "source" => {
                let renamed = client.fs().rename(path, "/elsewhere").if_unchanged(&seen).await;
                renamed.map(drop).map_err(Error::from)
            }
            "remove" => client.remove(path, RemoveOptions::new().only_if(condition)).await,
            _ => client.change_if(path, &Changes::new().mode(0o600), condition).await.map(drop),
        };
        assert!(matches!(refused, Err(Error::Changed { .. })), "{change} of {path}: {refused:?}");
        assert!(read(client, path).await.starts_with(change.as_bytes()), "{change} of {path}");
    }
    client.remove(&new, RemoveOptions::new()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn rename_with_a_condition_waits_for_the_cluster_version() {
    let Some(old) = OldProgram::find_last().unwrap() else { return };
    let mut cluster = start_old(&old).await;
    let fs = cluster.client().await.unwrap().fs();
    let seen = fs.write("/job", "one\n").await.unwrap();
    let is_refused = async || {
        let error = fs.rename("/job", "/taken").if_unchanged(&seen).await.unwrap_err();
        assert_eq!((error.kind(), error.may_have_happened()), (ErrorKind::Unsupported, false), "{error}");
        assert!(fs.exists("/job").await.unwrap());
        error.to_string()
    };
    assert!(is_refused().await.contains("upgrade"));
    for (upgraded, name) in cluster.names(Role::Master).iter().enumerate() {
        cluster.upgrade(name).await.unwrap();
        cluster.wait_until_up().await.unwrap();
        if upgraded == 0 {
            printed(&cluster.run_gfs(&["cluster", "set", "--hold-version", "true"]).unwrap());
        }
    }
    assert!(is_refused().await.contains("--hold-version false"));

    printed(&cluster.run_gfs(&["cluster", "set", "--hold-version", "false"]).unwrap());
    // Each master tells the leader within a second that it holds the version no longer.
    let seen = eventually("the version rises", Duration::from_secs(60), async || {
        let seen = fs.attributes("/job").await?;
        Ok(fs.rename("/job", "/taken").if_unchanged(&seen).await?)
    });
    let seen = seen.await.unwrap();
    let worker = fs.open("/taken").await.unwrap();
    worker.append("two\n").await.unwrap();
    let error = fs.rename("/taken", "/job").if_unchanged(&seen).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Changed, "{error}");

    // A file that is moved stays open for its writer.
    let seen = fs.attributes("/taken").await.unwrap();
    fs.rename("/taken", "/job").if_unchanged(&seen).await.unwrap();
    worker.append("three\n").await.unwrap();
    assert_eq!(fs.read("/job").await.unwrap(), "one\ntwo\nthree\n");
}
