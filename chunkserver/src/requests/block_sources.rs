//! Grant step 3: chooses the content that all members adopt, and the member that supplies each of its blocks
//! (docs/develop/protocol.md, Damaged blocks).

use gfs_proto::blocks::{BadBlocks, BlockSet};
use gfs_proto::link::Peer;
use gfs_proto::size::BLOCK_BYTES;

use crate::replica::{Candidate, Grant, ReplicaSummary, most_advanced_member};
use crate::store::{Content, RequestStatus};

/// A member's description of its replica.
pub(crate) struct MemberContent {
    pub(crate) member: Peer,
    pub(crate) held: ReplicaSummary,
    pub(crate) content: Content,
    pub(crate) bad: BadBlocks,
}

/// Where the blocks of the chosen content come from.
pub(super) struct BlockSources<'a> {
    pub(super) chosen: &'a MemberContent,
    /// The members that can supply blocks, with these blocks. The preferred ones come first.
    pub(super) donors: Vec<(&'a Peer, BlockSet)>,
    /// The blocks that no member can supply.
    pub(super) gaps: BlockSet,
    /// Whether a member that has to replace its replica can't read one of the gaps, and so may have it after all.
    pub(super) is_gap_in_doubt: bool,
}

impl<'a> BlockSources<'a> {
    /// Takes the content with the most mutations, unless another one has fewer gaps. Each whole member of the base has
    /// all committed mutations. `None` if no member can be the source.
    pub(super) fn choose(grant: &Grant, collected: &'a [MemberContent]) -> Option<Self> {
        let candidates: Vec<_> =
            collected.iter().map(|one| Candidate { server: one.member.server, held: one.held }).collect();
        let first = most_advanced_member(grant, &candidates)?;
        let first = collected.iter().find(|one| one.member.server == first)?;
        let is_whole = |one: &&MemberContent| grant.base.contains(&one.member.server) && !one.held.partial;
        let whole: Vec<_> = collected.iter().filter(is_whole).collect();
        let best = Self::of(first, &whole);
        if best.gaps.is_empty() {
            return Some(best);
        }
        let others = whole.iter().map(|other| Self::of(other, &whole));
        std::iter::once(best).chain(others).min_by_key(|sources| sources.gaps.count())
    }

    fn of(chosen: &'a MemberContent, whole: &[&'a MemberContent]) -> Self {
        let others = whole.iter().copied().filter(|other| other.member.server != chosen.member.server);
        let (same, different): (Vec<_>, Vec<_>) = others.partition(|other| other.has_history_of(chosen));
        let mut gaps: BlockSet = chosen.blocks().collect();
        let mut donors = Vec::new();
        // Guard one_source: each block comes from whichever member has it.
        for donor in std::iter::once(chosen).chain(same).chain(different.iter().copied()) {
            let blocks = donor.blocks_that_fit(chosen);
            blocks.iter().for_each(|block| gaps.remove(block));
            donors.push((&donor.member, blocks));
        }
        let is_gap_in_doubt =
            different.iter().any(|it| it.bad.unreadable.iter().any(|block| gaps.contains(block)));
        Self { chosen, donors, gaps, is_gap_in_doubt }
    }
}

impl MemberContent {
    fn blocks(&self) -> impl Iterator<Item = u32> + use<> {
        (0..).take(self.content.block_crcs.len())
    }

    /// Replicas that have applied the same mutations after the same adoption are equal (promise P5).
    fn has_history_of(&self, other: &Self) -> bool {
        (self.held.adopted, self.content.serial) == (other.held.adopted, other.content.serial)
    }

    /// The blocks of `wanted` that this replica can supply.
    fn blocks_that_fit(&self, wanted: &Self) -> BlockSet {
        let good = wanted.blocks().filter(|block| !self.bad.contains(*block));
        if self.has_history_of(wanted) {
            return good.collect();
        }
        let (here, there) = (&self.content, &wanted.content);
        // Guard donor_lacks_request: equal checksums are not equal bytes (decision 0022).
        let (lacking, surplus) = (blocks_written_only_in(there, here), blocks_written_only_in(here, there));
        let fits = |block: &u32| {
            let has_crc = here.block_crcs.get(*block as usize) == there.block_crcs.get(*block as usize);
            // Appends have made this replica's block longer. Its first bytes are verified when they arrive.
            let is_longer =
                (block + 1).saturating_mul(BLOCK_BYTES) > there.length && here.length > there.length;
            !lacking.contains(*block) && (has_crc || (is_longer && !surplus.contains(*block)))
        };
        good.filter(fits).collect()
    }
}

/// The blocks of `other` that were overwritten by requests which only `one` knows.
fn blocks_written_only_in(one: &Content, other: &Content) -> BlockSet {
    let only = one.requests.outcomes().filter(|(id, _)| other.requests.status(*id) == RequestStatus::New);
    let overwrites = only.filter(|(_, at)| at.length > 0 && at.offset < other.length);
    let blocks = overwrites.flat_map(|(_, at)| {
        at.offset / BLOCK_BYTES..at.offset.saturating_add(at.length).min(other.length).div_ceil(BLOCK_BYTES)
    });
    blocks.collect()
}

