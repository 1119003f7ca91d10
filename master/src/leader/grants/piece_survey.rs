//! Asks chunkservers which content the replicas and shards of a chunk have, and chooses the pieces with the newest one.
//! Restored masters need this, because reports tell only the stored versions (docs/develop/decisions/0102).

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use futures::future::join_all;
use gfs_proto::coding::{DescriptionHash, ShardHandle, ShardIndex};
use gfs_proto::id::{ChunkHandle, ChunkVersion, ServerId};
use gfs_proto::size::REPLICATION_MAX;
use gfs_proto::{Error, Result, pb};
use gfs_state::{CodedForm, Form};

use super::forms::pieces::parse_summary;
use crate::cluster::Reign;
use crate::leader::shared::chunkserver_calls::has_content;
use crate::leader::shared::context::Context;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct PieceId {
    pub(crate) server: ServerId,
    /// `None` for a replica.
    pub(crate) index: Option<ShardIndex>,
}

#[derive(Clone, Debug)]
pub(crate) struct Piece {
    pub(crate) id: PieceId,
    /// The source version of a shard, or the adopted version of a replica.
    pub(crate) content: ChunkVersion,
    /// The description of a shard, as a form that names no shards.
    pub(crate) description: Option<CodedForm>,
    /// For a shard, too, the length is that of the chunk.
    pub(crate) state: pb::InspectReplicaReply,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Survey {
    pub(crate) pieces: Vec<Piece>,
    /// The pieces whose content is unknown: the server is silent, or can't read the shard's header.
    pub(crate) unanswered: Vec<PieceId>,
}

impl Survey {
    pub(crate) async fn take(
        context: &Context,
        reign: &Reign,
        handle: ChunkHandle,
        asked: &[PieceId],
    ) -> Self {
        let answers = join_all(asked.iter().map(|id| inspect_piece(context, reign, handle, *id))).await;
        let mut survey = Self::default();
        for (id, answer) in asked.iter().zip(answers) {
            match answer {
                Ok(piece) => survey.pieces.extend(piece),
                Err(_) => survey.unanswered.push(*id),
            }
        }
        survey
    }

    // Guard half_named_shards_win: stored versions must not decide. After an interrupted grant, one shard would outrank
    // three good replicas.
    pub(crate) fn newest_content(&self) -> ChunkVersion {
        self.pieces.iter().map(|piece| piece.content).max().unwrap_or_default()
    }

    pub(crate) fn pieces_of(&self, content: ChunkVersion) -> impl Iterator<Item = &Piece> {
        self.pieces.iter().filter(move |piece| piece.content == content)
    }

    /// The form of this content that survives the most losses. `None` if it has no whole replica and too few shards.
    pub(crate) fn safest_form(&self, content: ChunkVersion, avoid: &BTreeSet<ServerId>) -> Option<Form> {
        let is_usable = |piece: &&Piece| {
            piece.id.index.is_none() && has_content(&piece.state) && !avoid.contains(&piece.id.server)
        };
        let replicas = self.pieces_of(content).filter(is_usable).take(REPLICATION_MAX as usize);
        let members: Vec<ServerId> = replicas.map(|piece| piece.id.server).collect();
        match self.decodable_shards(content, avoid) {
            Some(coded) if coded.shards.len() - usize::from(coded.code.data()) + 1 >= members.len() => {
                Some(Form::Shards { taken_back: coded.servers(), coded })
            }
            Some(_) | None => Some(Form::Replicas {
                primary: *members.first()?,
                base: members.clone(),
                members,
                writer: false,
            }),
        }
    }

    /// At least k shards of this content that fit together.
    pub(crate) fn decodable_shards(
        &self,
        content: ChunkVersion,
        avoid: &BTreeSet<ServerId>,
    ) -> Option<CodedForm> {
        let mut pieces: Vec<&Piece> =
            self.pieces_of(content).filter(|piece| !avoid.contains(&piece.id.server)).collect();
        // Of two shards with one index, the first one is named: a sound one, and then the one that was named last.
        pieces.sort_by_key(|piece| {
            (piece.id.index, piece.state.corrupt, piece.state.partial, Reverse(piece.state.version))
        });
        let mut forms = BTreeMap::<DescriptionHash, CodedForm>::new();
        for piece in pieces {
            let (Some(index), Some(described)) = (piece.id.index, &piece.description) else { continue };
            let form = forms.entry(described.description).or_insert_with(|| described.clone());
            if form.holder(index).is_none() {
                form.shards.push((index, piece.id.server));
            }
        }
        forms.into_values().find(CodedForm::is_decodable)
    }
}

/// `None` if the server has no such piece.
async fn inspect_piece(
    context: &Context,
    reign: &Reign,
    handle: ChunkHandle,
    id: PieceId,
) -> Result<Option<Piece>> {
    let unknown = Error::NoReplica { handle };
    if !context.soft.with(|cluster, _, now| cluster.servers.is_alive(id.server, now)) {
        return Err(unknown);
    }
    let Some(index) = id.index else {
        let state =
            context.servers.inspect_replicas(reign, handle, &[id.server]).await.pop().ok_or(unknown)??;
        let content = ChunkVersion::from_raw(state.adopted);
        return Ok(state.present.then_some(Piece { id, content, description: None, state }));
    };
    let reply =
        context.servers.read_description(reign, id.server, ShardHandle::new(handle, index), false).await?;
    let Some(mut state) = reply.shard.filter(|shard| shard.present) else { return Ok(None) };
    let description = reply.summary.as_ref().and_then(parse_summary).ok_or(unknown)?;
    state.length = description.length;
    Ok(Some(Piece { id, content: description.source, description: Some(description), state }))
}

impl fmt::Display for Piece {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.id.index.zip(self.description.as_ref()) {
            Some((index, described)) => write!(f, "shard {index} ({})", described.code)?,
            None if has_content(&self.state) => f.write_str("a replica")?,
            None => f.write_str("a partial replica")?,
        }
        write!(f, " of {} on {}", self.content, self.id.server)
    }
}
