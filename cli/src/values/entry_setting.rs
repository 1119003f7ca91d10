//! Parses the settings of `gfs set`, such as `replication=2`.

use std::time::Duration;

use gfs_client::fs::{Code, DefaultRetention, Versioning};

use crate::values::retention::{parse_default_retention, parse_period};
use crate::values::units::{parse_bytes, parse_number, parse_unambiguous_duration};

/// One setting with its new value; `None` removes the setting.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Setting {
    Replication(Option<u32>),
    Trash(Option<Duration>),
    MaxBytes(Option<u64>),
    MaxEntries(Option<u64>),
    /// After how many days the objects of a bucket expire.
    Expire(Option<u32>),
    /// Whether everybody may read the objects of a bucket.
    Public(bool),
    /// Whether new entries in a directory lose the rights of others.
    Private(bool),
    Versions(Versioning),
    /// An object lock. It can't be taken away.
    Lock,
    /// What new files in a locked directory get.
    Retention(Option<DefaultRetention>),
    LongestRetention(Duration),
    /// An erasure code; `None` turns coded chunks back into replicas.
    Code(Option<Code>),
    /// Takes away a directory's own code, with its `after` and `racks`.
    InheritedCode,
    After(Duration),
    Racks(Option<u32>),
}

impl Setting {
    pub(crate) fn is_limit(self) -> bool {
        matches!(self, Self::MaxBytes(_) | Self::MaxEntries(_))
    }

    pub(crate) fn is_of_coding(self) -> bool {
        matches!(self, Self::Code(_) | Self::InheritedCode | Self::After(_) | Self::Racks(_))
    }

    pub(crate) fn is_of_bucket(self) -> bool {
        matches!(self, Self::Expire(_) | Self::Public(_))
    }

    pub(crate) fn is_of_versions(self) -> bool {
        matches!(self, Self::Versions(_) | Self::Lock | Self::Retention(_) | Self::LongestRetention(_))
    }

    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let Some((name, value)) = text.split_once('=') else {
            return Err(
                "write SETTING=VALUE, such as replication=2; `gfs set PATH` shows all settings".to_owned()
            );
        };
        match name.trim().to_ascii_lowercase().replace('_', "-").as_str() {
            "replication" => parse_value(value, "default", |value| parse_positive_number(value, "replicas"))
                .map(Self::Replication),
            "trash" => parse_value(value, "default", parse_unambiguous_duration).map(Self::Trash),
            "code" if value.trim().eq_ignore_ascii_case("default") => Ok(Self::InheritedCode),
            "code" => parse_value(value, "none", parse_code).map(Self::Code),
            "after" => parse_unambiguous_duration(value).map(Self::After),
            "racks" => parse_value(value, "default", parse_racks).map(Self::Racks),
            "max-bytes" => parse_value(value, "none", |value| require_above_zero(parse_bytes(value)?))
                .map(Self::MaxBytes),
            "max-entries" => parse_value(value, "none", |value| parse_positive_number(value, "entries"))
                .map(Self::MaxEntries),
            "expire" => parse_value(value, "off", parse_days).map(Self::Expire),
            "public" => parse_word_or_off(value, "read").map(Self::Public),
            "private" => parse_word_or_off(value, "on").map(Self::Private),
            "versions" => parse_versioning(value).map(Self::Versions),
            "lock" if value.trim().eq_ignore_ascii_case("on") => Ok(Self::Lock),
            "lock" => Err(format!(
                "{value:?} is not valid: write lock=on. To set the retention of new files, add retention=compliance:30d or retention=none. \
                 A lock can't be turned off"
            )),
            "retention" => parse_value(value, "none", parse_default_retention).map(Self::Retention),
            "longest-retention" => parse_period(value).map(Self::LongestRetention),
            _ => Err(format!(
                "there is no setting {name:?}: write replication=N, trash=TIME, max-bytes=SIZE, max-entries=N, \
                 code=K+M, after=TIME, racks=N, versions=on, lock=on, retention=MODE:TIME, longest-retention=TIME, \
                 expire=DAYS, public=read or private=on"
            )),
        }
    }
}

