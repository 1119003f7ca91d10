//! The secret of a share link, and the id by which it is listed (decision 0108).

use std::fmt;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use super::{Fingerprint, Token};
use crate::{Error, Result};

/// The longest life of a link, as for presigned URLs of S3.
pub const LINK_LIFETIME_MAX: Duration = Duration::from_secs(7 * 24 * 3600);

/// Lets its holder read one file. The masters store only its hash.
#[derive(Clone, PartialEq, Eq)]
pub struct LinkSecret {
    secret: [u8; 32],
    /// The secret is sent only to a master with a certificate from this CA.
    authority: Fingerprint,
}

impl LinkSecret {
    #[doc(hidden)]
    pub fn new(secret: [u8; 32], authority: Fingerprint) -> Self {
        Self { secret, authority }
    }

    /// Reads the text of [`Self::to_text`].
    pub fn parse(text: &str) -> Result<Self> {
        let parse = || {
            let mut bytes = [0; 64];
            URL_SAFE_NO_PAD.decode_slice(text, &mut bytes).ok().filter(|length| *length == 64)?;
            let (secret, authority) = bytes.split_first_chunk()?;
            Some(Self { secret: *secret, authority: Fingerprint::from_slice(authority)? })
        };
        parse().ok_or_else(|| {
            Error::bad_argument("this share link is cut off or mistyped: copy all of it again")
        })
    }

    /// The text for a URL. `Display` is not implemented, so that it isn't logged by mistake.
    pub fn to_text(&self) -> String {
        URL_SAFE_NO_PAD.encode([self.secret, self.authority.0].concat())
    }

    /// The id under which the link is listed.
    pub fn id(&self) -> String {
        LinkId::of(Fingerprint::of(&self.secret)).to_string()
    }

    /// Connections present the secret like that of a token.
    #[doc(hidden)]
    pub fn to_token(&self) -> Token {
        let mut token = Token::from_secret_bytes(self.secret);
        token.authorities = vec![self.authority];
        token
    }
}

impl fmt::Debug for LinkSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "share link {}", self.id())
    }
}

/// The first bytes of the hash of a link's secret.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LinkId(pub [u8; 8]);

impl LinkId {
    pub fn of(hash: Fingerprint) -> Self {
        Self(hash.0.first_chunk().copied().unwrap_or_default())
    }

    pub fn parse(text: &str) -> Result<Self> {
        let is_id = text.len() == 16 && text.bytes().all(|digit| digit.is_ascii_hexdigit());
        let number = u64::from_str_radix(text, 16).ok().filter(|_| is_id);
        number.map(|number| Self(number.to_be_bytes())).ok_or_else(|| {
            Error::bad_argument(
                "the id of a share link must have 16 hexadecimal digits: `gfs share list` shows the ids",
            )
        })
    }
}

impl fmt::Display for LinkId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", u64::from_be_bytes(self.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secret_keeps_its_golden_text_and_is_never_printed() {
        let secret = LinkSecret::new([0; 32], Fingerprint([255; 32]));
        let text = secret.to_text();
        assert_eq!(text, format!("{}D{}w", "A".repeat(42), "_".repeat(42)));
        assert_eq!(LinkSecret::parse(&text), Ok(secret.clone()));
        assert_eq!(format!("{secret:?}"), "share link 66687aadf862bd77");
        for wrong in ["", &text[..85], &text[..84], &format!("{text}AA"), &text.repeat(100)] {
            assert!(LinkSecret::parse(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn id_is_read_as_it_is_shown() {
        let id = LinkId::of(Fingerprint([10; 32]));
        assert_eq!(LinkId::parse(&id.to_string()), Ok(id));
        assert!(["", "0a", "+a0a0a0a0a0a0a0a"].iter().all(|wrong| LinkId::parse(wrong).is_err()));
    }
}
