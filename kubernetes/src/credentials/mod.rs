//! The topics that write the Secrets of a release, and keep them valid.
//!
//! May use: `disk`, `error`, `gfs`, `pods`, `release`, `secrets`, `topic`.

mod invitations;
mod renewal;
mod s3;
pub(crate) mod token_check;
mod tokens;

pub(crate) use self::invitations::Invitations;
pub(crate) use self::renewal::Renewal;
pub(crate) use self::s3::S3;
pub(crate) use self::tokens::Tokens;