/// Returns `None` if `value` is the word `nothing`, which removes the setting.
fn parse_value<T>(
    value: &str,
    nothing: &str,
    parse: impl Fn(&str) -> Result<T, String>,
) -> Result<Option<T>, String> {
    if value.trim().eq_ignore_ascii_case(nothing) {
        Ok(None)
    } else {
        parse(value).map(Some).map_err(|error| format!("{error}, or {nothing}"))
    }
}

fn parse_positive_number<T: TryFrom<u64> + Default + PartialEq>(
    value: &str,
    what: &str,
) -> Result<T, String> {
    parse_number(value)
        .ok()
        .filter(|number| *number != T::default())
        .ok_or_else(|| format!("{value:?} is not valid: write a number of {what} above 0"))
}

pub(crate) fn parse_code(value: &str) -> Result<Code, String> {
    value.trim().parse().map_err(|_| {
        format!("{value:?} is not valid: write 2 or more data shards plus 1 or more parity shards, at most 15 in all, such as 4+2")
    })
}

fn parse_racks(value: &str) -> Result<u32, String> {
    value.trim().parse().map_err(|_| {
        format!(
            "{value:?} is not valid: write the number of racks that may fail without data becoming unreadable"
        )
    })
}

/// S3 counts whole days, in a signed number of 32 bits.
fn parse_days(value: &str) -> Result<u32, String> {
    const DAY_MS: u128 = 86_400_000;
    let ms = parse_unambiguous_duration(value).map_or(0, |time| time.as_millis());
    let days = i32::try_from(ms / DAY_MS).ok().filter(|days| *days > 0 && ms.is_multiple_of(DAY_MS));
    days.map(i32::unsigned_abs)
        .ok_or_else(|| format!("{value:?} is not valid: write whole days, such as 30d"))
}

fn parse_versioning(value: &str) -> Result<Versioning, String> {
    let all = [Versioning::On, Versioning::Suspended, Versioning::Off];
    let found = all.into_iter().find(|it| value.trim().eq_ignore_ascii_case(&it.to_string()));
    found.ok_or_else(|| format!("{value:?} is not valid: write on, suspended or off"))
}

/// Returns true for `word`, and false for `off`.
fn parse_word_or_off(value: &str, word: &str) -> Result<bool, String> {
    let is = |word| value.trim().eq_ignore_ascii_case(word);
    (is(word) || is("off"))
        .then(|| is(word))
        .ok_or_else(|| format!("{value:?} is not valid: write {word}, or off"))
}

fn require_above_zero(limit: u64) -> Result<u64, String> {
    if limit == 0 {
        Err("a limit of 0 would refuse everything: write a larger one".to_owned())
    } else {
        Ok(limit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_can_be_set_or_removed() {
        for (text, setting) in [
            ("replication=2", Setting::Replication(Some(2))),
            ("replication=default", Setting::Replication(None)),
            ("trash=1d", Setting::Trash(Some(Duration::from_secs(86_400)))),
            ("trash=0s", Setting::Trash(Some(Duration::ZERO))),
            ("max-bytes=10TiB", Setting::MaxBytes(Some(10 << 40))),
            ("max-entries=1000", Setting::MaxEntries(Some(1000))),
            ("max-entries=none", Setting::MaxEntries(None)),
            ("max_bytes=1.5 GiB", Setting::MaxBytes(Some(3 << 29))),
            ("expire=30d", Setting::Expire(Some(30))),
            ("expire=off", Setting::Expire(None)),
            ("public=read", Setting::Public(true)),
            ("public=off", Setting::Public(false)),
            ("private=on", Setting::Private(true)),
            ("private=off", Setting::Private(false)),
            ("versions=suspended", Setting::Versions(Versioning::Suspended)),
            ("retention=none", Setting::Retention(None)),
            ("Trash= Default", Setting::Trash(None)),
        ] {
            assert_eq!(Setting::parse(text), Ok(setting));
        }
        for bad in [
            "",
            "replication",
            "replication=",
            "replication=0",
            "trash=1",
            "trash=1m",
            "max-bytes=0",
            "expire=30",
            "expire=0d",
            "expire=36h",
            "public=write",
            "versions=yes",
            "lock=off",
            "code=1+2",
            "after=30",
            "racks=-1",
            "color=red",
        ] {
            assert!(Setting::parse(bad).is_err(), "{bad}");
        }
    }
}
