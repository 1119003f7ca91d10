//! The tokens that may read metrics. Each server checks them by itself, also while no master answers.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::Fingerprint;
use super::expiry::has_expired;
use crate::pb;
use crate::time::UnixMs;

/// The hashes of the monitors' tokens, and when each expires.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Monitors(BTreeMap<Fingerprint, Option<UnixMs>>);

impl Monitors {
    pub fn from_wire(permanent: &[Bytes], expiring: &[pb::ExpiringToken]) -> Self {
        let permanent = permanent.iter().map(|hash| (hash, None));
        let expiring = expiring.iter().map(|token| (&token.hash, Some(UnixMs::from_raw(token.expires_ms))));
        let all = permanent.chain(expiring);
        Self(all.filter_map(|(hash, expires)| Some((Fingerprint::from_slice(hash)?, expires))).collect())
    }

    pub fn insert(&mut self, token: Fingerprint, expires: Option<UnixMs>) {
        self.0.insert(token, expires);
    }

    pub fn is_valid(&self, token: Fingerprint, now: UnixMs) -> bool {
        self.0.get(&token).is_some_and(|expires| !has_expired(*expires, now))
    }

    /// The tokens that never expire. Older releases know only these.
    pub fn permanent(&self) -> Vec<Bytes> {
        self.0.iter().filter(|(_, expires)| expires.is_none()).map(|(token, _)| token.to_bytes()).collect()
    }

    pub fn expiring(&self) -> Vec<pb::ExpiringToken> {
        let dated = self.0.iter().filter_map(|(token, expires)| Some((token, (*expires)?)));
        dated
            .map(|(token, date)| pb::ExpiringToken { hash: token.to_bytes(), expires_ms: date.raw() })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_ends_at_its_date_and_older_servers_never_get_it() {
        let [permanent, expiring, unknown] = [1, 2, 3].map(|number| Fingerprint([number; 32]));
        let mut sent = Monitors::default();
        sent.insert(permanent, None);
        sent.insert(expiring, Some(UnixMs::from_raw(10)));
        assert_eq!(sent.permanent(), [permanent.to_bytes()]);
        let got = Monitors::from_wire(&sent.permanent(), &sent.expiring());
        let valid_at =
            |ms| [permanent, expiring, unknown].map(|token| got.is_valid(token, UnixMs::from_raw(ms)));
        assert_eq!([valid_at(9), valid_at(10)], [[true, true, false], [true, false, false]]);
    }
}
