//! The names by which people know masters and shadows (docs/develop/decisions/0043).
//!
//! The id of a master can have 13 digits and more, so tables, errors and logs show [`MasterId::name`]. Whatever is
//! stored or parsed keeps the id. The ids of chunkservers are counted from 1, and serve as their names.

use std::fmt;

use super::MasterId;

/// Ids below this are short enough to be shown whole.
const LONG_FROM: u64 = 1_000_000;
/// A short name has this many of the id's last digits.
const DIGITS: u32 = 4;
const ENDINGS: u64 = 10_u64.pow(DIGITS);

/// How a person reads or types a master. The dash keeps a short name from being taken for a whole id.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum MasterName {
    /// The whole id: `m5` or `m1987924314379`.
    Id(MasterId),
    /// The last digits of a long id: `m-4379`. Rarely, two masters of a cluster have the same ones.
    Short(u64),
}

impl MasterId {
    /// The name to show to people. It depends on nothing but the id.
    pub const fn name(self) -> MasterName {
        if self.0 < LONG_FROM { MasterName::Id(self) } else { MasterName::Short(self.0 % ENDINGS) }
    }
}

impl MasterName {
    /// Reads `m-4379`, `m5` or `5`, in upper or lower case.
    pub fn parse(text: &str) -> Option<Self> {
        let text = text.to_ascii_lowercase();
        if let Some(digits) = text.strip_prefix("m-") {
            let is_ending =
                digits.len() == DIGITS as usize && digits.bytes().all(|byte| byte.is_ascii_digit());
            return digits.parse().ok().filter(|_| is_ending).map(Self::Short);
        }
        text.strip_prefix('m').unwrap_or(&text).parse().ok().map(MasterId).map(Self::Id)
    }
}

impl fmt::Display for MasterName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Id(id) => f.pad(&id.to_string()),
            Self::Short(ending) => f.pad(&format!("m-{ending:0width$}", width = DIGITS as usize)),
        }
    }
}
debug_as_display!(MasterName);

/// The names of several masters, to be shown as a list.
pub fn master_names(masters: &[MasterId]) -> Vec<MasterName> {
    masters.iter().map(|master| master.name()).collect()
}

/// The name of a master or chunkserver whose id comes as text, such as `m1987924314379` or `s7`.
pub fn shorten_server_id(id: &str) -> String {
    match MasterName::parse(id) {
        Some(MasterName::Id(master)) => master.name().to_string(),
        Some(MasterName::Short(_)) | None => id.to_owned(),
    }
}

/// Shows the id of a server that may be a master or a chunkserver. Only masters have long ids.
pub(crate) fn show_server_number(raw: u64) -> String {
    if raw < LONG_FROM { raw.to_string() } else { MasterId(raw).name().to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Error;

    const LONG: MasterId = MasterId(1_987_924_314_379);

    #[test]
    fn long_ids_are_named_by_their_last_digits() {
        for (raw, name) in [
            (1, "m1"),
            (4379, "m4379"),
            (999_999, "m999999"),
            (1_000_000, "m-0000"),
            (1_987_924_310_042, "m-0042"),
            (LONG.0, "m-4379"),
            (u64::MAX, "m-1615"),
        ] {
            assert_eq!(MasterId(raw).name().to_string(), name);
            assert_eq!(MasterName::parse(name), Some(MasterId(raw).name()));
        }
    }

    #[test]
    fn id_is_written_whole_for_disks_and_programs() {
        assert_eq!(LONG.to_string(), "m1987924314379");
        assert_eq!(serde_json::to_string(&LONG).unwrap(), "1987924314379");
    }

    #[test]
    fn number_without_a_dash_is_a_whole_id() {
        for text in ["m1987924314379", "M1987924314379", "1987924314379"] {
            assert_eq!(MasterName::parse(text), Some(MasterName::Id(LONG)));
        }
        assert_eq!(MasterName::parse("m4379"), Some(MasterName::Id(MasterId(4379))));
        assert_eq!(MasterName::parse("M-4379"), Some(LONG.name()));
        for bad in ["", "m", "m-", "-4379", "m-379", "m-14379", "m-+379", "m-43 9", "m-éé", "s2", "mm2"] {
            assert_eq!(MasterName::parse(bad), None, "{bad}");
        }
    }

    #[test]
    fn only_long_ids_of_masters_are_shortened() {
        assert_eq!(["m1987924314379", "m5", "s7"].map(shorten_server_id), ["m-4379", "m5", "s7"]);
    }

    #[test]
    fn errors_show_short_names() {
        let full = Error::MastersFull { masters: vec![MasterId(1), LONG] }.to_string();
        assert!(full.contains("masters [m1, m-4379] are"), "{full}");
        let wrong = Error::WrongServer { ours: LONG.0, theirs: 7 }.to_string();
        assert_eq!(wrong, "wrong server: this is m-4379, the message is for 7");
    }
}
