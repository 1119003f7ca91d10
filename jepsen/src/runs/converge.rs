//! The last check of every run: without faults, the cluster must restore all replicas and lose nothing.
//!
//! Every chunk of a file has as many replicas as it should, with equal bytes. Servers hold no other replicas.
//! Every master and shadow of a group has the same state at the same log index.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use gfs_client::Comparison;
use gfs_proto::coding::Code;
use gfs_proto::id::{ChunkHandle, ChunkIndex};
use gfs_proto::volume::Group;
use gfs_tests::{Cluster, ROOT_GROUP, check_no_alarm, compare_states, eventually};

use crate::all_files::{client, files};
use crate::history::verdict::Verdict;
use crate::nemesis::{Corruption, Fate};

/// How long each check may take.
const TIMEOUT: Duration = Duration::from_secs(60);
/// How long superfluous replicas may be kept. The masters wait a minute for a client that has stored a small
/// file but not published it. They also keep the end of a truncated file for a minute.
const GARBAGE_TIMEOUT: Duration = Duration::from_secs(120);
/// A count of all chunks makes calls for each file. The pause before the next one is this many times as long as the count.
const COUNT_PAUSE_FACTOR: u32 = 8;
const COUNT_PAUSE_MAX: Duration = Duration::from_secs(5);
/// Number of times that the masters' states are compared.
const COMPARISONS: usize = 2;

/// Waits until all replicas are restored. Reports chunks that aren't restored in time, and damage that no
/// server noticed. If `trash`, the lifetime of deleted files, is short, the trash must be empty in the end.
///
/// # Errors
/// The cluster does not answer.
pub(crate) async fn check(
    cluster: &Cluster,
    corruptions: &[Corruption],
    trash: Duration,
    code: Option<Code>,
    verdict: &mut Verdict,
) -> Result<()> {
    let started = Instant::now();
    if empties(trash, &verdict.counts) {
        let emptied = wait_for_deletions("the trash is empty", async || {
            for group in cluster.groups() {
                let chunks = cluster.status_of(&group).await?.chunks;
                let wanted = goals(cluster, &group, code).await?;
                let deleted = deleted(chunks, wanted.chunks)?;
                ensure!(deleted == 0, "{group}: {deleted} of {chunks} chunks belong to no file");
            }
            Ok(())
        });
        if let Err(error) = emptied.await {
            verdict.violation(format!("trash not emptied: {error:#}"));
        }
    }
    let compared = compare_chunks(cluster, verdict).await;
    release_orphans(cluster, verdict).await?;
    let holding = wait_for_deletions("the servers hold exactly the wanted replicas", async || {
        for group in cluster.groups() {
            let status = cluster.status_of(&group).await?;
            let wanted = goals(cluster, &group, code).await?;
            // Replicas on a server that has left the cluster for good don't count.
            let here = status.servers.iter().filter(|server| server.alive);
            let held: u64 = here.map(|server| server.chunks).sum();
            ensure!(wanted.complete, "files were deleted while their chunks were counted");
            wanted.compare(status.chunks, held).with_context(|| format!("the group {group}"))?;
        }
        Ok(())
    });
    if let Err(error) = holding.await {
        verdict.violation(format!("chunks leaked or lost: {error:#}"));
    }
    // By now the pieces of former forms are deleted, with any damage that they had.
    match compared {
        Ok(sound) => count_corruptions(cluster, corruptions, &sound, verdict)?,
        Err(error) => verdict.violation(format!("replicas not restored: {error:#}")),
    }
    if (code.is_some() || !cluster.volumes().is_empty())
        && let Err(error) = check_fsck(cluster).await
    {
        verdict.violation(format!("fsck fails: {error:#}"));
    }
    if let Err(error) = check_no_alarm(cluster).await {
        verdict.violation(format!("the masters' own check fails: {error:#}"));
    }
    for _ in 0..COMPARISONS {
        if let Err(error) = compare_states(cluster).await {
            verdict.violation(format!("masters differ: {error:#}"));
        }
    }
    verdict
        .note(format!("the final checks of replicas and masters took {} ms", started.elapsed().as_millis()));
    Ok(())
}

