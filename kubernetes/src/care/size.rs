//! Sizes of disks, as Kubernetes writes them: `100Gi`, `1.5Ti`, `500G`.

use std::fmt;
use std::str::FromStr;

const UNITS: [(&str, u128); 14] = [
    ("", 1000),
    // Kubernetes stores a size that is no whole number of bytes, such as 1.1Gi, in thousandths.
    ("m", 1),
    ("k", 1000_u128.pow(2)),
    ("M", 1000_u128.pow(3)),
    ("G", 1000_u128.pow(4)),
    ("T", 1000_u128.pow(5)),
    ("P", 1000_u128.pow(6)),
    ("E", 1000_u128.pow(7)),
    ("Ki", 1000 << 10),
    ("Mi", 1000 << 20),
    ("Gi", 1000 << 30),
    ("Ti", 1000 << 40),
    ("Pi", 1000 << 50),
    ("Ei", 1000 << 60),
];

#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(super) struct Size {
    pub(super) bytes: u128,
    text: String,
}

#[derive(Debug, thiserror::Error)]
#[error("not a size such as 100Gi")]
pub(super) struct NotASize;

impl FromStr for Size {
    type Err = NotASize;

    fn from_str(text: &str) -> Result<Self, NotASize> {
        Ok(Self { bytes: bytes_of(text).ok_or(NotASize)?, text: text.to_owned() })
    }
}

impl fmt::Display for Size {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.text)
    }
}

fn bytes_of(text: &str) -> Option<u128> {
    let number = text.trim_end_matches(char::is_alphabetic);
    let (_, thousandths) = UNITS.iter().find(|(unit, _)| *unit == &text[number.len()..])?;
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits: u128 = format!("{whole}{fraction}").parse().ok()?;
    let divisor = 10_u128.checked_pow(u32::try_from(fraction.len()).ok()?)?.checked_mul(1000)?;
    Some(digits.checked_mul(*thousandths)?.div_ceil(divisor))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spellings_of_one_size_are_equal() {
        assert_eq!(bytes_of("100Gi"), Some(100 << 30));
        assert_eq!(bytes_of("500G"), Some(500_000_000_000));
        assert_eq!(bytes_of("1.5Ti"), bytes_of("1536Gi"));
        assert_eq!(bytes_of("1.1Gi"), bytes_of("1181116006400m"));
        assert_eq!(bytes_of("4096"), Some(4096));
    }

    #[test]
    fn other_text_is_no_size() {
        for text in ["", "Gi", "-1Gi", "1GiB", "1.2.3", "1 Gi", "1é", &format!("{}Ei", u128::MAX)] {
            assert_eq!(bytes_of(text), None, "{text}");
        }
    }
}
