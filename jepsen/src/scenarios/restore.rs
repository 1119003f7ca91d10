//! Restores masters from an older copy of their directories, as an operator does after all masters were lost.
//!
//! In each round, clients store files. The masters are stopped, copied and started again. Clients store more
//! files. Then the directories of all masters are replaced by the copies.
//!
//! The masters don't know the files that were stored after the copy, but the chunks of these files must stay
//! on the chunkservers. Older files must keep their content. Each new file must be refused or stored
//! correctly: if the masters assigned the id of a chunk a second time, files would be mixed up.
//!
//! With an erasure code, the copy has chunks from before, during and after their coding. Afterwards some are written, and some
//! of these are coded again. The restored masters must find the newest content of each.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use gfs_client::fs::Gfs;
use gfs_proto::coding::Code;
use gfs_proto::id::ChunkHandle;
use gfs_tests::{Cluster, Role, Shape, eventually, set_code, wait_until_coded};
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{Rng, RngExt, SeedableRng};

use crate::nemesis::chunk_file;

/// Number of files stored in each part of a round, and their maximum size. Some files have several chunks.
const FILES: usize = 8;
const FILE_BYTES_MAX: usize = 3 << 20;
/// Timeout of a client's call.
const TIMEOUT: Duration = Duration::from_secs(20);
/// How long it may take until a file can be read after the masters were restored.
const READ_TIMEOUT: Duration = Duration::from_secs(60);
/// How long to wait before checking that the restored masters deleted no chunks that they don't know. By then
/// they have searched for such chunks.
const SWEEP: Duration = Duration::from_secs(15);
/// The beginning of the paths of files that change their form, and the time between two of them.
const CODED: &str = "/coded";
const STAGGER: Duration = Duration::from_millis(200);
/// In a pack, contents begin at multiples of this.
const PACK_ALIGN_BYTES: usize = 4096;

/// Results of all rounds.
#[derive(Debug, Default)]
pub struct RestoreReport {
    /// Number of rounds that were judged.
    pub rounds: u32,
    /// Number of files that were stored after the masters were restored.
    pub stored: u64,
    /// Number of files that were refused after the masters were restored.
    pub refused: u64,
    /// Broken promises, as sentences.
    pub findings: Vec<String>,
    /// The cluster's directory, which is kept if there are violations.
    pub kept: Option<PathBuf>,
}

impl fmt::Display for RestoreReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { rounds, stored, refused, findings, .. } = self;
        let findings = findings.len();
        write!(
            f,
            "{rounds} rounds: after the masters were restored, {stored} files were stored and {refused} refused; \
             {findings} findings"
        )
    }
}

/// Files by path, with their content.
type Files = BTreeMap<String, Bytes>;
type Chunks = BTreeMap<ChunkHandle, Bytes>;

/// Runs this many rounds; `progress` gets a line for each.
///
/// # Errors
/// The test itself fails, which says nothing about the product.
pub async fn restore(
    rounds: u32,
    code: Option<Code>,
    seed: u64,
    mut progress: impl FnMut(&str) -> Result<()>,
) -> Result<RestoreReport> {
    let chunkservers = code.map_or(3, |code| code.shards().into());
    let mut cluster = Cluster::start(Shape { masters: 3, chunkservers, ..Shape::default() }).await?;
    // The report lists the errors of servers, so the cluster doesn't check for them when it is dropped.
    cluster.judge_elsewhere();
    if let Some(code) = code {
        set_code(&connect(&cluster).await?, "/", code).await?;
    }
    let mut dice = StdRng::seed_from_u64(seed);
    let mut report = RestoreReport::default();
    let mut files = Files::new();
    while report.rounds < rounds && report.findings.is_empty() {
        if let Err(error) = round(&mut cluster, code, &mut files, &mut dice, &mut report).await {
            report.findings.push(format!("round {} was aborted: {error:#}", report.rounds));
        }
        let panics = cluster.logged("panicked at").into_iter().map(|line| format!("panic: {line}"));
        report.findings.extend(panics);
        report.findings.extend(cluster.take_ends()?.into_iter().map(|end| end.what));
        report.rounds += 1;
        progress(&format!("round {}: {report}", report.rounds))?;
    }
    if !report.findings.is_empty() {
        report.kept = Some(cluster.keep());
    }
    Ok(report)
}

