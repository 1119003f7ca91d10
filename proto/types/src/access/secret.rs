//! Tokens and invitations as people copy them: a prefix, then `pb::Secret` and its CRC-32 in URL-safe Base64.

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use prost::Message;
use ring::rand::{SecureRandom, SystemRandom};

use super::Fingerprint;
use crate::{Error, Result, pb};

const TOKEN_PREFIX: &str = "gfs-token-";
const INVITATION_PREFIX: &str = "gfs-invitation-";
/// Maximum length of a token or invitation: enough for the addresses of 64 masters.
pub(super) const TEXT_BYTES_MAX: usize = 32 * 1024;

/// 256 random bits from the operating system. Secrets never come from the `Environment`,
/// whose random numbers are predictable in tests.
pub fn random_secret() -> Result<[u8; 32]> {
    let mut secret = [0; 32];
    SystemRandom::new()
        .fill(&mut secret)
        .map_err(|_| Error::internal("the operating system's random number generator failed"))?;
    Ok(secret)
}

macro_rules! secret_text {
    ($(#[$doc:meta])* $name:ident, $prefix:ident, $word:literal) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq)]
        pub struct $name {
            secret: [u8; 32],
            /// The addresses that the masters had when the secret was made.
            pub masters: Vec<String>,
            /// The secret is sent only to a master with a certificate from one of these CAs.
            pub authorities: Vec<Fingerprint>,
            pub(super) is_automatic: bool,
        }

        impl $name {
            /// A new secret, without the addresses and CAs of a cluster yet.
            pub fn generate() -> Result<Self> {
                random_secret().map(Self::from_secret_bytes)
            }
            /// The same secret, with the masters and CAs of `contact`.
            pub fn with_contact(self, contact: &pb::ClusterContact) -> Self {
                let authorities = contact.authorities.iter().map(|der| Fingerprint::of(der)).collect();
                Self { masters: contact.masters.clone(), authorities, ..self }
            }
            /// Only for the TLS handshake: a secret without the addresses and CAs of a cluster.
            #[doc(hidden)]
            pub fn from_secret_bytes(secret: [u8; 32]) -> Self {
                Self { secret, masters: Vec::new(), authorities: Vec::new(), is_automatic: false }
            }
            /// Only for the TLS handshake, which sends these bytes to a master.
            #[doc(hidden)]
            pub fn secret_bytes(&self) -> [u8; 32] {
                self.secret
            }
            /// The hash of the secret. The masters store only this hash.
            pub fn hash(&self) -> Fingerprint {
                Fingerprint::of(&self.secret)
            }
            /// Reads the text of [`Self::to_text`], also with the spaces, line breaks and quotes that copying adds.
            pub fn parse(text: &str) -> Result<Self> {
                let (secret, found) = decode(text, $prefix, $word)?;
                let authorities = Fingerprint::from_wire(&found.authorities);
                Ok(Self { secret, authorities, masters: found.masters, is_automatic: found.is_automatic })
            }
            /// The text form, which contains the secret. `Display` is not implemented, so that it isn't logged by
            /// mistake.
            pub fn to_text(&self) -> String {
                let authorities = self.authorities.iter().map(Fingerprint::to_bytes).collect();
                let secret = self.secret.to_vec().into();
                let masters = self.masters.clone();
                encode($prefix, &pb::Secret { secret, masters, authorities, is_automatic: self.is_automatic })
            }
        }
        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{} for {:?}", $word, self.masters)
            }
        }
    };
}

secret_text!(
    /// The login of a person or program.
    Token,
    TOKEN_PREFIX,
    "token"
);
secret_text!(
    /// Lets servers fetch a certificate, for a day.
    Invitation,
    INVITATION_PREFIX,
    "invitation"
);

