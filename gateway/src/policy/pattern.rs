//! Texts with `*`, `?` and `${aws:username}`. Matching never goes back, so its time is linear in the text.

#[derive(Clone, PartialEq, Eq, Debug)]
enum Token {
    Text(String),
    /// `?`
    AnyLetter,
    UserName,
}

/// The tokens between two stars.
type Piece = Vec<Token>;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Pattern {
    /// Never empty. A star stands between each two.
    pieces: Vec<Piece>,
}

/// Whether `*` and `?` are wildcards.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Wildcards {
    On,
    Off,
}

impl Pattern {
    /// The error is the variable that is not supported.
    pub(super) fn parse(text: &str, wildcards: Wildcards) -> Result<Self, String> {
        let (mut pieces, mut piece, mut rest) = (Vec::new(), Piece::new(), text);
        while let Some(letter) = rest.chars().next() {
            if let Some(inside) = rest.strip_prefix("${") {
                let (name, after) = inside.split_once('}').ok_or(rest)?;
                match name {
                    "*" | "?" | "$" => push_text(&mut piece, name),
                    _ if name.eq_ignore_ascii_case("aws:username") => piece.push(Token::UserName),
                    _ => return Err(format!("${{{name}}}")),
                }
                rest = after;
                continue;
            }
            let (first, after) = rest.split_at(letter.len_utf8());
            match (letter, wildcards) {
                ('*', Wildcards::On) if piece.is_empty() && !pieces.is_empty() => {}
                ('*', Wildcards::On) => pieces.push(std::mem::take(&mut piece)),
                ('?', Wildcards::On) => piece.push(Token::AnyLetter),
                _ => push_text(&mut piece, first),
            }
            rest = after;
        }
        pieces.push(piece);
        Ok(Self { pieces })
    }

    /// Without a `user`, a pattern that names the user matches nothing.
    pub(super) fn matches(&self, text: &str, user: Option<&str>) -> bool {
        match &self.pieces[..] {
            [only] => after_piece(only, text, user) == Some(""),
            [before @ .., last] => {
                after_pieces(before, text, user).is_some_and(|rest| ends_with_piece(last, rest, user))
            }
            [] => false,
        }
    }

    /// Whether the pattern matches a beginning of `text` that is longer than `bytes`. It is known not to match the
    /// beginning of that length.
    pub(super) fn matches_longer_beginning(&self, text: &str, bytes: usize, user: Option<&str>) -> bool {
        after_pieces(&self.pieces, text, user).is_some_and(|rest| text.len() - rest.len() > bytes)
    }

    /// Whether some text that begins with `beginning`, and is longer, can match. Without a `user`, any name counts.
    pub(super) fn can_match_after(&self, beginning: &str, user: Option<&str>) -> bool {
        let mut rest = beginning;
        for token in self.pieces.first().into_iter().flatten() {
            rest = match token {
                _ if rest.is_empty() => return true,
                Token::UserName if user.is_none() => return true,
                Token::Text(text) if text.len() > rest.len() => return text.starts_with(rest),
                Token::Text(_) | Token::AnyLetter | Token::UserName => match after_token(token, rest, user) {
                    Some(rest) => rest,
                    None => return false,
                },
            };
        }
        self.pieces.len() > 1
    }

    pub(super) fn has_wildcard(&self) -> bool {
        self.pieces.len() > 1 || self.pieces.iter().flatten().any(|token| *token == Token::AnyLetter)
    }
    pub(super) fn names_user(&self) -> bool {
        self.pieces.iter().flatten().any(|token| *token == Token::UserName)
    }
    pub(super) fn contains(&self, wanted: &str) -> bool {
        self.pieces.iter().flatten().any(|token| matches!(token, Token::Text(text) if text.contains(wanted)))
    }

    /// The number of tokens that must be tried at each position of a text.
    pub(super) fn slow_tokens(&self) -> usize {
        let searched = self.pieces.iter().skip(1).filter(|piece| !matches!(piece[..], [Token::Text(_)]));
        searched.map(Vec::len).sum()
    }
}

