//! Repair, drains, `gfs ok-to-stop` and `gfs fsck` with coded chunks.

use super::*;

const PATH: &str = "/cold/f";

/// The id of the server that has a shard, as commands take it.
fn holder_id(chunk: &ExplainedChunk, shard: u32) -> String {
    format!("s{}", chunk.replicas.iter().find(|piece| piece.shard == Some(shard)).unwrap().server)
}

impl CodedCluster {
    fn exit_code_and_output(&self, arguments: &[&str]) -> (i32, String) {
        let output = self.cluster.run_gfs(arguments).unwrap();
        (
            output.status.code().unwrap(),
            String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned(),
        )
    }

    async fn kill_holders_of(&mut self, chunk: &ExplainedChunk, shards: &[u32]) -> Vec<String> {
        let mut names = Vec::new();
        for shard in shards {
            let name = self.holder(chunk, *shard).await;
            self.cluster.kill(&name).unwrap();
            names.push(name);
        }
        names
    }

    async fn until_fsck_says(&self, text: &str) -> String {
        let says = async || {
            let (_, output) = self.exit_code_and_output(&["fsck"]);
            ensure!(output.contains(text), "{output}");
            Ok(output)
        };
        eventually(text, TIMEOUT, says).await.unwrap()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn stops_and_drains_are_judged_by_the_margin() {
    // Guard members_are_not_margin: one member is left after three stops, but one shard is not enough.
    let mut coded = CodedCluster::start("2+2", 5).await;
    let bytes = coded.write_coded(PATH, CHUNK_BYTES).await;
    let chunk = coded.chunks(PATH).await.remove(0);
    let [first, second, third] = [0, 1, 2].map(|shard| holder_id(&chunk, shard));
    assert_eq!(coded.exit_code_and_output(&["ok-to-stop", "--enough", "1", &first, &second]).0, 0);
    let (code, text) = coded.exit_code_and_output(&["ok-to-stop", "--enough", "1", &first, &second, &third]);
    assert!(code == 5 && text.starts_with("unreadable"), "{text}");

    let (code, text) = coded.exit_code_and_output(&["server", "drain", &first]);
    assert!(code == 0 && text.contains("safe to remove"), "{text}");
    let (code, text) = coded.exit_code_and_output(&["server", "drain", &second]);
    assert!(code != 0 && text.contains("need 4 shards"), "{text}");
    coded.kill_holders_of(&chunk, &[0, 1, 2]).await;
    coded.assert_content(PATH, &bytes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn repaired_shards_alone_give_the_content() {
    let mut coded = CodedCluster::start("2+2", 6).await;
    assert_eq!(coded.exit_code_and_output(&["cluster", "set", "--lost-after", "5s"]).0, 0);
    let bytes = coded.write_coded(PATH, CHUNK_BYTES - 7).await;
    let chunk = coded.chunks(PATH).await.remove(0);
    coded.kill_holders_of(&chunk, &[1, 3]).await;
    let is_repaired = async || {
        let now = explain_chunks(&coded.fs, PATH).await?.remove(0);
        ensure!(now.replicas.len() == 6 && now.problem.is_empty(), "{now:?}");
        Ok(())
    };
    eventually("two shards are made", TIMEOUT, is_repaired).await.unwrap();
    coded.kill_holders_of(&chunk, &[0, 2]).await;
    coded.assert_content(PATH, &bytes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn repair_does_not_wait_for_a_server_whose_disk_was_replaced() {
    let mut coded = CodedCluster::start("2+2", 4).await;
    let bytes = coded.write_coded(PATH, CHUNK_BYTES).await;
    let chunk = coded.chunks(PATH).await.remove(0);
    let name = coded.kill_holders_of(&chunk, &[0]).await.remove(0);
    std::fs::remove_dir_all(coded.cluster.data_of(&name)).unwrap();
    coded.cluster.restart_all().unwrap();
    let is_repaired = async || {
        let now = explain_chunks(&coded.fs, PATH).await?.remove(0);
        ensure!(now.replicas.len() == 5 && now.problem.is_empty(), "{now:?}");
        Ok(())
    };
    eventually("the new server has the shard", TIMEOUT, is_repaired).await.unwrap();
    let (code, text) = coded.exit_code_and_output(&["server", "forget", &holder_id(&chunk, 0)]);
    assert_eq!(code, 0, "{text}");
    assert_eq!(coded.chunks(PATH).await[0].replicas.len(), 4, "the forgotten server is still listed");
    coded.kill_holders_of(&chunk, &[1, 2]).await;
    coded.assert_content(PATH, &bytes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn shards_of_rolled_back_servers_need_no_decision() {
    // Guard flag_ends_shard: three of four shards are in older copies of their directories.
    let mut coded = CodedCluster::start("2+2", 4).await;
    let bytes = coded.write_coded(PATH, CHUNK_BYTES).await;
    let chunk = coded.chunks(PATH).await.remove(0);
    let names = coded.kill_holders_of(&chunk, &[0, 1, 2]).await;
    let text = coded.until_fsck_says("unavailable: 2+2 needs 2 shards, and 1 can").await;
    assert!(text.contains("whole  shard 3") && !text.contains("--accept"), "{text}");
    let copy = |name: &String| coded.cluster.copy_data(name, &format!("copy-of-{name}")).unwrap();
    let copies: Vec<PathBuf> = names.iter().map(copy).collect();
    coded.cluster.restart_all().unwrap();
    coded.until_coded(PATH).await;
    let handle = ChunkHandle::from_raw(chunk.handle);
    let before = coded.fs.admin().inspect_chunk(handle).await.unwrap().confirmed;

    coded.kill_holders_of(&chunk, &[0, 1, 2]).await;
    for (name, copy) in names.iter().zip(&copies) {
        coded.cluster.restore_data(name, copy).unwrap();
    }
    coded.cluster.restart_all().unwrap();
    let is_taken_back = async || {
        let now = coded.fs.admin().inspect_chunk(handle).await?;
        let are_whole =
            now.replicas.iter().all(|it| it.member && it.inspected.is_some_and(|shard| !shard.partial));
        ensure!(now.confirmed > before && are_whole, "{now:?}");
        Ok(())
    };
    eventually("all shards are taken back", TIMEOUT, is_taken_back).await.unwrap();
    coded.until_coded(PATH).await;
    coded.assert_content(PATH, &bytes).await;
}
