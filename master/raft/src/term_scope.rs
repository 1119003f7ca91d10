//! Binds proposals to the term in which the leader has checked their conditions.
//!
//! Some conditions are only in the leader's memory, such as that a file gets no new lease. They say nothing about a time in which
//! another master has led, even if this one leads again.

use gfs_proto::id::Term;

tokio::task_local! {
    static TERM: Term;
}

/// Runs work whose proposals fail unless this master still leads in `term`. Tasks that it spawns are not bound.
pub async fn within_term<T>(term: Term, work: impl Future<Output = T>) -> T {
    TERM.scope(term, work).await
}

pub(crate) fn bound_term() -> Option<Term> {
    TERM.try_with(|term| *term).ok()
}