/// Repeats `count` until it succeeds, with pauses that leave the processors to other runs.
async fn wait_for_deletions(what: &str, mut count: impl AsyncFnMut() -> Result<()>) -> Result<()> {
    eventually(what, GARBAGE_TIMEOUT, async || {
        let started = Instant::now();
        let counted = count().await;
        if counted.is_err() {
            tokio::time::sleep((started.elapsed() * COUNT_PAUSE_FACTOR).min(COUNT_PAUSE_MAX)).await;
        }
        counted
    })
    .await
}

/// Runs the operator's check, which has to find all groups by itself.
async fn check_fsck(cluster: &Cluster) -> Result<()> {
    eventually("fsck finds nothing", TIMEOUT, async || {
        let output = cluster.run_gfs(&["fsck"])?;
        ensure!(output.status.success(), "{output:?}");
        Ok(())
    })
    .await
}

/// Whether deleted files expire before the checks time out. If clocks were wrong, files may expire minutes
/// later.
fn empties(trash: Duration, counts: &BTreeMap<String, u64>) -> bool {
    let wrong_clocks = ["clock-jumps", "clock-rates"].iter().any(|what| counts.contains_key(*what));
    trash < TIMEOUT / 2 && !wrong_clocks
}

/// Number of chunks that belong to no file.
fn deleted(chunks: u64, wanted: u64) -> Result<u64> {
    chunks
        .checked_sub(wanted)
        .with_context(|| format!("files have {wanted} chunks, but the masters count only {chunks}"))
}

/// Chunks and replicas that the files of the namespace need.
#[derive(Default)]
struct Goals {
    chunks: u64,
    replicas: u64,
    goal_max: u64,
    complete: bool,
}

impl Goals {
    /// Compares the number of replicas held with the number wanted.
    fn compare(&self, chunks: u64, held: u64) -> Result<()> {
        // The servers may hold more replicas than wanted: chunks in the trash have replicas too.
        ensure!(held >= self.replicas, "the servers hold {held} replicas, but {} are wanted", self.replicas);
        let most = self.replicas + deleted(chunks, self.chunks)? * self.goal_max;
        ensure!(
            held <= most,
            "the servers hold {held} replicas, but at most {most} are wanted: some are leaked"
        );
        Ok(())
    }
}

/// What the files of the group with this path need.
async fn goals(cluster: &Cluster, group: &str, code: Option<Code>) -> Result<Goals> {
    let client = client(cluster).await?;
    let owner = if group == ROOT_GROUP { Group::ROOT } else { cluster.listed_volume(group).await?.group };
    let shards = code.map_or(1, |code| u64::from(code.shards()));
    let mut goals = Goals { complete: true, goal_max: shards, ..Goals::default() };
    // A chunk shared by snapshots counts once.
    let mut seen = BTreeSet::new();
    for file in files(&client).await?.into_iter().filter(|file| owner.owns(file.id().raw())) {
        for chunk in client.admin().chunks(&file).await? {
            if seen.insert(chunk.handle) {
                goals.chunks += 1;
                let is_coded = code.is_some() && {
                    let explained = client.admin().explain(file.id(), chunk.index.raw()).await?;
                    explained.chunks.first().is_some_and(|chunk| !chunk.code.is_empty())
                };
                goals.replicas += if is_coded { shards } else { chunk.goal.into() };
                goals.goal_max = goals.goal_max.max(chunk.goal.into());
            }
        }
    }
    Ok(goals)
}

/// Releases the small files that clients were storing when all masters stopped. Masters keep these files
/// until an operator decides (docs/develop/decisions/0029).
async fn release_orphans(cluster: &Cluster, verdict: &mut Verdict) -> Result<()> {
    let client = client(cluster).await?;
    let orphans = client.admin().orphans(ChunkHandle::default()).await?;
    if !orphans.is_empty() {
        verdict.note(format!("{} orphans released after a restart of all masters", orphans.len()));
        client.admin().release_orphans().await?;
    }
    Ok(())
}