fn push_text(piece: &mut Piece, added: &str) {
    match piece.last_mut() {
        Some(Token::Text(text)) => text.push_str(added),
        Some(Token::AnyLetter | Token::UserName) | None => piece.push(Token::Text(added.to_owned())),
    }
}

fn after_token<'a>(token: &Token, text: &'a str, user: Option<&str>) -> Option<&'a str> {
    match token {
        Token::Text(wanted) => text.strip_prefix(wanted.as_str()),
        Token::AnyLetter => text.strip_prefix(|_: char| true),
        Token::UserName => text.strip_prefix(user?),
    }
}

fn after_piece<'a>(piece: &[Token], text: &'a str, user: Option<&str>) -> Option<&'a str> {
    piece.iter().try_fold(text, |rest, token| after_token(token, rest, user))
}

/// What is left of `text` if the first piece is at its beginning, and each further one as early as possible.
fn after_pieces<'a>(pieces: &[Piece], text: &'a str, user: Option<&str>) -> Option<&'a str> {
    let (first, further) = pieces.split_first()?;
    further.iter().try_fold(after_piece(first, text, user)?, |rest, piece| match &piece[..] {
        [] => Some(rest),
        [Token::Text(wanted)] => rest.split_once(wanted.as_str()).map(|(_, after)| after),
        _ => rest.char_indices().find_map(|(start, _)| after_piece(piece, &rest[start..], user)),
    })
}

fn ends_with_piece(piece: &[Token], text: &str, user: Option<&str>) -> bool {
    let before = piece.iter().try_rfold(text, |rest, token| match token {
        Token::Text(wanted) => rest.strip_suffix(wanted.as_str()),
        Token::AnyLetter => rest.strip_suffix(|_: char| true),
        Token::UserName => rest.strip_suffix(user?),
    });
    before.is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn like(text: &str) -> Pattern {
        Pattern::parse(text, Wildcards::On).unwrap()
    }

    fn matches_slowly(pattern: &[char], text: &[char]) -> bool {
        match (pattern, text) {
            ([], _) => text.is_empty(),
            (['*', rest @ ..], _) => (0..=text.len()).any(|taken| matches_slowly(rest, &text[taken..])),
            ([wanted, rest @ ..], [first, text @ ..]) => {
                (*wanted == '?' || wanted == first) && matches_slowly(rest, text)
            }
            (_, []) => false,
        }
    }

    fn all_words(letters: &str, length_max: usize) -> Vec<String> {
        let longer = |words: &Vec<String>| {
            Some(
                words
                    .iter()
                    .flat_map(|word| letters.chars().map(move |last| format!("{word}{last}")))
                    .collect(),
            )
        };
        std::iter::successors(Some(vec![String::new()]), longer).take(length_max + 1).flatten().collect()
    }

    #[test]
    fn short_patterns_match_as_with_backtracking() {
        let letters = |text: &str| text.chars().collect::<Vec<_>>();
        let texts = all_words("a\u{e9}", 5);
        for written in all_words("a\u{e9}*?", 5) {
            let pattern = like(&written);
            for text in &texts {
                let expected = matches_slowly(&letters(&written), &letters(text));
                assert_eq!(pattern.matches(text, None), expected, "{written} {text}");
                let shorter = text.strip_suffix(|_: char| true);
                assert!(!expected || shorter.is_none_or(|shorter| pattern.can_match_after(shorter, None)));
            }
        }
    }

    #[test]
    fn many_stars_take_no_exponential_time() {
        assert!(!like(&format!("{}b", "*a".repeat(5000))).matches(&"a".repeat(1 << 20), None));
    }

    #[test]
    fn user_name_and_escaped_letters_are_no_wildcards() {
        let home = like("home/${aws:username}/*");
        assert!(home.matches("home/ann/x", Some("ann")) && !home.matches("home/ann/x", Some("*")));
        assert!(!home.matches("home//x", None));
        assert!(like("${*}${?}${$}").matches("*?$", None) && !like("${*}").matches("a", None));
        assert_eq!(Pattern::parse("a${jwt:sub}", Wildcards::On), Err("${jwt:sub}".to_owned()));
    }
}
