//! Sends messages and checkpoints to the other masters.
//!
//! May use: `identity`, `reports`, `storage`.

pub(crate) mod address_book;
pub(crate) mod checkpoint_transfer;
pub(crate) mod confirmation;
pub(crate) mod empty_appends;
pub(crate) mod message;
mod message_size;
pub(crate) mod network;
mod refusals;
pub(crate) mod shared_rounds;
pub(crate) mod spare_members;