/// Reads every replica of every chunk, so that servers notice damage, until no read finds any.
///
/// # Errors
/// The cluster does not answer, or damage is not repaired in time.
pub(crate) async fn read_everything(cluster: &Cluster) -> Result<()> {
    eventually("no replica is damaged", TIMEOUT, async || {
        let client = client(cluster).await?;
        let mut damaged = Vec::new();
        for file in files(&client).await? {
            for index in 0..client.admin().chunks(&file).await?.len() {
                let index = ChunkIndex::from_raw(u32::try_from(index)?);
                if client.admin().compare_replicas(&file, index).await?.is_corrupt() {
                    damaged.push(format!("chunk {index} of {}", file.path()));
                }
            }
        }
        ensure!(damaged.is_empty(), "damaged chunks: {damaged:?}");
        Ok(())
    })
    .await
}

/// The length of each chunk whose replicas were seen to be equal, by its handle.
type SoundChunks = BTreeMap<u64, u64>;

/// Counts how many injected corruptions the servers found, how many of these were repaired or deleted with
/// their file, and how many vanished unnoticed.
fn count_corruptions(
    cluster: &Cluster,
    corruptions: &[Corruption],
    sound: &SoundChunks,
    verdict: &mut Verdict,
) -> Result<()> {
    for corruption in corruptions {
        let piece = ChunkHandle::from_raw(corruption.handle());
        let length = sound.get(&piece.chunk().raw());
        let is_in_chunk = length.is_some_and(|length| piece.is_shard() || corruption.offset() < *length);
        verdict.count("corruptions.put", 1);
        match corruption.fate()? {
            Fate::Found => {
                verdict.count("corruptions.found", 1);
                let then = if length.is_some() { "corruptions.repaired" } else { "corruptions.deleted" };
                verdict.count(then, 1);
            }
            Fate::Gone => verdict.count("corruptions.gone", 1),
            Fate::Hidden if is_in_chunk && !corruption.was_written_since(cluster) => {
                verdict.violation(format!("unnoticed damage: {corruption}"))
            }
            // The damage was overwritten, or its file was deleted. Or the bytes belong to a copy that shares the chunk's file after a
            // snapshot, and whose replicas were compared, too.
            Fate::Hidden => verdict.count("corruptions.gone", 1),
        }
    }
    if !corruptions.is_empty() {
        let count = |what: &str| verdict.counts.get(&format!("corruptions.{what}")).copied().unwrap_or(0);
        verdict.note(format!(
            "corruptions: {} made, {} found, {} of them repaired and {} deleted with their file, {} overwritten or deleted unnoticed",
            count("put"),
            count("found"),
            count("repaired"),
            count("deleted"),
            count("gone")
        ));
    }
    Ok(())
}

/// Compares all replicas of all chunks; returns the chunks whose replicas are equal.
pub(crate) async fn compare_chunks(cluster: &Cluster, verdict: &mut Verdict) -> Result<SoundChunks> {
    let client = client(cluster).await?;
    let mut sound = SoundChunks::new();
    let mut compared_count = 0;
    for file in files(&client).await? {
        for index in 0..client.admin().chunks(&file).await?.len() {
            let index = ChunkIndex::from_raw(u32::try_from(index)?);
            let compared = eventually("all replicas answer", TIMEOUT, async || {
                let compared = client.admin().compare_replicas(&file, index).await?;
                all_there(&compared)?;
                Ok(compared)
            });
            let compared = compared.await.with_context(|| format!("chunk {index} of {}", file.path()))?;
            judge_chunk(file.path(), &compared, &mut sound, verdict);
            compared_count += 1;
        }
    }
    verdict.note(format!("{compared_count} chunks compared on all servers"));
    Ok(sound)
}

/// Succeeds if as many replicas as wanted can be read. Also succeeds if replicas are corrupt: then
/// [`judge_chunk`] reports a violation at once.
fn all_there(compared: &Comparison) -> Result<()> {
    let there = compared.replicas.len();
    let goal = compared.chunk.goal;
    ensure!(compared.is_corrupt() || there >= goal as usize, "only {there} of {goal} replicas exist");
    ensure!(compared.is_corrupt() || compared.is_complete(), "not all replicas can be read: {compared:?}");
    Ok(())
}

