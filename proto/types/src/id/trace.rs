//! The id of a trace, and the W3C trace context of the program that has caused it.

use std::fmt;
use std::num::NonZeroU64;
use std::str::FromStr;

/// The id of one operation, which all servers record. It is shown as 16 hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TraceId(NonZeroU64);

impl TraceId {
    /// A new id from random bits.
    #[doc(hidden)]
    pub fn from_random_bits(bits: u64) -> Self {
        Self(NonZeroU64::new(bits).unwrap_or(NonZeroU64::MIN))
    }
    /// The id with this number. 0 stands for no trace.
    #[inline]
    pub fn from_raw(raw: u64) -> Option<Self> {
        NonZeroU64::new(raw).map(Self)
    }
    /// The number, to write to the network.
    #[inline]
    pub fn raw(self) -> u64 {
        self.0.get()
    }

    #[doc(hidden)]
    #[inline]
    pub fn digits(self) -> [u8; 16] {
        std::array::from_fn(|at| {
            b"0123456789abcdef"[usize::from((self.raw() >> (60 - 4 * at)).to_le_bytes()[0] & 15)]
        })
    }

    #[doc(hidden)]
    #[inline]
    pub fn from_digits(digits: &[u8]) -> Option<Self> {
        let digits: &[u8; 16] = digits.try_into().ok()?;
        let add = |raw: u64, digit: &u8| Some(raw << 4 | u64::from(char::from(*digit).to_digit(16)?));
        Self::from_raw(digits.iter().try_fold(0, add)?)
    }
}

impl FromStr for TraceId {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::from_digits(text.as_bytes())
            .ok_or("a trace id has 16 hexadecimal digits, as in 5f0c9a31d27be846; `gfs slow` lists traces")
    }
}
impl fmt::Display for TraceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}
debug_as_display!(TraceId);
impl serde::Serialize for TraceId {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// The header `traceparent` of W3C Trace Context.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Traceparent<'a> {
    pub trace: &'a str,
    pub span: &'a str,
}

impl<'a> Traceparent<'a> {
    /// `None` unless the text has the form of version 00.
    pub fn parse(text: &'a str) -> Option<Self> {
        let is_hex = |part: &str, digits| {
            part.len() == digits && part.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
        };
        let is_id = |part: &str, digits| is_hex(part, digits) && part.bytes().any(|byte| byte != b'0');
        let (trace, rest) = text.strip_prefix("00-")?.split_once('-')?;
        let (span, flags) = rest.split_once('-')?;
        (is_id(trace, 32) && is_id(span, 16) && is_hex(flags, 2)).then_some(Self { trace, span })
    }
}
