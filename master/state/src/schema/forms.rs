//! The two forms of a chunk: replicas, or the shards of an erasure code. A *piece* is a replica or a shard
//! (docs/develop/erasure-coding.md).

use std::fmt;

use gfs_proto::coding::{Code, DescriptionHash, ShardIndex};
use gfs_proto::id::{ChunkHandle, ChunkVersion, EntryId, ServerId};

use crate::schema::codec::{Encodable, record, stored_as, tagged};
use crate::schema::format::Chunk;

record! {
    /// The shards that a grant names.
    pub struct CodedForm {
        code: Code,
        /// The exact length of the chunk.
        length: u32,
        /// The version of the replicas from which the shards were made.
        source: ChunkVersion,
        description: DescriptionHash,
        /// In ascending order of their indexes. A server can have several after a disk has moved.
        shards: Vec<(ShardIndex, ServerId)>,
    }
}

tagged! {
    /// The pieces that a grant is going to name.
    pub enum Form {
        1 Replicas {
            members: Vec<ServerId>,
            /// The members that have a replica with the content already. The others join.
            base: Vec<ServerId>,
            primary: ServerId,
            writer: bool,
        }
        2 Shards {
            coded: CodedForm,
            /// The servers whose shard was not made for this grant. A drain does not keep them from becoming members.
            taken_back: Vec<ServerId>,
        }
    }
}

impl CodedForm {
    /// Each server once, in the order of the indexes.
    pub fn servers(&self) -> Vec<ServerId> {
        let mut servers = Vec::with_capacity(self.shards.len());
        for (_, server) in &self.shards {
            if !servers.contains(server) {
                servers.push(*server);
            }
        }
        servers
    }

    pub fn holder(&self, index: ShardIndex) -> Option<ServerId> {
        self.shards.iter().find(|(named, _)| *named == index).map(|(_, server)| *server)
    }

    pub fn names(&self, index: ShardIndex, server: ServerId) -> bool {
        self.shards.contains(&(index, server))
    }

    pub fn has_all_shards(&self) -> bool {
        self.shards.len() == usize::from(self.code.shards())
    }

    /// Whether at least k indexes of the code are named, each once and in order.
    pub fn is_decodable(&self) -> bool {
        self.shards.len() >= usize::from(self.code.data())
            && self.shards.is_sorted_by(|one, next| one.0 < next.0)
            && self.shards.iter().all(|(index, _)| self.code.contains(*index))
    }

    /// Whether the shards of both forms fit together.
    pub fn has_description_of(&self, other: &Self) -> bool {
        (self.description, self.code, self.length, self.source)
            == (other.description, other.code, other.length, other.source)
    }
}

impl Chunk {
    /// A new chunk of one file, whose `members` have its first version already.
    pub(crate) fn already_written(
        handle: ChunkHandle,
        file: EntryId,
        goal: u32,
        members: &[ServerId],
    ) -> Self {
        let version = ChunkVersion::NONE.next();
        Self {
            handle,
            file,
            goal,
            references: 1,
            history: Default::default(),
            version,
            confirmed: version,
            members: members.to_vec(),
            pending: None,
            lease: None,
        }
    }

    /// The confirmed shards; `None` if the confirmed members have replicas.
    pub fn coded(&self) -> Option<&CodedForm> {
        self.history.coded.as_deref()
    }

    /// The shards of the pending grant; `None` if there is no such grant, or if its members get replicas.
    pub fn pending_coded(&self) -> Option<&CodedForm> {
        self.history.pending_coded.as_deref()
    }

    /// Whether the pending grant replaces replicas by shards, or shards by replicas or by shards of another description.
    pub fn changes_form(&self) -> bool {
        let description = |coded: &CodedForm| coded.description;
        self.pending.is_some() && self.coded().map(description) != self.pending_coded().map(description)
    }

    /// Whether the confirmed or the pending grant names a server's shard with this index, or for `None` its replica.
    pub fn names_piece(&self, server: ServerId, index: Option<ShardIndex>) -> bool {
        let names = |members: &[ServerId], coded: Option<&CodedForm>| match index {
            Some(index) => coded.is_some_and(|coded| coded.names(index, server)),
            None => coded.is_none() && members.contains(&server),
        };
        names(&self.members, self.coded())
            || self.pending.as_ref().is_some_and(|pending| names(&pending.members, self.pending_coded()))
    }

    /// Pieces whose source version or adopted version is lower than this one may lack acknowledged data.
    pub fn content_version(&self) -> ChunkVersion {
        let confirmed = self.coded().map_or(self.confirmed, |coded| coded.source);
        confirmed.max(self.history.restored_content.unwrap_or_default())
    }
}

impl fmt::Display for CodedForm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} shards of {}", self.code, self.source)?;
        self.shards.iter().try_for_each(|(index, server)| write!(f, " {index}:{server}"))
    }
}

impl fmt::Display for Form {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Replicas { members, base, primary, writer } => {
                let kind = if *writer { "writable " } else { "" };
                write!(f, "{kind}replicas on {members:?}, base {base:?}, primary {primary}")
            }
            Self::Shards { coded, .. } => coded.fmt(f),
        }
    }
}

stored_as! {
    Code as u32: |code| code.raw(), Self::from_raw;
    ShardIndex as u8: |index| index.raw(), |index| Self::new(index.into());
    DescriptionHash as [u8; 32]: |hash| hash.bytes(), |bytes| Some(Self::from_bytes(bytes));
}

impl Encodable for Box<CodedForm> {
    fn encode_into(&self, out: &mut Vec<u8>) {
        CodedForm::encode_into(self, out);
    }
    fn decode_from(bytes: &mut &[u8]) -> Option<Self> {
        CodedForm::decode_from(bytes).map(Self::new)
    }
    fn overwrite_from(&mut self, bytes: &mut &[u8]) -> Option<()> {
        CodedForm::overwrite_from(self, bytes)
    }
}
