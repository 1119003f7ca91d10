//! The data plane of a chunkserver: requests over framed TCP (decision 0003).
//!
//! The data plane only moves bytes; the rules of the chunk protocol are behind [`Handler`].
//!
//! Each file uses only the files above it in this list:
//! - `push_limit`: limits how many pushes are received at a time
//! - `push_buffer`: keeps pushed data until its write arrives
//! - `signs_of_life`: tracks the requests in progress on a connection, for signs of life
//! - `read`: plans the answer to a read
//! - `push`: receives and forwards pushed data
//! - `request`: the types of requests, and how frames are parsed into them
//! - `handler`: the trait that carries out requests
//! - `authorization`: checks passes and certificates
//! - `send`: writes the answers of a connection
//! - `connection`: reads the frames of a connection, and calls all of the above
//!
//! May use: `disk_calls`, `store`.

mod authorization;
mod connection;
mod connection_limit;
mod handler;
mod push;
mod push_buffer;
mod push_limit;
pub(crate) mod read;
mod request;
mod send;
mod signs_of_life;
#[cfg(test)]
mod tests;

pub(crate) use connection::DataPlane;
pub(crate) use connection_limit::connections_max;
pub(crate) use handler::Handler;
pub(crate) use push_buffer::{PushBuffer, Reservation};
pub(crate) use read::ReadPlan;
pub(crate) use request::{ApplyRequest, DraftPart, DraftRequest, ExpectedShard, ReadRequest, WriteRequest};

#[cfg(any(test, fuzzing))]
pub(crate) use request::fuzz_parse;