async fn round(
    cluster: &mut Cluster,
    code: Option<Code>,
    files: &mut Files,
    dice: &mut StdRng,
    report: &mut RestoreReport,
) -> Result<()> {
    let round = report.rounds;
    store(cluster, &format!("/before-{round}"), dice, files).await?;
    if code.is_some() {
        store_for_coding(cluster, round, dice, files).await?;
    }
    let masters = cluster.names(Role::Master);
    masters.iter().try_for_each(|name| cluster.kill(name))?;
    let copies: Vec<PathBuf> =
        masters.iter().map(|name| cluster.copy_data(name, "copy")).collect::<Result<_>>()?;
    cluster.restart_all()?;
    cluster.wait_until_up().await?;
    let mut lost = Files::new();
    store(cluster, &format!("/lost-{round}"), dice, &mut lost).await?;
    let chunks = chunks_of(cluster, &lost).await?;
    if code.is_some() {
        change_forms(cluster, dice, files).await?;
    }
    masters.iter().try_for_each(|name| cluster.kill(name))?;
    for (name, copy) in masters.iter().zip(&copies) {
        cluster.restore_data(name, copy)?;
    }
    // Sometimes one chunkserver is paused while the masters start, so that it reports its chunks later than
    // the others. The restored masters don't know some of these chunks.
    let silent = cluster.names(Role::Chunkserver).choose(dice).cloned().filter(|_| dice.random());
    silent.iter().try_for_each(|name| cluster.pause(name))?;
    masters.iter().try_for_each(|name| cluster.restart(name))?;
    if let Some(name) = &silent {
        tokio::time::sleep(Duration::from_millis(dice.random_range(2000..8000))).await;
        cluster.resume(name)?;
    }
    cluster.wait_until_up().await?;
    store_again(cluster, &format!("/after-{round}"), dice, files, report).await?;
    check_contents(cluster, files, report).await?;
    tokio::time::sleep(SWEEP).await;
    check_kept(cluster, &chunks, report)?;
    if code.is_some() {
        // Pieces of a form that the lost period had given up are orphans. The files must not need them.
        connect(cluster).await?.admin().release_orphans().await?;
        change_forms(cluster, dice, files).await?;
        check_contents(cluster, files, report).await?;
    }
    Ok(())
}

/// Stores files one by one, so that the first are coded when the last is written.
async fn store_for_coding(cluster: &Cluster, round: u32, dice: &mut StdRng, files: &mut Files) -> Result<()> {
    let client = connect(cluster).await?;
    for number in 0..2 * FILES {
        let path = format!("{CODED}-{round}-{number}");
        let mut content = vec![0; client.chunk_bytes().raw() as usize];
        dice.fill_bytes(&mut content);
        client.write(&path, &content).await?;
        if number == FILES / 2 {
            wait_until_coded(&client, &path).await?;
        }
        files.insert(path, content.into());
        tokio::time::sleep(STAGGER).await;
    }
    Ok(())
}

/// Writes to most of the coded files, one by one, so that the first are coded again when the last is written.
async fn change_forms(cluster: &Cluster, dice: &mut StdRng, files: &mut Files) -> Result<()> {
    let client = connect(cluster).await?;
    let mut coded: Vec<_> = files.iter_mut().filter(|(path, _)| path.starts_with(CODED)).collect();
    coded.shuffle(dice);
    for (path, content) in coded.into_iter().skip(FILES / 2) {
        tokio::time::sleep(2 * STAGGER).await;
        wait_until_coded(&client, path).await?;
        let start = dice.next_u64().to_le_bytes();
        client.open(path).await?.write_at(0, start.to_vec()).await?;
        *content = [&start[..], &content[start.len()..]].concat().into();
    }
    Ok(())
}

/// Connects a new client, with a new session.
async fn connect(cluster: &Cluster) -> Result<Gfs> {
    Ok(cluster.connect().patience(TIMEOUT).await?)
}

