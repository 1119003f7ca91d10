//! `gfs fsck --orphans`: chunks that the masters don't know (docs/develop/decisions/0026).

use anyhow::Result;
use gfs_proto::id::{ChunkHandle, ServerId};

use crate::args::Fsck;
use crate::connection::session::Session;
use crate::output::print_line;
use crate::output::results::ClusterResult;

pub(super) async fn list(session: &Session) -> Result<()> {
    let mut after = ChunkHandle::default();
    let mut count = 0_u64;
    loop {
        let page = session.fs.admin().orphans(after).await?;
        let Some(last) = page.last() else { break };
        after = last.handle;
        for orphan in page {
            count += 1;
            let servers: Vec<String> = orphan.servers.iter().map(ServerId::to_string).collect();
            let json = ClusterResult::Orphan { handle: orphan.handle.raw(), servers: &servers };
            session.print(&json, || format!("{}  on {}", orphan.handle, servers.join(", ")))?;
        }
    }
    if !session.json {
        print_line(&format!("{} that the masters don't know", gfs_proto::text::count_of(count, "chunk")))?;
    }
    Ok(())
}

pub(super) async fn release(session: &Session, args: &Fsck) -> Result<()> {
    let admin = session.fs.admin();
    if args.even_locked {
        admin.release_orphans_even_locked().await?
    } else {
        admin.release_orphans().await?
    }
    session.print(&ClusterResult::OrphansReleased { released: true }, || {
        "the chunkservers are deleting the chunks that the masters don't know".to_owned()
    })
}