impl Invitation {
    /// Like [`Self::generate`], for an invitation that a master makes by itself.
    pub fn generate_automatic() -> Result<Self> {
        Ok(Self { is_automatic: true, ..Self::generate()? })
    }
    /// Whether a master has made this invitation by itself, and not at an operator's request.
    pub fn is_automatic(&self) -> bool {
        self.is_automatic
    }
}

fn encode(prefix: &str, secret: &pb::Secret) -> String {
    let mut bytes = secret.encode_to_vec();
    bytes.extend(crc32fast::hash(&bytes).to_be_bytes());
    format!("{prefix}{}", URL_SAFE_NO_PAD.encode(bytes))
}

/// Whether copying may have added this to a secret: white space, quotes, the `>` of a quoted mail, or non-ASCII.
pub(super) fn is_added_by_copying(letter: char) -> bool {
    !letter.is_ascii_graphic() || matches!(letter, '"' | '\'' | '`' | '>')
}

pub(super) fn begins_a_secret(text: &str) -> bool {
    text.starts_with(TOKEN_PREFIX) || text.starts_with(INVITATION_PREFIX)
}

pub(super) fn is_whole_secret(text: &str) -> bool {
    Token::parse(text).is_ok() || Invitation::parse(text).is_ok()
}

/// Parses a token or invitation. Errors never quote the text, which may be a secret of another kind.
fn decode(text: &str, prefix: &str, word: &str) -> Result<([u8; 32], pb::Secret)> {
    let text: String =
        text.chars().filter(|letter| !is_added_by_copying(*letter)).take(TEXT_BYTES_MAX).collect();
    let Some(rest) = text.strip_prefix(prefix) else {
        return Err(Error::bad_argument(if text.starts_with(TOKEN_PREFIX) {
            "this is a token, but a server needs an invitation: `gfs invite` makes one".to_owned()
        } else if text.starts_with(INVITATION_PREFIX) {
            "this is an invitation for a server, but a token is needed: `gfs user add` makes one".to_owned()
        } else {
            format!("this is not a valid {word}: it must begin with {prefix}")
        }));
    };
    let parse = || {
        let bytes = URL_SAFE_NO_PAD.decode(rest).ok()?;
        let (message, crc) = bytes.split_last_chunk::<4>()?;
        let found =
            pb::Secret::decode(message).ok().filter(|_| crc32fast::hash(message).to_be_bytes() == *crc)?;
        Some((found.secret[..].try_into().ok()?, found))
    };
    parse().ok_or_else(|| {
        Error::bad_argument(format!("this {word} is cut off or mistyped: copy all of it again"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token() -> Token {
        Token {
            secret: [7; 32],
            masters: vec!["a:1".to_owned()],
            authorities: vec![Fingerprint([9; 32])],
            is_automatic: false,
        }
    }

    #[test]
    fn token_keeps_its_golden_text() {
        expect_test::expect!["gfs-token-CiAHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBxIDYToxGiAJCQkJCQkJCQkJCQkJCQkJCQkJCQkJCQkJCQkJCQkJCWLhblU"].assert_eq(&token().to_text());
    }

    #[test]
    fn token_survives_copying() {
        let text = token().to_text();
        let (first, second) = text.split_at(40);
        assert_eq!(Token::parse(&format!("\u{feff} \"{first}\r\n  {second}\"\r\n")), Ok(token()));
    }

    #[test]
    fn damaged_text_is_refused_and_not_repeated() {
        let text = token().to_text();
        for length in 0..text.len() {
            let changed = format!(
                "{}{}{}",
                &text[..length],
                if &text[length..=length] == "x" { 'y' } else { 'x' },
                &text[length + 1..]
            );
            for damaged in [&text[..length], &changed] {
                let error = Token::parse(damaged).unwrap_err().to_string();
                assert!(!error.contains(&text[12..20]), "{error}");
            }
        }
        assert!(Invitation::parse(&text).unwrap_err().to_string().contains("gfs invite"));
        assert_eq!(format!("{:?}", token()), r#"token for ["a:1"]"#);
    }
}
