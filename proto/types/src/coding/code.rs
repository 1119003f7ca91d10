//! The number of data and parity shards of a coded chunk.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::shard_id::ShardIndex;
use crate::{Error, Result};

/// Most shards of a chunk. A handle has four bits for the index, and one of their values means a replica.
pub const SHARDS_MAX: u8 = 15;

/// An erasure code with k data shards and m parity shards, of which any k give the content. As text it is `4+2`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Code {
    data: u8,
    parity: u8,
}

impl Code {
    /// Fails unless k is at least 2, m is at least 1, and their sum is at most [`SHARDS_MAX`].
    pub fn new(data: u32, parity: u32) -> Result<Self> {
        match (u8::try_from(data), u8::try_from(parity)) {
            (Ok(data @ 2..), Ok(parity @ 1..)) if data.saturating_add(parity) <= SHARDS_MAX => {
                Ok(Self { data, parity })
            }
            _ => Err(Error::bad_argument(format!(
                "{data}+{parity} is not a valid code: choose at least 2 data shards and 1 parity shard, and at most \
                 {SHARDS_MAX} in all, such as 4+2"
            ))),
        }
    }
    /// Reads [`Self::raw`]. `None` for 0, and for any other number that is not a code.
    pub fn from_raw(raw: u32) -> Option<Self> {
        if raw == 0 { None } else { Self::new(raw >> 4, raw & 0xf).ok() }
    }
    /// The code as `16 × k + m`, to write to a disk or the network.
    pub const fn raw(self) -> u32 {
        (self.data as u32) << 4 | self.parity as u32
    }

    /// k, the number of data shards.
    pub const fn data(self) -> u8 {
        self.data
    }
    /// m, the number of parity shards.
    pub const fn parity(self) -> u8 {
        self.parity
    }
    /// k + m.
    pub const fn shards(self) -> u8 {
        self.data + self.parity
    }

    /// The indexes of all shards, with the data shards first.
    pub fn indexes(self) -> impl Iterator<Item = ShardIndex> + Clone {
        ShardIndex::all().take(self.shards().into())
    }
    /// The indexes of the data shards.
    pub fn data_indexes(self) -> impl Iterator<Item = ShardIndex> + Clone {
        ShardIndex::all().take(self.data.into())
    }
    /// The indexes of the parity shards.
    pub fn parity_indexes(self) -> impl Iterator<Item = ShardIndex> + Clone {
        self.indexes().skip(self.data.into())
    }
    /// Whether the code has a shard with this index.
    pub const fn contains(self, index: ShardIndex) -> bool {
        index.raw() < self.shards()
    }
    /// Whether the shard with this index holds bytes of the chunk, as opposed to parity.
    pub const fn is_data(self, index: ShardIndex) -> bool {
        index.raw() < self.data
    }
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}+{}", self.data, self.parity)
    }
}
debug_as_display!(Code);
impl FromStr for Code {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let number = |digits: &str| digits.parse::<u32>().ok().filter(|_| !digits.starts_with('+'));
        match text.split_once('+').and_then(|(data, parity)| number(data).zip(number(parity))) {
            Some((data, parity)) => Self::new(data, parity),
            None => Err(Error::bad_argument(format!(
                "{text:?} is not an erasure code: write the numbers of data and parity shards, such as 4+2"
            ))),
        }
    }
}
impl Serialize for Code {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> std::result::Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}
impl<'de> Deserialize<'de> for Code {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> std::result::Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_code_round_trips_as_text_and_as_a_number() {
        let codes: Vec<Code> = (0..5000).filter_map(Code::from_raw).collect();
        assert_eq!(codes.len(), 91);
        for code in codes {
            assert_eq!((code.to_string().parse(), Code::from_raw(code.raw())), (Ok(code), Some(code)));
        }
        assert_eq!("4+2".parse::<Code>().unwrap().raw(), 0x42);
    }

    #[test]
    fn codes_outside_the_limits_are_refused() {
        for text in ["", "4", "4+", "+2", "4++2", "4+2+1", "4 + 2", "1+2", "4+0", "12+4", "255+3", "260+2"] {
            assert!(text.parse::<Code>().is_err(), "{text}");
        }
    }
}
