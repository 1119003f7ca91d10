//! Drafts: the content of a new file, stored before the masters have the file (docs/develop/protocol.md, Small files).

use std::time::Duration;

use crate::state::chunk::summary_of;
use futures::future::{join, join_all};
use gfs_proto::frame::Payload;
use gfs_proto::id::{ChunkHandle, ServerId};
use gfs_proto::link::{Peer, SIGN_OF_LIFE_PERIOD};
use gfs_proto::{Error, Result, fault, pb};

use crate::data::{DraftPart, DraftRequest};
use crate::replica::CommitState;
use crate::state::server::Chunkserver;
use crate::store::{self, ReplicaState, Ticket};

/// How long another member may be silent while it stores a draft. A member of an older release gives no signs of
/// life, and has to store the draft within this time.
const MEMBER_TIMEOUT: Duration = SIGN_OF_LIFE_PERIOD.saturating_mul(3);

/// Stores the content of a new chunk, and sends it to the other members. Returns when all have it on their disks.
/// After an error, the client must not send this draft again. Copies that were stored are garbage, since no
/// file refers to them.
pub(crate) async fn store_and_replicate_draft(
    server: &Chunkserver,
    request: &DraftRequest,
    payload: &Payload,
) -> Result<()> {
    fault::try_reach("draft::received").await?;
    let began = server.now();
    let others = request.others.iter().map(|member| forward_draft(server, request, member, payload));
    let own = async {
        let create = || server.store.create_with_content(request.handle, payload.bytes.clone());
        add_replica(server, request.handle, create).await?;
        Ok::<_, Error>(server.now().since(began))
    };
    // Send the content to the others before this server writes its own copy.
    let (others, own) = join(join_all(others), own).await;
    let own = own?;
    // Guard draft_published_early: the client publishes the file after this success, so every member must
    // have stored the content.
    let mut took = others.into_iter().collect::<Result<Vec<_>>>()?;
    took.push((server.own_id(), own));
    server.paces.record_mutation(&took, server.now());
    fault::try_reach("draft::before_ack").await
}

/// Sends a draft to another member. Never retries (guard *draft_repeated*): a delayed duplicate could recreate
/// the old content on a server that has lost this replica in the meantime. Returns how long the member took.
async fn forward_draft(
    server: &Chunkserver,
    request: &DraftRequest,
    member: &Peer,
    payload: &Payload,
) -> Result<(ServerId, Duration)> {
    // Use a short timeout. The client keeps waiting as long as this server sends signs of life, so a silent
    // member would otherwise delay it for long.
    let timeout = MEMBER_TIMEOUT.min(request.timeout);
    let began = server.now();
    let sent = server.links.store_draft(member, &[], request.handle, payload, timeout).await;
    let handle = request.handle;
    sent.map(|()| (member.server, server.now().since(began))).map_err(|error| {
        tracing::debug!(%handle, server = %member.server, %error, "could not store a draft on another server");
        Error::MemberFailed { handle, server: member.server }
    })
}

/// Writes a part of a long draft. With the last missing part the draft becomes a replica, durably.
pub(crate) async fn store_part(
    server: &Chunkserver,
    DraftPart { handle, draft_length, .. }: DraftPart,
    payload: &Payload,
) -> Result<Option<pb::CompleteDraft>> {
    fault::try_reach("draft::part_received").await?;
    let (_, id) = server.identity()?;
    let mut slot = server.shared.partial_drafts.lock(handle, server.now()).await?;
    let began = server.now();
    let whole = server.call_store(handle, || {
        // Guard draft_part_lost: after an error, a restart or a long pause the draft begins anew, and never gets the earlier parts.
        let mut draft = slot.take().map_or_else(|| server.store.begin_draft(handle, draft_length), Ok)?;
        draft.write(payload)?;
        if draft.is_whole() {
            return draft.sync().map(Some);
        }
        *slot = Some(draft);
        Ok(None)
    })?;
    let Some(mut whole) = whole else { return Ok(None) };
    server.shared.partial_drafts.forget(handle);
    add_replica(server, handle, || whole.commit()).await?;
    let took_us = u64::try_from(server.now().since(began).as_micros()).unwrap_or(u64::MAX);
    fault::try_reach("draft::before_last_ack").await?;
    Ok(Some(pb::CompleteDraft { server: id.raw(), took_us }))
}

/// Lets `create` add the replica to the store, unless this server has one.
async fn add_replica(
    server: &Chunkserver,
    handle: ChunkHandle,
    create: impl FnOnce() -> store::Result<(ReplicaState, Ticket)>,
) -> Result<()> {
    server.identity()?;
    let ticket = server.with_new_chunk(handle, |state| {
        let stored = server.run_watching_for_disk_hang(handle, create);
        let (stored, ticket) = stored.map_err(server.to_wire_error())?;
        // The content can be marked as committed already: readers learn of the replica only when the masters
        // have created its file, and by then all members have the content.
        let replica = server.record_new_replica(handle, summary_of(&stored), CommitState::Committed);
        state.replica.insert(replica).mark_as_draft();
        Ok(ticket)
    })?;
    // Guard draft_unsynced: wait until the content is on the disk. Otherwise a power cut could leave
    // an empty chunk, which would be read as an empty file.
    server.wait_as_disk_call(handle, ticket).await?.map(drop).map_err(server.to_wire_error())
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use gfs_proto::frame::{self, Frame, Head, Kind};
    use gfs_proto::{Environment, pb};
    use tokio::io::AsyncWriteExt;

    use super::*;
    use crate::tests::CLUSTER;
    use crate::tests::upkeep::server_in;

    /// A chunkserver that freezes after the greeting: it refuses nothing and answers nothing.
    async fn frozen() -> Peer {
        let mut listener = Environment::of_test().net.listen("127.0.0.1:0").await.unwrap();
        let address = listener.local_address().unwrap().to_string();
        tokio::spawn(async move {
            let mut connection = listener.accept().await.unwrap();
            let greeting = frame::read_frame(&mut connection).await.unwrap().unwrap();
            let hello = pb::HelloMeta {
                cluster: CLUSTER.to_string(),
                from: 2,
                signs_of_life: true,
                drafts: true,
                ..Default::default()
            };
            let answer = Frame::new(Head::new(Kind::Hello, greeting.head.request), &hello);
            frame::write_frame(&mut connection, &answer, &[]).await.unwrap();
            connection.flush().await.unwrap();
            std::future::pending::<()>().await;
        });
        Peer { server: ServerId::from_raw(2), address }
    }

    #[tokio::test(start_paused = true)]
    async fn frozen_member_does_not_hold_up_a_draft() {
        let (_files, server) = server_in(Environment::of_test(), &["/a"]);
        let (member, handle) = (frozen().await, ChunkHandle::from_raw(1));
        let failed = Error::MemberFailed { handle, server: member.server };
        let request = DraftRequest {
            handle,
            others: vec![member],
            is_from_member: false,
            timeout: Duration::from_secs(60),
        };
        let payload = Payload::new(0, Bytes::from_static(b"small"));
        let kept = tokio::time::timeout(
            Duration::from_secs(10),
            store_and_replicate_draft(&server, &request, &payload),
        );
        assert_eq!(kept.await.unwrap(), Err(failed));
    }
}
