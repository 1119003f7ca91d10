//! The variables of `gfs single`: its own, MinIO's, and those of Bitnami's image of MinIO.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use gfs_gateway::keys::is_valid_key_id;
use gfs_page::PublicUrl;
use gfs_proto::access::decode_saved_text;

use super::IgnoredSetting;
use crate::exit::usage_error;
use crate::values::units::{parse_scrub_period, parse_switch};

/// The first one that is set counts. Each also has a form with `_FILE`.
const KEY_NAMES: [&str; 3] = ["GFS_S3_KEY", "MINIO_ROOT_USER", "MINIO_ACCESS_KEY"];
const SECRET_NAMES: [&str; 3] = ["GFS_S3_SECRET", "MINIO_ROOT_PASSWORD", "MINIO_SECRET_KEY"];
const BUCKETS_NAMES: [&str; 2] = ["GFS_S3_BUCKETS", "MINIO_DEFAULT_BUCKETS"];
const SCRUB_PERIOD_NAME: &str = "GFS_SCRUB_PERIOD";
const PRIVATE_BUCKETS_NAME: &str = "GFS_PRIVATE_BUCKETS";
pub(super) const ACCESS_FILE_NAME: &str = "GFS_ACCESS_FILE";
/// The minimum is MinIO's. A longer text than the maximum comes from a wrong file.
const SECRET_BYTES: std::ops::RangeInclusive<usize> = 8..=256;
/// This much of a file is read: enough for the longest secret in UTF-16.
const FILE_BYTES_MAX: u64 = 4096;
const ENV_FILE_NAME: &str = "MINIO_CONFIG_ENV_FILE";
/// This much of a file of variables is read. Real ones have a few KiB.
const ENV_FILE_BYTES_MAX: u64 = 1 << 20;
/// Docker mounts secrets here, and MinIO looks here for a file whose name is relative.
const SECRETS_DIRECTORY: &str = "/run/secrets";

const CONSOLE_FLAGS: &str = "the web UI has only --console-address :9001 and --console-url https://HOST";
/// What to do instead of the variables whose names begin like this. The first match counts.
const ADVICE: [(&str, &str); 16] = [
    (
        "GFS_S3_",
        "the variables are GFS_S3_KEY, GFS_S3_SECRET and GFS_S3_BUCKETS; the first two also with _FILE",
    ),
    ("MINIO_API_CORS", "set CORS rules for each bucket, or add --cors all"),
    ("MINIO_AUDIT", "the audit log is in master/audit of the data directory"),
    ("MINIO_BROWSER", CONSOLE_FLAGS),
    ("MINIO_CONSOLE", CONSOLE_FLAGS),
    ("MINIO_IDENTITY", "there is no LDAP or OpenID; `gfs key create` makes further keys"),
    ("MINIO_KMS", "objects are NOT encrypted; encrypt the disk, and add --disks-encrypted"),
    ("MINIO_NOTIFY", "`gfs webhook add` names a receiver of events"),
    ("MINIO_PROMETHEUS", "--metrics :9002 serves metrics"),
    ("MINIO_REGION", "every region works"),
    ("MINIO_SITE_REGION", "every region works"),
    ("MINIO_SCHEME", "add --tls-cert and --tls-key for HTTPS"),
    ("MINIO_SERVER_ACCESS_KEY", "`gfs key create` makes further keys"),
    ("MINIO_SERVER_SECRET_KEY", "`gfs key create` makes further keys"),
    ("MINIO_SERVER_URL", "every host name works"),
    ("MINIO_STORAGE_CLASS", "the number of drives decides on the code; `gfs set / code=4+2` chooses another"),
];

/// The root key as the variables describe it. There is no secret without an id.
#[derive(Default, PartialEq, Eq)]
pub(crate) struct WantedKey {
    pub(crate) id: Option<String>,
    pub(crate) secret: Option<String>,
}

impl fmt::Debug for WantedKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WantedKey").field("id", &self.id).finish_non_exhaustive()
    }
}

#[derive(PartialEq, Eq, Debug)]
pub(crate) struct WantedBucket {
    pub(crate) name: String,
    /// Whether everybody may read its objects; `None` leaves that as it is.
    pub(crate) is_public: Option<bool>,
}

/// Where the web UI is served.
#[derive(Debug)]
pub(crate) struct WantedConsole {
    pub(crate) listen: String,
    pub(crate) url: Option<PublicUrl>,
}

/// A value, and the variable that gave it.
struct Setting {
    name: String,
    value: String,
}

/// Each variable is removed when it is used, so those left at the end have no effect.
pub(crate) struct Variables {
    unused: BTreeMap<String, String>,
    ignored: Vec<IgnoredSetting>,
}

