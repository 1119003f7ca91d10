//! What `gfs set` shows and changes of a bucket: its public access and its lifecycle.

use std::time::Duration;

use anyhow::{Result, anyhow};
use gfs_client::fs::{Attributes, Gfs, Usage, UserKind};
use gfs_gateway::expiry::{self, Run, Runs};
use gfs_gateway::lifecycle::Rule;
use gfs_gateway::public_access::{self, PublicAccess};
use gfs_gateway::settings::{self, SettingsError};
use gfs_proto::text::{escape_controls, shell_quote};
use serde::Serialize;

use crate::exit::usage_error;
use crate::output::json::json_structs;
use crate::values::date::show_date_from_ms;
use crate::values::entry_setting::Setting;

/// How long the settings of a volume wait for those of its bucket, which are in the root group.
const ROOT_GROUP_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct Bucket {
    pub(crate) public: PublicAccess,
    pub(crate) rules: Vec<Rule>,
    /// The days of the rule that `expire=` sets.
    pub(crate) expire_days: Option<u32>,
    pub(crate) runs: Runs,
}

fn can_be_bucket(path: &str, entry: &Attributes) -> bool {
    let name = path.trim_end_matches('/').rsplit('/').next().unwrap_or_default();
    entry.is_directory() && gfs_gateway::is_bucket_name(name)
}

/// `None` for a directory in the root, where gateways have their buckets by default.
fn directory_above(path: &str) -> Option<&str> {
    path.trim_end_matches('/').rsplit_once('/').map(|(above, _)| above).filter(|above| !above.is_empty())
}

/// Whether the masters let this client use the settings of buckets. Trying it would be a line in the audit log.
async fn may_use_settings(fs: &Gfs) -> Result<bool> {
    Ok(fs.identity().await?.user.is_none_or(|user| matches!(user.kind, UserKind::Admin | UserKind::Gateway)))
}

impl Bucket {
    /// `None` if the directory has no settings of a bucket.
    pub(crate) async fn read(fs: &Gfs, directory: &Attributes) -> Result<Option<Self>> {
        let settings = settings::read(fs, directory.id).await?;
        if settings.is_empty() {
            return Ok(None);
        }
        let public = public_access::of_settings(directory, &settings);
        let lifecycle = settings.lifecycle.unwrap_or_default();
        let runs = if lifecycle.rules.is_empty() {
            Runs::default()
        } else {
            expiry::runs_of(fs, directory.id).await?
        };
        Ok(Some(Self { public, expire_days: lifecycle.simple_days(), rules: lifecycle.rules, runs }))
    }
}

/// The part of the output of `gfs set PATH` that is about a bucket.
pub(super) struct Report(Result<Found>);

enum Found {
    Nothing,
    /// The directory may have settings that this user can't read.
    Hidden,
    Settings(Box<Bucket>),
}

json_structs! {
    pub(super) struct RunJson<'a> from (run: &'a Run) {
        began_ms: u64 = run.began_ms,
        objects: u64 = run.objects,
        versions: u64 = run.versions,
        uploads: u64 = run.uploads,
        failed: u64 = run.failed,
        error: Option<&'a String> = run.stalled.as_ref().or(run.error.as_ref()),
    }

    pub(super) struct RuleJson<'a> from (rule: &'a Rule) {
        id: &'a str = &rule.id,
        enabled: bool = !rule.disabled,
        text: String = rule.to_string(),
    }
}

#[derive(Serialize)]
#[serde(untagged)]
pub(super) enum BucketJson<'a> {
    Failed {
        error: String,
    },
    Settings {
        public: String,
        expire_days: Option<u32>,
        rules: Vec<RuleJson<'a>>,
        last_run: Option<RunJson<'a>>,
        current_run: Option<RunJson<'a>>,
    },
}

impl Report {
    /// A failure becomes a part of the report, so that the other settings are still shown.
    pub(super) async fn read(fs: &Gfs, path: &str, entry: &Attributes) -> Self {
        let read = async {
            if entry.is_directory() && may_use_settings(fs).await? {
                Ok(Bucket::read(fs, entry).await?.map(Box::new).map_or(Found::Nothing, Found::Settings))
            } else if can_be_bucket(path, entry) && directory_above(path).is_none() {
                Ok(Found::Hidden)
            } else {
                Ok(Found::Nothing)
            }
        };
        if entry.volume() == 0 {
            return Self(read.await);
        }
        let read = tokio::time::timeout(ROOT_GROUP_TIMEOUT, read).await;
        Self(read.unwrap_or_else(|_| Err(anyhow!("the cluster's main masters don't answer"))))
    }

