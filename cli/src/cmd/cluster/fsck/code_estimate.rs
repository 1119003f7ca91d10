//! `gfs fsck --code`: what an erasure code would save.

use anyhow::Result;
use gfs_client::fs::{Code, Coding, CodingEstimate};
use gfs_proto::text::{count_of, escape_controls, show_bytes};
use serde::Serialize;

use crate::args::Fsck;
use crate::connection::session::Session;
use crate::files::patterns::{PathUse, expand_patterns};
use crate::values::code_fit::describe_misfits;

#[derive(Serialize)]
struct EstimateJson<'a> {
    path: &'a str,
    code: Code,
    bytes: u64,
    present_bytes: u64,
    estimated_bytes: u64,
    saved_bytes: u64,
    codable_chunks: u64,
    coded_chunks: u64,
    short_chunks: u64,
    safer_chunks: u64,
    notes: &'a [String],
}

pub(super) async fn run(session: &Session, args: &Fsck, code: Code) -> Result<()> {
    let (fs, admin) = (&session.fs, session.fs.admin());
    for path in expand_patterns(fs, std::slice::from_ref(&args.path), PathUse::Look).await? {
        let path: &str = &path?;
        let estimate = admin.estimate_coding(fs.attributes(path).await?.id, code).await?;
        let (usage, overview) = (fs.own_usage(path).await?, admin.overview().await?);
        let coding = Coding::new(code).racks(usage.coding.and_then(|present| present.racks));
        let notes = describe_misfits(coding, usage.replication.unwrap_or(overview.replication), &overview);
        let json = EstimateJson {
            path,
            code,
            bytes: estimate.bytes,
            present_bytes: estimate.present_bytes,
            estimated_bytes: estimate.estimated_bytes,
            saved_bytes: estimate.saved_bytes(),
            codable_chunks: estimate.codable_chunks,
            coded_chunks: estimate.coded_chunks,
            short_chunks: estimate.short_chunks,
            safer_chunks: estimate.safer_chunks,
            notes: &notes,
        };
        session.print(&json, || as_text(path, code, &estimate, &notes))?;
    }
    Ok(())
}

fn as_text(path: &str, code: Code, estimate: &CodingEstimate, notes: &[String]) -> String {
    let [bytes, present, estimated, saved] =
        [estimate.bytes, estimate.present_bytes, estimate.estimated_bytes, estimate.saved_bytes()]
            .map(show_bytes);
    let path = escape_controls(path);
    let mut lines = vec![format!(
        "{path}: {bytes} take {present}; with {code} they would take {estimated}, which saves {saved}"
    )];
    for (chunks, fate) in [
        (estimate.codable_chunks, "would be coded"),
        (estimate.coded_chunks, "coded already"),
        (estimate.short_chunks, "too short, or no smaller as shards"),
        (estimate.safer_chunks, "safer as replicas"),
    ] {
        lines.extend((chunks > 0).then(|| format!("  {}: {fate}", count_of(chunks, "chunk"))));
    }
    lines.extend(notes.iter().map(|note| format!("note: {note}")));
    lines.join("\n")
}