pub(crate) fn is_variable_of_single(name: &str) -> bool {
    name.starts_with("GFS_S3_")
        || name.starts_with("MINIO_")
        || [SCRUB_PERIOD_NAME, PRIVATE_BUCKETS_NAME, ACCESS_FILE_NAME].contains(&name)
}

impl Variables {
    /// An empty variable counts as unset. A file of variables from Windows leaves a CR at the end of each.
    pub(crate) fn new(all: impl Iterator<Item = (OsString, OsString)>) -> Self {
        let texts = all.map(|(name, value)| {
            let value = value.to_string_lossy().trim_end_matches(['\r', '\n']).to_owned();
            (name.to_string_lossy().trim_start_matches('\u{feff}').to_owned(), value)
        });
        let unused = texts.filter(|(name, value)| is_variable_of_single(name) && !value.is_empty()).collect();
        Self { unused, ignored: Vec::new() }
    }

    /// As in MinIO, the variables in the file win over those of the environment, and the file may be missing.
    pub(super) fn add_from_file(&mut self) -> Result<()> {
        let Some(path) = self.take(ENV_FILE_NAME) else { return Ok(()) };
        match read_text(Path::new(&path), ENV_FILE_BYTES_MAX) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                self.ignore(ENV_FILE_NAME, "its file does not exist");
            }
            read => {
                let text = read.with_context(|| format!("can't read {path}, which {ENV_FILE_NAME} names"))?;
                self.unused.extend(Self::new(text.lines().filter_map(parse_assignment)).unused);
            }
        }
        Ok(())
    }

    pub(super) fn ignore(&mut self, name: &str, advice: &'static str) {
        self.ignored.push(IgnoredSetting { name: name.to_owned(), advice });
    }

    pub(super) fn take(&mut self, name: &str) -> Option<String> {
        self.unused.remove(name)
    }

    pub(super) fn take_s3_address(&mut self) -> Option<String> {
        self.take("MINIO_ADDRESS").or_else(|| Some(format!(":{}", self.take("MINIO_API_PORT_NUMBER")?)))
    }

    /// The arguments are the flags, which win over variables.
    pub(super) fn take_console(
        &mut self,
        listen: Option<String>,
        url: Option<PublicUrl>,
    ) -> Option<WantedConsole> {
        const URL_NAME: &str = "MINIO_BROWSER_REDIRECT_URL";
        let listen = listen
            .or_else(|| self.take("MINIO_CONSOLE_ADDRESS"))
            .or_else(|| Some(format!(":{}", self.take("MINIO_CONSOLE_PORT_NUMBER")?)))?;
        let is_off = |value: String| ["off", "false", "0"].contains(&value.to_ascii_lowercase().as_str());
        if self.take("MINIO_BROWSER").is_some_and(is_off) {
            return None;
        }
        let url = url.or_else(|| {
            // A wrong value stays, and is reported as ignored.
            let parsed: PublicUrl = self.unused.get(URL_NAME)?.parse().ok()?;
            self.unused.remove(URL_NAME);
            Some(parsed)
        });
        Some(WantedConsole { listen, url })
    }

    pub(super) fn take_scrub_period(&mut self) -> Result<Option<Duration>> {
        let period = self.take(SCRUB_PERIOD_NAME).map(|text| parse_scrub_period(&text)).transpose();
        period.map_err(|why| usage_error(format!("{SCRUB_PERIOD_NAME}: {why}")))
    }

    pub(super) fn take_private_buckets(&mut self) -> Result<bool> {
        let is_on = self.take(PRIVATE_BUCKETS_NAME).map_or(Ok(false), |text| parse_switch(&text));
        is_on.map_err(|why| usage_error(format!("{PRIVATE_BUCKETS_NAME}: {why}")))
    }

    fn take_first(&mut self, names: impl IntoIterator<Item = String>) -> Option<Setting> {
        let mut given =
            names.into_iter().filter_map(|name| Some(Setting { value: self.unused.remove(&name)?, name }));
        let first = given.next()?;
        let advice = "another variable for the same setting comes first";
        self.ignored.extend(given.map(|Setting { name, .. }| IgnoredSetting { name, advice }));
        Some(first)
    }

    /// As in MinIO, a file wins over a value.
    fn take_value_or_file(&mut self, names: &[&str]) -> Result<Option<Setting>> {
        let forms = names.iter().flat_map(|name| [format!("{name}_FILE"), (*name).to_owned()]);
        match self.take_first(forms) {
            Some(Setting { name, value }) if name.ends_with("_FILE") => {
                // The error leaves out the path: it may be the secret itself, in the wrong variable.
                let value = read_text(Path::new(&value), FILE_BYTES_MAX)
                    .with_context(|| format!("can't read the file that {name} names"))?;
                Ok(Some(Setting { name, value }))
            }
            other => Ok(other),
        }
    }

    pub(super) fn take_key(&mut self) -> Result<WantedKey> {
        let (id, secret) = (self.take_value_or_file(&KEY_NAMES)?, self.take_value_or_file(&SECRET_NAMES)?);
        if let Some(Setting { name, .. }) = id.as_ref().filter(|id| !is_valid_key_id(&id.value)) {
            return Err(usage_error(format!(
                "{name}: the id of a key must have 3 to 128 characters, which are letters, digits and `_ - . @ +`; the first must be a letter or a digit"
            )));
        }
        if let Some(Setting { name, value }) = &secret {
            if id.is_none() {
                return Err(usage_error(format!(
                    "{name} gives the secret of a key, but the key's id is missing: set GFS_S3_KEY or MINIO_ROOT_USER"
                )));
            }
            let is_unreadable = |letter: char| letter.is_control() || letter == char::REPLACEMENT_CHARACTER;
            if !SECRET_BYTES.contains(&value.len()) || value.contains(is_unreadable) {
                let (min, max) = SECRET_BYTES.into_inner();
                return Err(usage_error(format!(
                    "{name}: a secret is one line of {min} to {max} bytes in UTF-8, and this value is not"
                )));
            }
        }
        Ok(WantedKey { id: id.map(|id| id.value), secret: secret.map(|secret| secret.value) })
    }

    /// Bitnami's list is `NAME[:POLICY],..`, also with semicolons or spaces.
    pub(super) fn take_buckets(&mut self) -> Result<Vec<WantedBucket>> {
        let Some(Setting { name: variable, value }) = self.take_first(BUCKETS_NAMES.map(str::to_owned))
        else {
            return Ok(Vec::new());
        };
        let is_separator = |letter: char| letter.is_whitespace() || ",;\"'".contains(letter);
        let mut buckets = Vec::new();
        for item in value.split(is_separator).filter(|item| !item.is_empty()) {
            let (name, policy) = item.split_once(':').unwrap_or((item, ""));
            if !gfs_gateway::is_bucket_name(name) {
                return Err(usage_error(format!(
                    "{variable}: {name:?} can't be a bucket name: a name has 3 to 63 characters, which are lower-case letters, digits, `-` and `.`"
                )));
            }
            let is_public = match policy {
                "" | "upload" => None,
                "none" | "private" => Some(false),
                "download" | "public" => Some(true),
                _ => {
                    return Err(usage_error(format!(
                        "{variable}: {item:?} is not valid: write {name}, or {name}:download to let everybody read the bucket"
                    )));
                }
            };
            if ["upload", "public"].contains(&policy) {
                let advice = "writes without a key stay refused; `mc anonymous set` allows them";
                self.ignored.push(IgnoredSetting { name: format!("{variable} {item}"), advice });
            }
            buckets.push(WantedBucket { name: name.to_owned(), is_public });
        }
        Ok(buckets)
    }

    pub(super) fn into_ignored(self) -> Vec<IgnoredSetting> {
        let left = self.unused.into_iter().filter(|(name, value)| !asks_for_nothing(name, value));
        let unknown = left.map(|(name, _)| {
            let known = ADVICE.iter().find(|(start, _)| name.starts_with(start));
            IgnoredSetting { advice: known.map_or("see docs/from-minio.md", |(_, advice)| advice), name }
        });
        self.ignored.into_iter().chain(unknown).collect()
    }
}