/// Reports a chunk whose replicas differ; adds any other chunk to `sound`.
fn judge_chunk(path: &str, compared: &Comparison, sound: &mut SoundChunks, verdict: &mut Verdict) {
    if compared.is_corrupt() {
        verdict.violation(format!("replicas differ: chunk {} of {path}: {compared:?}", compared.chunk.index));
    } else {
        let length = compared.replicas.iter().map(|replica| replica.length).max().unwrap_or_default();
        sound.insert(compared.chunk.handle.raw(), length.into());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gfs_client::{Chunk, ReplicaSums, Server};
    use gfs_proto::Error;
    use gfs_proto::id::{ChunkHandle, ChunkVersion, ServerId};
    use gfs_tests::Shape;

    /// A chunk with goal 2 and these replicas: the checksums of each, or why it can't be read.
    fn compared(replicas: &[std::result::Result<&[u32], Error>]) -> Comparison {
        let server = |id| Server { id: ServerId::from_raw(id), address: String::new(), rack: String::new() };
        let replicas: Vec<_> = (1..)
            .zip(replicas)
            .map(|(id, sums)| ReplicaSums {
                server: server(id),
                length: 100,
                sealed: false,
                blocks: sums.as_ref().map(|blocks| blocks.to_vec()).unwrap_or_default(),
                error: sums.as_ref().err().cloned(),
            })
            .collect();
        let chunk = Chunk {
            index: ChunkIndex::from_raw(0),
            handle: ChunkHandle::from_raw(7),
            version: ChunkVersion::from_raw(1),
            replicas: replicas.iter().map(|replica| replica.server.clone()).collect(),
            members: 2,
            goal: 2,
            primary: None,
        };
        Comparison { chunk, replicas }
    }

    #[test]
    fn a_chunk_is_whole_when_all_its_replicas_can_be_read() {
        all_there(&compared(&[Ok(&[1]), Ok(&[1])])).unwrap();
        let silent = || Error::unavailable("silent");
        for bad in [&[Ok(&[1][..])][..], &[Ok(&[1]), Err(silent())], &[]] {
            assert!(all_there(&compared(bad)).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn a_chunk_with_differing_replicas_is_reported() {
        for (blocks, findings) in [(&[1][..], 0), (&[2], 1), (&[1, 1], 1)] {
            let compared = compared(&[Ok(&[1]), Ok(blocks)]);
            let mut sound = SoundChunks::new();
            let mut verdict = Verdict::new();
            all_there(&compared).unwrap();
            judge_chunk("/f", &compared, &mut sound, &mut verdict);
            assert_eq!((verdict.findings.len(), sound.len()), (findings, 1 - findings), "{blocks:?}");
            assert!(
                verdict.findings.iter().all(|violation| violation.starts_with("replicas differ: chunk "))
            );
        }
    }

    #[test]
    fn only_the_trash_explains_extra_replicas() {
        let wanted = Goals { chunks: 4, replicas: 10, goal_max: 3, complete: true };
        for (chunks, held) in [(4, 10), (5, 10), (5, 13)] {
            wanted.compare(chunks, held).unwrap();
        }
        for (chunks, held, says) in
            [(4, 9, "10 are wanted"), (4, 11, "leaked"), (5, 14, "leaked"), (3, 10, "files have 4")]
        {
            let error = wanted.compare(chunks, held).unwrap_err().to_string();
            assert!(error.contains(says), "{chunks} chunks, {held} held: {error}");
        }
    }

    #[test]
    fn expired_trash_must_be_gone_unless_clocks_were_wrong() {
        let none = BTreeMap::new();
        assert!(empties(crate::check::trash::TRASH, &none));
        assert!(!empties(Shape::default().trash, &none), "the default trash lasts for days");
        let jumped = BTreeMap::from([("clock-jumps".to_owned(), 1)]);
        assert!(!empties(crate::check::trash::TRASH, &jumped));
    }

    #[test]
    fn chunks_unknown_to_the_masters_are_an_error() {
        assert_eq!(deleted(5, 3).unwrap(), 2);
        assert!(deleted(3, 5).unwrap_err().to_string().contains("files have 5"));
    }
}
