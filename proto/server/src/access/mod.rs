//! A server's side of [`gfs_types::access`]: its certificates, its access policy, and the check of each request.
//!
//! May use: `call_log`, `front_page`, `monitor`.

pub mod certificate;
mod enrollment;
mod gate;
mod host_names;
mod request_check;
mod saved;
mod strangers;
#[cfg(test)]
mod tests;

pub use enrollment::{Applicant, InvitationSource, enroll, renew};
pub use gate::{ChunkTokenCheck, Gate, Policy};
pub use host_names::parse_https_names;
pub use request_check::{
    Authenticator, Call, CallNotes, CheckedRoutes, Lookup, Subject, current_call, with_access_check,
    with_call_notes, with_own_notes,
};
#[cfg(any(test, fuzzing))]
pub(crate) use saved::fuzz_credentials;
pub use saved::{forget_credentials, has_certificate, is_readable_by_others, saved_masters};
