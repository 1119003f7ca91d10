//! Finds the group for a call with one address, and follows the masters when they say that it is elsewhere.

use std::sync::Arc;
use std::time::Duration;

use futures::future::Either;
use gfs_transport::outcome::mark_in_doubt;
use gfs_transport::retry::Backoff;
use gfs_types::volume::Group;
use gfs_types::{Error, Result};

use crate::state::core::Core;
use crate::state::session::scope::is_unfenced_change;
use crate::values::address::At;
use crate::values::attributes::Attributes;

/// How often one call starts again in another group. It is Linux's limit for the symbolic links in a path.
pub(super) const DETOURS_MAX: u32 = 40;
/// How long a change that was sent to a volume still waits for its answer once the volume is removed.
const LAST_ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// Whether a call may be abandoned and made again in another group.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Effect {
    Reads,
    Changes,
}

/// Where a call has got to.
#[derive(Debug)]
pub(crate) struct Route<'a> {
    root: &'a Arc<Core>,
    asked: &'a At,
    /// Set when masters have resolved a part of `asked`.
    resolved: Option<At>,
    detours: u32,
    /// Set when the call has first waited for a newer list.
    waiting: Option<Box<Backoff>>,
}

impl<'a> Route<'a> {
    pub(crate) fn new(root: &'a Arc<Core>, asked: &'a At) -> Self {
        Self { root, asked, resolved: None, detours: 0, waiting: None }
    }

    pub(crate) fn at(&self) -> &At {
        self.resolved.as_ref().unwrap_or(self.asked)
    }
    pub(super) fn group(&self) -> Group {
        self.root.group_of(self.at())
    }

    /// The `Core` for the next attempt.
    pub(super) async fn core(&self) -> Result<Arc<Core>> {
        match self.group() {
            Group::ROOT => Ok(self.root.clone()),
            volume => Box::pin(self.root.core_of(volume)).await,
        }
    }

    /// Makes a call in the group that has the address.
    pub(crate) async fn run<T, F>(&mut self, effect: Effect, call: impl Fn(Arc<Core>, At) -> F) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        loop {
            let core = self.core().await?;
            match unless_removed(&core, effect, call(core.clone(), self.at().clone())).await {
                Err(error) if may_be_elsewhere(&error) => Box::pin(self.follow(&core, error)).await?,
                answer => return answer,
            }
        }
    }

    /// Looks the address up, and so goes on to the group in which its walk ends.
    pub(super) async fn locate(&mut self, follows: bool) -> Result<Attributes> {
        let look = |core: Arc<Core>, at: At| async move {
            let at = if follows { at.followed() } else { at.itself() };
            Ok(core.masters.look_up(&at, 0, Duration::ZERO).await?.attributes)
        };
        self.run(Effect::Reads, look).await
    }

    /// Prepares the next attempt after a group's refusal, or returns the error.
    async fn follow(&mut self, core: &Core, refusal: Error) -> Result<()> {
        let path = if let Error::Elsewhere { path, .. } = refusal {
            path
        } else {
            // A link may lead to the group of the lock.
            let found = core.masters.look_up(&self.at().clone().itself(), 0, Duration::ZERO).await;
            let Err(Error::Elsewhere { path, .. }) = found else { return Err(refusal) };
            path
        };
        if !path.is_empty() {
            self.resolved.get_or_insert_with(|| self.asked.clone()).continue_at(path);
        }
        self.count_detour(core.group).await
    }

    /// Counts a refusal. If the list sends the call to the same group again, it is out of date: fetches it.
    pub(super) async fn count_detour(&mut self, refusing: Group) -> Result<()> {
        self.detours += 1;
        if self.group() == refusing {
            self.root.refresh_volumes().await?;
        }
        if self.group() != refusing {
            let too_many =
                || Error::bad_argument(format!("{} leads through too many symbolic links", self.asked));
            return if self.detours > DETOURS_MAX { Err(too_many()) } else { Ok(()) };
        }
        let unsettled = unsettled_error(self.root, refusing, self.at());
        if self.detours > DETOURS_MAX {
            return Err(unsettled);
        }
        self.waiting.get_or_insert_with(|| Box::new(self.root.backoff())).pause(&unsettled).await
    }
}

/// Whether nothing was done, and another group may take the call.
pub(super) fn may_be_elsewhere(error: &Error) -> bool {
    matches!(error, Error::Elsewhere { .. }) || is_unfenced_change(error)
}

/// The error of a call that a group refuses although the list says that it has the address.
fn unsettled_error(root: &Core, group: Group, at: &At) -> Error {
    let volume =
        root.volumes.find(group).map_or_else(|| format!("of {at}"), |volume| volume.path.to_string());
    Error::VolumeUnavailable { volume, why: "it is being added or removed: see `gfs volume list`".to_owned() }
}

/// Ends a call when its volume is removed, whose masters may never answer again. The error is [`Error::Elsewhere`] if the call
/// has certainly changed nothing.
pub(super) fn unless_removed<T>(
    core: &Core,
    effect: Effect,
    call: impl Future<Output = Result<T>>,
) -> impl Future<Output = Result<T>> {
    if core.group.is_root() {
        return Either::Left(call);
    }
    let mut call = Box::pin(call);
    Either::Right(Box::pin(async move {
        let before = core.masters.sessions.changes_begun();
        tokio::select! {
            biased;
            answer = &mut call => return answer,
            () = core.volumes.until_removed(core.group) => {}
        }
        // Guard repeated_elsewhere: only the volume's session could tell whether the change was made.
        if effect == Effect::Changes && core.masters.sessions.changes_begun() != before {
            // The masters of a removed volume usually keep running for some minutes, so the answer may still come.
            if let Ok(answer) = tokio::time::timeout(LAST_ANSWER_TIMEOUT, call).await {
                return answer;
            }
            mark_in_doubt();
            let volume =
                core.volumes.find(core.group).map(|volume| volume.path.to_string()).unwrap_or_default();
            return Err(Error::VolumeUnavailable {
                volume,
                why: "it was removed during this call".to_owned(),
            });
        }
        let asked_base = core.group.top_directory();
        Err(Error::Elsewhere { asked_base, asked_path: String::new(), path: String::new() })
    }))
}

impl Core {
    /// Makes a call in the group that has this address. `call` gets that group's `Core`, and the address to use there.
    pub(crate) async fn route<T, F>(
        self: &Arc<Self>,
        at: &At,
        effect: Effect,
        call: impl Fn(Arc<Self>, At) -> F,
    ) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        Route::new(self, at).run(effect, call).await
    }

    /// Asks one volume for its part of an answer. `None` if it has been removed meanwhile.
    pub(super) async fn ask_volume<T, F>(
        self: &Arc<Self>,
        volume: Group,
        call: impl Fn(Arc<Self>) -> F,
    ) -> Result<Option<T>>
    where
        F: Future<Output = Result<T>>,
    {
        let top = At::from(volume.top_directory());
        let mut route = Route::new(self, &top);
        loop {
            let core = match self.core_of(volume).await {
                Err(Error::NotFound { .. }) => return Ok(None),
                core => core?,
            };
            match unless_removed(&core, Effect::Reads, call(core.clone())).await {
                Err(Error::Elsewhere { .. }) => route.count_detour(volume).await?,
                answer => return answer.map(Some),
            }
        }
    }
}
