//! The leader's orders about erasure-coded chunks (`proto/proto/shards.proto`).
//!
//! - `describe`, `make` and `decode` turn one form of a chunk into the other, outside any grant
//! - `name` is a member's part in a grant of shards
//! - `inspect` verifies a stored shard, and tells what it is
//!
//! May use: `coded_read`, `grant`.

mod budget;
mod decode;
mod describe;
mod grpc_service;
mod inspect;
mod install;
mod make;
mod messages;
mod name;
mod transfer;

pub(crate) use grpc_service::ShardService;
