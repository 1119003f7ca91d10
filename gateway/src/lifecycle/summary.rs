//! A lifecycle for people: its rules in words, and the one simple rule that the shell and the web UI set.

use std::fmt;

use gfs_proto::text::{count_of, show_bytes};
use s3s::dto::{Timestamp, TimestampFormat};

use crate::lifecycle::rules::{Expiry, Filter, Lifecycle, Rule, from_seconds};

/// The id of the rule of `gfs set BUCKET expire=30d`.
const SIMPLE_ID: &str = "gfs-expire";

impl Lifecycle {
    /// After how many days all objects expire by the simple rule.
    pub fn simple_days(&self) -> Option<u32> {
        self.rules.iter().find_map(|rule| match rule.expiry? {
            Expiry::Days(days) if rule.id == SIMPLE_ID && !rule.disabled => {
                (rule.filter.to_string() == Filter::default().to_string()).then_some(days)
            }
            Expiry::Days(_) | Expiry::Date(_) | Expiry::Markers(_) => None,
        })
    }

    /// Sets or removes the simple rule, and keeps all others. Returns `None` if no rule is left.
    pub fn with_simple_days(mut self, days: Option<u32>) -> Option<Self> {
        self.rules.retain(|rule| rule.id != SIMPLE_ID);
        if self.rules.is_empty() {
            // Nothing is left of what that user has stored, who may be gone by now.
            self.user = None;
        }
        self.rules.extend(days.map(|days| Rule::expiring_all(SIMPLE_ID, days)));
        (!self.rules.is_empty()).then_some(self)
    }
}

/// Names and values are quoted, with escapes for control characters.
impl fmt::Display for Filter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let prefix = Some(self.prefix()).filter(|prefix| !prefix.is_empty());
        let mut parts: Vec<String> = prefix.map(|prefix| format!("prefix {prefix:?}")).into_iter().collect();
        parts.extend(self.tags.iter().map(|(name, value)| format!("tag {name:?}={value:?}")));
        parts.extend(self.above_bytes.map(|bytes| format!("above {}", show_bytes(bytes))));
        parts.extend(self.below_bytes.map(|bytes| format!("below {}", show_bytes(bytes))));
        f.write_str(&if parts.is_empty() { "all keys".to_owned() } else { parts.join(", ") })
    }
}

/// Such as `prefix "logs/": objects expire after 30 days`.
impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let after = |days: u32| format!("after {}", count_of(days.into(), "day"));
        let expiry = self.expiry.map(|expiry| match expiry {
            Expiry::Days(days) => format!("objects expire {}", after(days)),
            Expiry::Date(seconds) => format!("objects expire from {} on", date_text(seconds)),
            Expiry::Markers(true) => "lone delete markers are removed".to_owned(),
            Expiry::Markers(false) => "objects don't expire".to_owned(),
        });
        let older = self.noncurrent.map(|older| {
            let beyond = older.kept.map(|kept| format!(" beyond the newest {kept}")).unwrap_or_default();
            format!(
                "older versions{beyond} expire {}",
                older.days.map_or_else(|| "at once".to_owned(), after)
            )
        });
        let uploads = self.upload_days.map(|days| format!("unfinished uploads expire {}", after(days)));
        let actions: Vec<String> = [expiry, older, uploads].into_iter().flatten().collect();
        write!(f, "{}: {}{}", self.filter, actions.join("; "), if self.disabled { " (disabled)" } else { "" })
    }
}

fn date_text(seconds: u64) -> String {
    let mut text = Vec::new();
    // Writing to memory never fails.
    drop(Timestamp::from(from_seconds(seconds)).format(TimestampFormat::DateTime, &mut text));
    String::from_utf8_lossy(&text).chars().take_while(|letter| *letter != 'T').collect()
}
