//! `gfs fsck --code`: what an erasure code would save.

use anyhow::Result;
use gfs_client::fs::{Code, Coding, CodingEstimate};
use gfs_proto::text::{count_of, escape_controls, show_bytes};

use crate::args::Fsck;
use crate::connection::session::Session;
use crate::files::patterns::{PathUse, expand_patterns};
use crate::output::json::json_structs;
use crate::values::code_fit::describe_misfits;

json_structs! {
    struct EstimateJson<'a> from (path: &'a str, code: Code, estimate: &CodingEstimate, notes: &'a [String]) {
        path: &'a str = path,
        code: Code = code,
        bytes: u64 = estimate.bytes,
        present_bytes: u64 = estimate.present_bytes,
        estimated_bytes: u64 = estimate.estimated_bytes,
        saved_bytes: u64 = estimate.saved_bytes(),
        codable_chunks: u64 = estimate.codable_chunks,
        coded_chunks: u64 = estimate.coded_chunks,
        short_chunks: u64 = estimate.short_chunks,
        safer_chunks: u64 = estimate.safer_chunks,
        notes: &'a [String] = notes,
    }
}

pub(super) async fn run(session: &Session, args: &Fsck, code: Code) -> Result<()> {
    let (fs, admin) = (&session.fs, session.fs.admin());
    for path in expand_patterns(fs, std::slice::from_ref(&args.path), PathUse::Look).await? {
        let path: &str = &path?;
        let estimate = admin.estimate_coding(fs.attributes(path).await?.id, code).await?;
        let (usage, overview) = (fs.own_usage(path).await?, admin.overview().await?);
        let coding = Coding::new(code).racks(usage.coding.and_then(|present| present.racks));
        let notes = describe_misfits(coding, usage.replication.unwrap_or(overview.replication), &overview);
        let json = EstimateJson::new(path, code, &estimate, &notes);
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
