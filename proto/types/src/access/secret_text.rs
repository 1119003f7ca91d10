//! Finds tokens and invitations in text as people save and paste it: with comments, in quotes, wrapped by a mail
//! program, or in UTF-16.

use super::secret::{TEXT_BYTES_MAX, begins_a_secret, is_added_by_copying, is_whole_secret};

/// Maximum number of lines of one secret, because the secret is decoded again after each.
const LINES_MAX: usize = 512;

/// A text file without its byte order mark. Editors on Windows save UTF-8 with such a mark, or UTF-16.
pub enum EncodedText<'a> {
    Utf8(&'a [u8]),
    Utf16(Vec<u16>),
}

impl<'a> EncodedText<'a> {
    /// A file without a mark counts as UTF-8.
    pub fn detect(file: &'a [u8]) -> Self {
        let utf16 = |bytes: &[u8], unit: fn([u8; 2]) -> u16| {
            Self::Utf16(bytes.as_chunks().0.iter().copied().map(unit).collect())
        };
        match file {
            [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
            [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
            [0xef, 0xbb, 0xbf, rest @ ..] | rest => Self::Utf8(rest),
        }
    }
}

/// The text of a file. Bytes that are no text become U+FFFD.
pub fn decode_saved_text(bytes: &[u8]) -> String {
    match EncodedText::detect(bytes) {
        EncodedText::Utf8(bytes) => String::from_utf8_lossy(bytes).replace('\0', ""),
        EncodedText::Utf16(units) => String::from_utf16_lossy(&units),
    }
}

/// Joins the lines of one secret.
#[derive(Default)]
pub struct SecretLines {
    text: String,
    lines: usize,
}

impl SecretLines {
    /// Adds a line, without its comment. Returns false, and adds nothing, if the line begins another secret.
    pub fn add(&mut self, line: &str) -> bool {
        let before_comment = line.split('#').next().unwrap_or_default();
        let part: String = before_comment.chars().filter(|letter| !is_added_by_copying(*letter)).collect();
        if !self.text.is_empty() && begins_a_secret(&part) {
            return false;
        }
        self.text += &part;
        self.lines += usize::from(!self.text.is_empty());
        true
    }

    /// Whether a secret has begun, and further lines may complete it.
    pub fn is_cut_off(&self) -> bool {
        let may_grow = self.lines < LINES_MAX && self.text.len() < TEXT_BYTES_MAX;
        may_grow && begins_a_secret(&self.text) && !is_whole_secret(&self.text)
    }

    /// The text for `Token::parse` or `Invitation::parse`; empty after nothing but comments.
    pub fn text(&self) -> &str {
        &self.text
    }
}

/// One line of a file, or all lines of a wrapped secret.
pub struct SavedPart<'a> {
    /// Number of the first line, from 1.
    pub line: usize,
    /// The lines as they stand in the file.
    pub lines: Vec<&'a str>,
    /// The secret that these lines are meant to be; `None` for an empty line or a comment.
    pub secret: Option<String>,
}

/// Divides all lines of a text into parts.
pub fn split_saved_text(text: &str) -> Vec<SavedPart<'_>> {
    let mut rest = (1..).zip(text.lines()).peekable();
    let mut parts = Vec::new();
    while let Some((line, first)) = rest.next() {
        let (mut joined, mut lines) = (SecretLines::default(), vec![first]);
        joined.add(first);
        while joined.is_cut_off()
            && let Some((_, next)) = rest.next_if(|(_, next)| joined.add(next))
        {
            lines.push(next);
        }
        parts.push(SavedPart { line, lines, secret: Some(joined.text).filter(|text| !text.is_empty()) });
    }
    parts
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::{Invitation, Token};

    fn secrets(bytes: &[u8]) -> Vec<String> {
        split_saved_text(&decode_saved_text(bytes)).into_iter().filter_map(|part| part.secret).collect()
    }

    #[test]
    fn secrets_are_found_as_people_save_them() {
        let both = [Token::generate().unwrap().to_text(), Invitation::generate().unwrap().to_text()];
        let [token, invitation] = &both;
        let wrapped = |text: &str, between| [&text[..20], &text[20..40], &text[40..]].join(between);
        for text in [
            format!("{token}\n{invitation}"),
            format!("# für 上\r\n\r\n  {token} # mine\r\n\t'{invitation}'\r\n"),
            format!("\u{201c}{token}\u{201d}\u{a0}\n\"{invitation}\"\u{200b}"),
            format!("{}\n{}\n# end", wrapped(token, "\n"), wrapped(invitation, "\r\n\r\n")),
            format!("> {}\n> {invitation}", wrapped(token, "\n> ")),
        ] {
            let units = || format!("\u{feff}{text}").encode_utf16().collect::<Vec<_>>().into_iter();
            for bytes in [
                text.clone().into_bytes(),
                format!("\u{feff}{text}").into_bytes(),
                units().flat_map(u16::to_le_bytes).collect(),
                units().flat_map(u16::to_be_bytes).collect(),
            ] {
                assert_eq!(secrets(&bytes), both, "{text}");
            }
        }
    }

    #[test]
    fn damaged_secret_does_not_swallow_the_next() {
        let token = Token::generate().unwrap().to_text();
        let text = format!("{}\n\n{token}\nRegards\n", &token[..30]);
        assert_eq!(secrets(text.as_bytes()), [&token[..30], &token, "Regards"]);
        assert_eq!(split_saved_text(&text).iter().map(|part| part.line).collect::<Vec<_>>(), [1, 3, 4]);
    }
}