/// Whether a variable turns off what gfs doesn't have, or Kubernetes has set it for a service named `minio`.
fn asks_for_nothing(name: &str, value: &str) -> bool {
    let is_off = ["MINIO_BROWSER", "MINIO_UPDATE"].contains(&name) && value.eq_ignore_ascii_case("off");
    is_off || name.contains("_SERVICE_") || name.contains("_TCP") || value.starts_with("tcp://")
}

/// Reads `NAME=VALUE`, also with `export` and quotes. A commented-out line has no effect: its name begins with `#`.
fn parse_assignment(line: &str) -> Option<(OsString, OsString)> {
    let (name, value) = line.trim().trim_start_matches("export ").split_once('=')?;
    let value = value.trim();
    let unquoted = ['"', '\''].into_iter().find_map(|quote| value.strip_prefix(quote)?.strip_suffix(quote));
    Some((name.trim().into(), unquoted.unwrap_or(value).into()))
}

fn read_text(path: &Path, bytes_max: u64) -> std::io::Result<String> {
    let path: PathBuf = if path.exists() { path.into() } else { Path::new(SECRETS_DIRECTORY).join(path) };
    let mut bytes = Vec::new();
    std::fs::File::open(path)?.take(bytes_max).read_to_end(&mut bytes)?;
    Ok(decode_saved_text(&bytes).trim_start_matches('\u{feff}').trim().to_owned())
}
