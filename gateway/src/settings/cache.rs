//! Keeps the settings of buckets for some seconds, so that requests don't ask the masters for them.

use std::sync::Arc;
use std::time::Duration;

use gfs_client::fs::{Attributes, EntryId, Gfs};
use gfs_proto::cache::BoundedCache;
use parking_lot::Mutex;
use s3s::{S3Result, s3_error};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::error::failed_with;
use crate::mapping::object_paths::BucketRoot;
use crate::settings::fields::{Settings, SettingsError};
use crate::settings::files;

/// How long settings are cached: a change that another program has made takes effect after this time.
const KNOWN_FOR: Duration = Duration::from_secs(5);
/// Maximum number of bucket names in the cache. Strangers can ask for any name.
const KNOWN_MAX: usize = 4096;

/// A bucket that has settings.
#[derive(Debug)]
pub(crate) struct Bucket {
    /// As old as the settings.
    pub(crate) directory: Attributes,
    pub(crate) settings: Settings,
}

/// The result of a lookup. The error is the text for clients.
type Answer<T> = Result<T, String>;

/// A lookup that runs or has ended. All requests that need it meanwhile share it, and also its failure.
#[derive(Clone)]
struct Lookup<T> {
    began: Instant,
    answer: watch::Receiver<Option<Answer<T>>>,
}

impl<T: Clone + Send + Sync + 'static> Lookup<T> {
    /// Runs in a task of its own, so that it ends even if no request waits for it any more.
    fn start(look: impl Future<Output = Result<T, SettingsError>> + Send + 'static) -> Self {
        let (sender, answer) = watch::channel(None);
        tokio::spawn(async move { sender.send_replace(Some(look.await.map_err(text_for_clients))) });
        Self { began: Instant::now(), answer }
    }

    fn is_current(&self) -> bool {
        let is_running = || self.answer.borrow().is_none() && self.answer.has_changed().is_ok();
        self.began.elapsed() < KNOWN_FOR || is_running()
    }

    async fn wait(mut self) -> S3Result<T> {
        let answer = self.answer.wait_for(Option::is_some).await.ok().and_then(|answer| answer.clone());
        let answer = answer.unwrap_or_else(|| Err("the gateway is stopping".to_owned()));
        answer.map_err(|text| s3_error!(ServiceUnavailable, "{text}"))
    }
}

/// Says nothing about the cluster, because the client may be a stranger.
fn text_for_clients(error: SettingsError) -> String {
    if let SettingsError::Unreadable { name, file } = &error {
        tracing::error!(setting = ?name, file, "can't read the settings of a bucket: refusing its requests");
        return error.to_string();
    }
    tracing::debug!(%error, "can't look up the settings of a bucket");
    "the masters that know this bucket or its settings don't answer".to_owned()
}

#[derive(Default)]
struct Known {
    /// Whether any bucket of the cluster has settings. If none has, no bucket is looked up.
    has_any: Option<Lookup<bool>>,
    buckets: BoundedCache<String, Lookup<Option<Arc<Bucket>>>, KNOWN_MAX>,
    /// The directory of the buckets, and when it was seen to pass no versions on to them.
    without_versions: Option<(EntryId, Instant)>,
}

#[derive(Clone)]
pub(crate) struct SettingsCache(Arc<Shared>);

struct Shared {
    /// The connection with the gateway's own rights.
    fs: Gfs,
    root: BucketRoot,
    /// Locked briefly, never across `.await`.
    known: Mutex<Known>,
}

impl SettingsCache {
    pub(crate) fn new(fs: &Gfs, root: &BucketRoot) -> Self {
        Self(Arc::new(Shared { fs: fs.clone(), root: root.clone(), known: Mutex::default() }))
    }

    /// `None` if the bucket has no settings, or does not exist. Each error has the status 503.
    pub(crate) async fn of_bucket(&self, name: &str) -> S3Result<Option<Arc<Bucket>>> {
        if self.lookup_of_any().wait().await? { self.lookup_of(name).wait().await } else { Ok(None) }
    }

    /// Makes the next request look again. Call it after a bucket or its settings have changed.
    pub(crate) fn forget(&self, name: &str) {
        let mut known = self.0.known.lock();
        known.has_any = None;
        known.buckets.remove(name);
    }

    /// Whether this parent of a bucket has lately had no versions, nor a directory above it.
    pub(crate) fn is_without_versions(&self, parent: EntryId) -> bool {
        let known = self.0.known.lock().without_versions;
        known.is_some_and(|(directory, since)| directory == parent && since.elapsed() < KNOWN_FOR)
    }
    pub(crate) fn note_without_versions(&self, parent: EntryId) {
        self.0.known.lock().without_versions = Some((parent, Instant::now()));
    }

    fn lookup_of_any(&self) -> Lookup<bool> {
        let mut known = self.0.known.lock();
        if let Some(lookup) = known.has_any.as_ref().filter(|lookup| lookup.is_current()) {
            return lookup.clone();
        }
        let fs = self.0.fs.clone();
        let lookup = Lookup::start(async move { Ok(files::has_any_bucket_settings(&fs).await?) });
        known.has_any.insert(lookup).clone()
    }

    fn lookup_of(&self, name: &str) -> Lookup<Option<Arc<Bucket>>> {
        let mut known = self.0.known.lock();
        if let Some(lookup) = known.buckets.get(name).filter(|lookup| lookup.is_current()) {
            return lookup.clone();
        }
        let lookup = Lookup::start(look_up(self.0.fs.clone(), self.0.root.bucket_path(name)));
        known.buckets.insert(name.to_owned(), lookup.clone());
        lookup
    }
}

async fn look_up(fs: Gfs, path: String) -> Result<Option<Arc<Bucket>>, SettingsError> {
    let directory = match fs.attributes(&path).await {
        Err(error) if failed_with!(error, NotFound | NotADirectory | BadPath) => return Ok(None),
        found => found?,
    };
    let settings = files::read(&fs, directory.id).await?;
    Ok((!settings.is_empty()).then(|| Arc::new(Bucket { directory, settings })))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn answer_counts_for_five_seconds_from_the_question() {
        let lookup = Lookup::start(async {
            tokio::time::sleep(Duration::from_secs(2)).await;
            Ok(7)
        });
        assert_eq!(lookup.clone().wait().await.unwrap(), 7);
        tokio::time::sleep(Duration::from_secs(2)).await;
        assert!(lookup.is_current());
        tokio::time::sleep(Duration::from_secs(2)).await;
        assert!(!lookup.is_current());
    }

    #[tokio::test(start_paused = true)]
    async fn requests_share_a_slow_lookup_and_its_failure() {
        let lookup = Lookup::<bool>::start(async {
            tokio::time::sleep(6 * KNOWN_FOR).await;
            Err(SettingsError::Contended)
        });
        tokio::time::sleep(5 * KNOWN_FOR).await;
        assert!(lookup.is_current());
        let (one, other) = tokio::join!(lookup.clone().wait(), lookup.clone().wait());
        assert!(
            [one, other]
                .into_iter()
                .all(|answer| answer.unwrap_err().code().as_str() == "ServiceUnavailable")
        );
        assert!(!lookup.is_current());
    }
}
