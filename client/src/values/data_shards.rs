//! Which server has which bytes of an erasure-coded chunk. Every member serves any range, so this only saves a hop.

use gfs_types::coding::{Code, Layout};
use gfs_types::id::ServerId;
use gfs_types::pb;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct DataShards {
    layout: Layout,
    /// By index.
    holders: Vec<ServerId>,
}

impl DataShards {
    /// `None` for a code that this release doesn't know.
    pub(crate) fn parse(message: &pb::DataShards) -> Option<Self> {
        let code = Code::from_raw(message.code)?;
        let holders = message.holders.iter().copied().take(code.data().into()).map(ServerId::from_raw);
        Some(Self { layout: Layout::new(code, message.length), holders: holders.collect() })
    }

    pub(crate) fn code(&self) -> Code {
        self.layout.code()
    }

    /// The server that has the byte at this offset of the chunk.
    pub(crate) fn holder_of(&self, offset: u32) -> Option<ServerId> {
        let part = self.layout.parts(offset..u32::MAX).next()?;
        self.holders.get(usize::from(part.index)).copied()
    }

    pub(crate) fn is_holder(&self, server: ServerId) -> bool {
        self.holders.contains(&server)
    }
}

#[cfg(test)]
mod tests {
    use gfs_types::size::BLOCK_BYTES;

    use super::*;

    #[test]
    fn each_byte_has_a_holder_until_the_chunk_ends() {
        let (border, length) = (2 * BLOCK_BYTES, 3 * BLOCK_BYTES);
        let shards = DataShards::parse(&pb::DataShards { code: 0x21, length, holders: vec![7, 5] }).unwrap();
        let offsets = [0, border - 1, border, length];
        assert_eq!(
            offsets.map(|at| shards.holder_of(at).map(ServerId::raw)),
            [Some(7), Some(7), Some(5), None]
        );
    }
}
