//! How to make the commands that change the form of a chunk from random values.

use gfs_proto::coding::{Code, DescriptionHash, ShardIndex};
use gfs_proto::id::{ChunkVersion, ServerId};
use gfs_state::{Chunk, CodedForm, Command, Form};

use super::pick::Pick;

pub(super) fn prepare_form(pick: &mut Pick<'_, '_>) -> Command {
    let wants_coded = pick.coin();
    let chunk = pick.chunk_that(|chunk| chunk.lease.is_none() && chunk.coded().is_some() == wants_coded);
    let form = form(pick, &chunk, chunk.content_version());
    Command::PrepareForm { handle: chunk.handle, expected_version: chunk.version, form }
}

pub(super) fn restore_form(pick: &mut Pick<'_, '_>) -> Command {
    let chunk = pick.chunk();
    let content = ChunkVersion::from_raw(pick.number(6));
    let form = form(pick, &chunk, content);
    let accepted = pick.one_in(3).then(|| pick.server());
    Command::RestoreForm { handle: chunk.handle, expected_version: chunk.version, form, content, accepted }
}

fn form(pick: &mut Pick<'_, '_>, chunk: &Chunk, source: ChunkVersion) -> Form {
    let members = pick.servers();
    let wants_replicas = pick.one_in(if chunk.coded().is_some() { 2 } else { 6 });
    let Some(code) = Code::new(2, 1).ok().filter(|_| !wants_replicas) else {
        let primary = pick.one_of_servers(&members);
        return Form::Replicas { members, base: vec![primary], primary, writer: pick.coin() };
    };
    let servers = if pick.coin() { members } else { (1..=3).map(ServerId::from_raw).collect() };
    let description = DescriptionHash::from_bytes([u8::from(pick.one_in(8)); 32]);
    let shards = ShardIndex::all().zip(servers).collect();
    Form::Shards {
        coded: CodedForm { code, length: 300, source, description, shards },
        taken_back: Vec::new(),
    }
}
