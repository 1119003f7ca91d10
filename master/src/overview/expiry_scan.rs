//! Counts the tokens and S3 keys that expire. Their number has no limit, so each overview reads only one page of them.

use gfs_plan::health_checks::{ExpiryCounts, ExpiryFacts};
use gfs_proto::access::expiry::{EXPIRING_KEY_RECORD, KEY_DIRECTORIES};
use gfs_proto::id::EntryId;
use gfs_proto::time::UnixMs;
use gfs_state::admin::access;
use gfs_state::lookup::read::{self, NameFilter};
use gfs_state::metadata::extended_attributes;
use gfs_state::schema::codec::decode;
use gfs_state::schema::format;
use gfs_state::schema::table::Table;
use gfs_state::{Rejected, View};

/// With an overview every two seconds, a round over 10,000 keys takes 80 seconds.
const PAGE_ROWS: usize = 250;

/// A token or a key.
struct Listed {
    name: String,
    expires: Option<UnixMs>,
}

#[derive(Debug, Default)]
pub(crate) struct ExpiryScan {
    tokens: Round,
    keys: Round,
}

impl ExpiryScan {
    /// Reads the next pages. Returns the counts of the last complete rounds.
    pub(crate) fn advance(&mut self, view: &dyn View, now: UnixMs) -> Result<ExpiryFacts, Rejected> {
        let users = access::users(view, &self.tokens.after, PAGE_ROWS)?.into_iter();
        let tokens: Vec<_> = users.map(|user| Listed { name: user.name, expires: user.expires }).collect();
        let keys = list_keys(view, &self.keys.after)?;
        Ok(ExpiryFacts { tokens: self.tokens.add_page(&tokens, now), keys: self.keys.add_page(&keys, now) })
    }
}

#[derive(Debug, Default)]
struct Round {
    /// The last name that `partial` includes.
    after: String,
    partial: ExpiryCounts,
    complete: ExpiryCounts,
}

impl Round {
    fn add_page(&mut self, page: &[Listed], now: UnixMs) -> ExpiryCounts {
        for expires in page.iter().filter_map(|listed| listed.expires) {
            self.partial.count(expires, now);
        }
        match page.get(PAGE_ROWS - 1) {
            Some(last) => self.after.clone_from(&last.name),
            None => *self = Self { complete: self.partial, ..Self::default() },
        }
        self.complete
    }
}

fn list_keys(view: &dyn View, after: &str) -> Result<Vec<Listed>, Rejected> {
    let mut keys = Vec::new();
    for path in KEY_DIRECTORIES {
        let Some(directory) = find_id(view, path)? else { continue };
        let (from, until) = NameFilter { after, prefix: "" }.key_range(directory);
        for (key, id) in &view.scan(Table::Name, &from, &until, PAGE_ROWS) {
            let name = format::parse_name_key(key).ok_or(Rejected::Damaged {})?.to_owned();
            let file: EntryId = decode(id).map_err(|_| Rejected::Damaged {})?;
            let record = extended_attributes::find(view, file, EXPIRING_KEY_RECORD)?;
            keys.push(Listed { name, expires: record.as_deref().and_then(parse_date) });
        }
    }
    keys.sort_by(|one, other| one.name.cmp(&other.name));
    keys.truncate(PAGE_ROWS);
    Ok(keys)
}

pub(super) fn find_id(view: &dyn View, path: &str) -> Result<Option<EntryId>, Rejected> {
    let mut id = EntryId::ROOT;
    for name in path.split('/').skip(1) {
        let Some(child) = read::child_id(view, id, name)? else { return Ok(None) };
        id = child;
    }
    Ok(Some(id))
}

fn parse_date(record: &[u8]) -> Option<UnixMs> {
    let record: serde_json::Value = serde_json::from_slice(record).ok()?;
    record.get("expires_ms")?.as_u64().map(UnixMs::from_raw)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_change_only_after_a_complete_round() {
        let now = UnixMs::from_raw(5);
        let full: Vec<_> =
            (1..=PAGE_ROWS).map(|number| Listed { name: number.to_string(), expires: Some(now) }).collect();
        let mut round = Round::default();
        assert_eq!(round.add_page(&full, now).expired, 0);
        assert_eq!(round.after, "250");
        assert_eq!(round.add_page(&full[..1], now).expired, 251);
        assert_eq!(round.after, "");
        assert_eq!(round.add_page(&full, now).expired, 251);
        assert_eq!(round.add_page(&[], now).expired, 250);
    }
}
