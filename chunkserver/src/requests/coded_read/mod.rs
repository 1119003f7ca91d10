//! Reads erasure-coded chunks (docs/develop/decisions/0101). A *sibling* is a server with another shard of the chunk.
//!
//! Each file uses only the files above it in this list:
//! - `own_piece`: reads and verifies the pieces of this server
//! - `for_sibling`: gives the stored bytes of a shard to another chunkserver
//! - `source`: reads the stored bytes of one shard, here or on a sibling
//! - `shard_reader`: reads the payload of any shard, and decodes it from others if necessary
//! - `for_client`: serves any range of the chunk
//!
//! May use: `read`.

mod for_client;
mod for_sibling;
mod own_piece;
mod shard_reader;
mod source;

pub(super) use for_client::{admit_coded_read, finish_coded_read};
pub(super) use for_sibling::read_for_sibling;
pub(super) use own_piece::{check_all_blocks, read_own_piece, verify_shard};
pub(crate) use shard_reader::ShardReader;
pub(super) use source::fetch_description;
