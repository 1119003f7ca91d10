//! Decides whether a call may proceed: authenticates it, sheds load, and holds back the calls that need the chunks of files,
//! or locks, until restored masters have completed their files.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::BoxFuture;
use gfs_proto::access::{Authenticator, Call, CallNotes, Caller, Credential, Gate};
use gfs_proto::method::{Method, Restore};
use gfs_proto::trace::SpanStore;
use gfs_proto::{Error, Result};
use gfs_state::incarnation;
use gfs_state::lookup::read;

use super::context::Context;
use super::load_shedding::LoadShedder;
use super::volumes::admission::{admit_call, may_serve};

/// So many calls of clients take a few milliseconds, for which Raft and heartbeats can wait.
const CALLS_PER_PASS: usize = 64;
/// Maximum number of silent chunkservers that an error names.
const NAMED_MAX: usize = 8;

/// Checks each call before its service gets it, and audits it afterwards.
pub(crate) struct CallGate {
    context: Arc<Context>,
    span_store: Arc<SpanStore>,
    new_calls: Arc<LoadShedder>,
    /// Set once the state is known not to be in the midst of a restore.
    is_restored: AtomicBool,
}

impl CallGate {
    pub(super) fn new(context: Arc<Context>, span_store: Arc<SpanStore>) -> Self {
        Self { context, span_store, new_calls: LoadShedder::new(CALLS_PER_PASS), is_restored: false.into() }
    }

    // Guard used_before_restored: a reader would get chunks of different times, and a writer's chunk would hide a later one.
    fn check_is_restored(&self, method: Method) -> Result<()> {
        if self.is_restored.load(Ordering::Relaxed) || method.classes().restore == Restore::Proceeds {
            return Ok(());
        }
        let view = self.context.view();
        if incarnation::is_restoring(&view)? {
            return Err(self.restoring_error()?);
        }
        // A running master never sees a restore begin, unless it is still waiting for its first state.
        self.is_restored.store(read::settings(&view).is_ok(), Ordering::Relaxed);
        Ok(())
    }

    fn restoring_error(&self) -> Result<Error> {
        let awaited = self.context.soft.with(|cluster, view, now| cluster.awaited_by_restore(view, now))?;
        let Some(first) = awaited.first().filter(|_| self.context.soft.servers_had_time_to_report()) else {
            return Ok(Error::Busy {
                what: "the masters are still recovering files after a restore, so the cluster".to_owned(),
            });
        };
        let named: Vec<String> = awaited.iter().take(NAMED_MAX).map(ToString::to_string).collect();
        let more = if awaited.len() > NAMED_MAX { " and others" } else { "" };
        let what = format!(
            "{}{more} may have the latest chunks of restored files: start each, or remove it as in `gfs server forget {first}`. \
             Until then the cluster",
            named.join(", ")
        );
        Ok(Error::Busy { what })
    }
}

impl Authenticator for CallGate {
    fn gate(&self) -> &Gate {
        &self.context.access.gate
    }
    fn span_store(&self) -> Option<&Arc<SpanStore>> {
        Some(&self.span_store)
    }
    fn authenticate<'a>(&'a self, credential: &'a Credential) -> BoxFuture<'a, Result<Caller>> {
        Box::pin(async move {
            let caller = self.context.access.authenticate(credential).await;
            // A volume without a recent update may just lack the user.
            if let (Err(Error::NotLoggedIn { .. }), Credential::Secret { .. }) = (&caller, credential)
                && !may_serve(&self.context)
            {
                return Err(Error::unavailable(
                    "this master can't check the token, because it serves a volume and has had no recent update from the root group (the cluster's main masters)",
                ));
            }
            caller
        })
    }
    fn admit(&self, method: Method, metadata: &axum::http::HeaderMap) -> Result<()> {
        admit_call(&self.context, method, metadata)?;
        self.check_is_restored(method)
    }
    fn queue_call(&self, method: Method) -> Option<BoxFuture<'static, Result<()>>> {
        if method.is_only_for_servers() || self.new_calls.try_admit() {
            return None;
        }
        Some(Box::pin(self.new_calls.clone().admit(method)))
    }

    fn record_call(&self, call: &Call, method: Method, notes: Option<&CallNotes>, error: Option<&Error>) {
        self.context.record_in_audit_log(call, method, notes, error);
    }
}