#[cfg(test)]
mod tests {
    use gfs_proto::id::{ChunkVersion, ClientId, RequestId, Serial, ServerId};
    use gfs_proto::size::ChunkBytes;

    use super::*;
    use crate::store::Outcome;

    const LENGTH: u32 = 2 * BLOCK_BYTES + 100;

    /// A replica of three blocks, of which these are corrupt.
    fn member(server: u64, corrupt: &[u32]) -> MemberContent {
        MemberContent {
            member: Peer { server: ServerId::from_raw(server), address: String::new() },
            held: ReplicaSummary { adopted: ChunkVersion::from_raw(1), ..ReplicaSummary::default() },
            content: Content { length: LENGTH, block_crcs: vec![10, 11, 12], ..Content::default() },
            bad: BadBlocks { corrupt: corrupt.iter().copied().collect(), ..BadBlocks::default() },
        }
    }

    /// Adds a mutation of 10 bytes that only this member has applied. `crc` is the new checksum of its block.
    fn ahead(mut member: MemberContent, offset: u32, crc: u32) -> MemberContent {
        let request = RequestId { client: ClientId::from_raw(1), sequence: 1 };
        member.content.requests.record(request, 0, Outcome { offset, length: 10 });
        member.content.block_crcs[(offset / BLOCK_BYTES) as usize] = crc;
        member.content.length = LENGTH.max(offset + 10);
        (member.content.serial, member.held.end.serial) = (Serial::from_raw(1), Serial::from_raw(1));
        member
    }

    /// The server whose content is chosen, the server that supplies each block (0 for a gap), and whether a gap is in doubt.
    fn choose(members: &[MemberContent]) -> (u64, Vec<u64>, bool) {
        let grant = Grant {
            version: ChunkVersion::from_raw(2),
            members: members.iter().map(|one| one.member.clone()).collect(),
            base: members.iter().map(|one| one.member.server).collect(),
            primary: ServerId::from_raw(1),
            writer: false,
            keeps_readers: true,
            fresh: false,
            accepted: false,
            chunk_bytes: ChunkBytes::DEFAULT,
        };
        let sources = BlockSources::choose(&grant, members).unwrap();
        let donor = |block| {
            let found = sources.donors.iter().find(|(_, blocks)| blocks.contains(block));
            assert_eq!(found.is_none(), sources.gaps.contains(block));
            found.map_or(0, |(peer, _)| peer.server.raw())
        };
        (sources.chosen.member.server.raw(), (0..3).map(donor).collect(), sources.is_gap_in_doubt)
    }

    #[test]
    fn each_block_comes_from_a_member_that_has_it() {
        assert_eq!(
            choose(&[member(1, &[0, 1]), member(2, &[1, 2]), member(3, &[0, 2])]),
            (1, vec![2, 3, 1], false)
        );
        assert_eq!(choose(&[member(1, &[0, 1]), member(2, &[1])]), (1, vec![2, 0, 1], false));
    }

    #[test]
    fn a_member_that_is_behind_supplies_unchanged_blocks() {
        assert_eq!(
            choose(&[member(1, &[1]), ahead(member(2, &[0]), BLOCK_BYTES, 99)]),
            (2, vec![1, 2, 2], false)
        );
    }

    #[test]
    fn an_uncommitted_mutation_in_a_bad_block_is_dropped() {
        let append = |corrupt| ahead(member(2, corrupt), LENGTH, 99);
        assert_eq!(choose(&[member(1, &[0]), append(&[2])]), (1, vec![2, 1, 1], false));
        // The longer last block begins with the shorter one.
        assert_eq!(
            choose(&[member(1, &[2]), append(&[1]), ahead(member(3, &[0, 1, 2]), LENGTH, 99)]).1[2],
            2
        );
    }

    #[test]
    fn an_equal_checksum_does_not_replace_a_missing_write() {
        assert_eq!(choose(&[member(1, &[]), ahead(member(2, &[0]), 0, 10)]), (1, vec![1, 1, 1], false));
    }

    #[test]
    fn a_gap_is_in_doubt_if_its_holder_would_replace_it() {
        let unreadable = |server| MemberContent {
            bad: BadBlocks { unreadable: [1].into_iter().collect(), ..BadBlocks::default() },
            ..member(server, &[])
        };
        assert!(!choose(&[member(1, &[1]), unreadable(2)]).2);
        assert!(choose(&[ahead(member(1, &[1]), 0, 99), unreadable(2)]).2);
    }

    #[test]
    fn a_partial_replica_supplies_nothing() {
        let mut partial = member(2, &[]);
        partial.held.partial = true;
        assert_eq!(choose(&[member(1, &[1]), partial]), (1, vec![1, 0, 1], false));
    }
}