    pub(super) fn as_json(&self) -> Option<BucketJson<'_>> {
        match &self.0 {
            Ok(Found::Nothing | Found::Hidden) => None,
            Err(error) => Some(BucketJson::Failed { error: error.to_string() }),
            Ok(Found::Settings(bucket)) => Some(BucketJson::Settings {
                public: bucket.public.to_string(),
                expire_days: bucket.expire_days,
                rules: bucket.rules.iter().map(RuleJson::new).collect(),
                last_run: bucket.runs.last.as_ref().map(RunJson::new),
                current_run: bucket.runs.current.as_ref().map(RunJson::new),
            }),
        }
    }

    pub(super) fn add_to_text(&self, all: String, usage: &Usage) -> String {
        let mut lines = vec![all];
        let mut add =
            |label: &str, text: &str| lines.push(format!("  {label:<12} {}", escape_controls(text)));
        match &self.0 {
            Ok(Found::Nothing) => {}
            Ok(Found::Hidden) => add("bucket", "only administrators see a lifecycle or public access here"),
            Err(error) => add("bucket", &format!("unknown: {error}")),
            Ok(Found::Settings(bucket)) => {
                add("public", &bucket.public.to_string());
                for (index, rule) in bucket.rules.iter().enumerate() {
                    add(if index == 0 { "lifecycle" } else { "" }, &format!("{}: {rule}", rule.id));
                }
                for (label, run) in [("last run", &bucket.runs.last), ("running", &bucket.runs.current)] {
                    if let Some(run) = run {
                        add(label, &format!("{}: {run}", show_date_from_ms(run.began_ms)));
                    }
                }
                if !bucket.rules.is_empty() && bucket.runs == Runs::default() {
                    add(
                        "last run",
                        "none yet: it begins within half a minute if a gateway serves this bucket",
                    );
                }
                if !bucket.rules.is_empty() && usage.trash == Some(Duration::ZERO) {
                    add("warning", "the bucket has no trash, so what expires can't be restored");
                }
            }
        }
        lines.join("\n")
    }
}

/// Makes those of the changes that are about a bucket.
pub(super) async fn change(fs: &Gfs, path: &str, entry: &Attributes, changes: &[Setting]) -> Result<()> {
    if !changes.iter().any(|setting| setting.is_of_bucket()) {
        return Ok(());
    }
    let turns_on = |setting: &Setting| matches!(setting, Setting::Expire(Some(_)) | Setting::Public(true));
    if changes.iter().any(turns_on) && !can_be_bucket(path, entry) {
        return Err(usage_error(format!(
            "{path} can't be a bucket: a bucket is a directory whose name has 3 to 63 lower-case letters, digits, dots and \
             hyphens. A rule for a part of a bucket needs a prefix: see docs/use/s3-lifecycles.md"
        )));
    }
    if !may_use_settings(fs).await? {
        return Err(anyhow!(
            "only administrators can change the settings `expire` and `public`: ask an administrator, or change them through the S3 API with a key from `gfs key create --manage {}`",
            shell_quote(path)
        ));
    }
    for setting in changes {
        if let Setting::Public(is_readable) = *setting {
            public_access::set(fs, path, is_readable).await?;
        }
        if let Setting::Expire(days) = *setting {
            settings::change(fs, entry.id, |settings| {
                settings.lifecycle = settings.lifecycle.take().unwrap_or_default().with_simple_days(days);
                Ok::<_, SettingsError>(())
            })
            .await?;
        }
    }
    Ok(())
}

/// What the user should know after these changes.
pub(super) async fn note_after(
    fs: &Gfs,
    path: &str,
    entry: &Attributes,
    changes: &[Setting],
) -> Option<String> {
    let word = shell_quote(path);
    if changes.contains(&Setting::Expire(None)) {
        let has_rules = settings::read(fs, entry.id).await.ok()?.lifecycle.is_some();
        return has_rules.then(|| format!("the other rules of the bucket stay: `gfs set {word}` shows them"));
    }
    let root = shell_quote(directory_above(path)?);
    if changes.iter().any(|setting| matches!(setting, Setting::Public(_))) {
        return Some(format!(
            "this takes effect only at a gateway with `--root {root}`. For a part of a bucket, use \
             `mc anonymous set download ALIAS/BUCKET/PREFIX/`, or `none`"
        ));
    }
    let expires = changes.iter().any(|setting| matches!(setting, Setting::Expire(_)));
    expires.then(|| format!("files expire only while a gateway runs with `--root {root}`"))
}
