//! Sizes as Kubernetes writes them: `10Gi`, `1500M`, `1e9`.

use std::fmt;
use std::str::FromStr;

/// Kubernetes counts in signed numbers of 64 bits.
const BYTES_MAX: u64 = i64::MAX.unsigned_abs();
const BINARY_UNITS: [&str; 6] = ["Ki", "Mi", "Gi", "Ti", "Pi", "Ei"];
const DECIMAL_UNITS: [&str; 10] = ["n", "u", "m", "", "k", "M", "G", "T", "P", "E"];

/// A quantity that keeps its spelling.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct Size {
    pub(crate) bytes: u64,
    text: String,
}

#[derive(Debug, thiserror::Error)]
#[error("not a size such as 100Gi")]
pub(crate) struct NotASize;

impl FromStr for Size {
    type Err = NotASize;

    fn from_str(text: &str) -> Result<Self, NotASize> {
        Ok(Self { bytes: parse(text).ok_or(NotASize)?, text: text.to_owned() })
    }
}

impl fmt::Display for Size {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.text)
    }
}

/// The bytes of a quantity, rounded up. `None` if it is negative, too large or no quantity.
pub(crate) fn parse(text: &str) -> Option<u64> {
    let end = text.find(|letter: char| !letter.is_ascii_digit() && letter != '.').unwrap_or(text.len());
    let (number, unit) = text.split_at(end);
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let mut value: u128 = format!("{whole}{fraction}").parse().ok()?;
    let mut exponent = -i32::try_from(fraction.len()).ok()?;
    if let Some((_, power)) = BINARY_UNITS.into_iter().zip(1..).find(|(name, _)| *name == unit) {
        value = value.checked_mul(1024_u128.pow(power))?;
    } else if let Some((_, power)) = DECIMAL_UNITS.into_iter().zip(-3..).find(|(name, _)| *name == unit) {
        exponent += 3 * power;
    } else {
        exponent = exponent.checked_add(unit.strip_prefix(['e', 'E'])?.parse().ok()?)?;
    }
    let factor = 10_u128.checked_pow(exponent.unsigned_abs())?;
    let bytes = if exponent < 0 { value.div_ceil(factor) } else { value.checked_mul(factor)? };
    u64::try_from(bytes).ok().filter(|bytes| *bytes <= BYTES_MAX)
}

/// The exact quantity, in the largest binary unit that fits.
pub(crate) fn show(bytes: u64) -> String {
    let units = BINARY_UNITS.into_iter().zip(1..).map(|(name, power)| (name, 1024_u64.pow(power)));
    let unit = units.filter(|(_, factor)| bytes > 0 && bytes.is_multiple_of(*factor)).last();
    unit.map_or_else(|| bytes.to_string(), |(name, factor)| format!("{}{name}", bytes / factor))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_spelling_of_kubernetes_is_read() {
        let sizes = [
            ("1Gi", 1 << 30),
            ("1.5Gi", 3 << 29),
            ("10G", 10_000_000_000),
            ("1E", 10_u64.pow(18)),
            ("12e6", 12_000_000),
            ("4096", 4096),
            ("1181116006400m", 1_181_116_007),
        ];
        for (text, bytes) in sizes {
            assert_eq!(parse(text), Some(bytes), "{text}");
            assert_eq!(parse(&show(bytes)), Some(bytes), "{text}");
        }
        assert_eq!([show(3 << 29), show(2 << 40), show(0)], ["1536Mi", "2Ti", "0"]);
    }

    #[test]
    fn impossible_sizes_are_refused() {
        for text in ["", "Gi", "-1Gi", "1GB", "1 Gi", "1é", "8Ei", "1e99", "1.2.3", "1e-2147483648"] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