fn content(dice: &mut StdRng) -> Bytes {
    let mut content = vec![0; dice.random_range(1..=FILE_BYTES_MAX)];
    dice.fill_bytes(&mut content);
    content.into()
}

/// Stores some files.
async fn store(cluster: &Cluster, prefix: &str, dice: &mut StdRng, files: &mut Files) -> Result<()> {
    let client = connect(cluster).await?;
    for number in 0..FILES {
        let path = format!("{prefix}-{number}");
        let content = content(dice);
        client.upload(&path, &content[..]).only_new().await?;
        files.insert(path, content);
    }
    Ok(())
}

/// Stores some files after the masters were restored from an older copy. The masters may refuse a file, but
/// not store it wrongly.
async fn store_again(
    cluster: &Cluster,
    prefix: &str,
    dice: &mut StdRng,
    files: &mut Files,
    report: &mut RestoreReport,
) -> Result<()> {
    let client = connect(cluster).await?;
    for number in 0..FILES {
        let path = format!("{prefix}-{number}");
        let content = content(dice);
        match client.upload(&path, &content[..]).only_new().await {
            Ok(_) => {
                files.insert(path, content);
                report.stored += 1;
            }
            Err(_) => report.refused += 1,
        }
    }
    Ok(())
}

/// The chunks of some files, with their content.
async fn chunks_of(cluster: &Cluster, files: &Files) -> Result<Chunks> {
    let client = connect(cluster).await?;
    let mut chunks = Chunks::new();
    for (path, content) in files {
        let file = client.open(path).await?;
        let handles = client.admin().chunks(&file).await?.into_iter().map(|chunk| chunk.handle);
        let parts = content.chunks(client.chunk_bytes().raw() as usize);
        chunks.extend(handles.zip(parts.map(|part| content.slice_ref(part))));
    }
    Ok(chunks)
}

/// Reads every file that the masters know, and compares its content.
async fn check_contents(cluster: &Cluster, files: &Files, report: &mut RestoreReport) -> Result<()> {
    let client = connect(cluster).await?;
    for (path, content) in files {
        let what = format!("{path} can be read");
        let read = eventually(&what, READ_TIMEOUT, async || {
            let file = client.open(path).await?;
            Ok(file.read_at(0, file.len().await?).await?)
        });
        match read.await {
            Ok(read) if read == *content => {}
            Ok(read) => report.findings.push(format!(
                "wrong content: {path} has {} bytes, {} were stored",
                read.len(),
                content.len()
            )),
            Err(error) => report.findings.push(format!("lost: {path}: {error:#}")),
        }
    }
    Ok(())
}

/// Checks that the chunkservers still have the chunks that were stored after the masters were copied. The
/// restored masters don't know these chunks.
fn check_kept(cluster: &Cluster, chunks: &Chunks, report: &mut RestoreReport) -> Result<()> {
    ensure!(!chunks.is_empty(), "no chunks were stored after the masters were copied");
    for (handle, content) in chunks {
        let mut found = false;
        for server in cluster.names(Role::Chunkserver) {
            for piece in handle.pieces() {
                found |= chunk_file(cluster, &server, piece)
                    .context("can't read a chunkserver's directory")?
                    .is_some();
            }
            found = found || is_in_pack(cluster, &server, content)?;
        }
        if !found {
            report
                .findings
                .push(format!("deleted: chunk {handle}, which was stored after the masters were copied"));
        }
    }
    Ok(())
}

/// Whether a server has this content in a pack, where small replicas are. A deleted one becomes a hole.
fn is_in_pack(cluster: &Cluster, server: &str, content: &[u8]) -> Result<bool> {
    let packs = std::fs::read_dir(cluster.data_of(server).join("packs")).context("can't list the packs")?;
    // The server may remove a pack meanwhile.
    let mut packs = packs.filter_map(|entry| std::fs::read(entry.ok()?.path()).ok());
    Ok(packs.any(|pack| (0..pack.len()).step_by(PACK_ALIGN_BYTES).any(|at| pack[at..].starts_with(content))))
}
