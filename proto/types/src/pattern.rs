//! Shell patterns for names and paths: `*`, `?`, `[a-z]`, `[!a-z]`, and `\` before a character that stands for itself.

use std::iter::Peekable;
use std::str::Chars;

use crate::path::PATH_BYTES_MAX;

/// Longest pattern in bytes. It is as long as the longest path, because a pattern can be a path without wildcards.
pub const PATTERN_BYTES_MAX: usize = PATH_BYTES_MAX;

/// The pattern is longer than [`PATTERN_BYTES_MAX`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("a pattern is longer than {PATTERN_BYTES_MAX} bytes")]
pub struct PatternTooLong;

/// A pattern for one name. A `[` without its `]` means itself, as in a shell.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Pattern(Vec<Token>);

#[derive(Clone, PartialEq, Eq, Debug)]
enum Token {
    /// `*`: any number of characters, perhaps none.
    Many,
    /// `?`: exactly one character.
    One,
    Letter(char),
    /// `[..]`: one of these characters or ranges. With `!` or `^`: any other character.
    Class {
        negated: bool,
        ranges: Vec<(char, char)>,
    },
}

impl Token {
    fn accepts(&self, letter: char) -> bool {
        match self {
            Self::Many | Self::One => true,
            Self::Letter(wanted) => *wanted == letter,
            Self::Class { negated, ranges } => {
                ranges.iter().any(|(first, last)| (*first..=*last).contains(&letter)) != *negated
            }
        }
    }
}

impl Pattern {
    pub fn parse(text: &str) -> Result<Self, PatternTooLong> {
        if text.len() > PATTERN_BYTES_MAX {
            return Err(PatternTooLong);
        }
        let mut tokens = Vec::new();
        let mut rest = text.chars().peekable();
        while let Some(letter) = rest.next() {
            tokens.push(match letter {
                // Several `*` in a row match the same names as a single `*`, but take more time.
                '*' if tokens.last() == Some(&Token::Many) => continue,
                '*' => Token::Many,
                '?' => Token::One,
                '\\' => Token::Letter(rest.next().unwrap_or('\\')),
                '[' => match parse_class(&mut rest.clone()) {
                    Some((token, after)) => {
                        rest = after;
                        token
                    }
                    None => Token::Letter('['),
                },
                letter => Token::Letter(letter),
            });
        }
        Ok(Self(tokens))
    }

    /// Whether the whole name matches. The time is at most proportional to the product of both lengths.
    pub fn matches(&self, name: &str) -> bool {
        let mut rest = name.chars();
        let mut token = 0;
        // The position of the last `*`, and the rest of the name after the characters that this `*` stands for.
        let mut last_star: Option<(usize, Chars<'_>)> = None;
        loop {
            let mut after = rest.clone();
            match (self.0.get(token), after.next()) {
                (Some(Token::Many), _) => {
                    last_star = Some((token, rest.clone()));
                    token += 1;
                }
                (Some(wanted), Some(letter)) if wanted.accepts(letter) => {
                    rest = after;
                    token += 1;
                }
                (None, None) => return true,
                // Let the last `*` stand for one more character.
                _ => {
                    let Some((at, after_star)) = &mut last_star else { return false };
                    if after_star.next().is_none() {
                        return false;
                    }
                    rest = after_star.clone();
                    token = *at + 1;
                }
            }
        }
    }

    /// The characters that every match begins with: a range scan can start there.
    pub fn prefix(&self) -> String {
        let letters = self.0.iter().map_while(|token| match token {
            Token::Letter(letter) => Some(*letter),
            Token::Many | Token::One | Token::Class { .. } => None,
        });
        letters.collect()
    }

    /// The only name that matches, if there is only one.
    pub fn literal(&self) -> Option<String> {
        self.0.iter().all(|token| matches!(token, Token::Letter(_))).then(|| self.prefix())
    }
}

/// Reads a character class after its `[`. Returns the class and the rest of the pattern; `None` if the `]` is missing.
fn parse_class<'a>(rest: &mut Peekable<Chars<'a>>) -> Option<(Token, Peekable<Chars<'a>>)> {
    let negated = rest.next_if(|letter| matches!(letter, '!' | '^')).is_some();
    let mut ranges = Vec::new();
    loop {
        let first = match rest.next()? {
            // The first character can be `]` itself.
            ']' if !ranges.is_empty() => return Some((Token::Class { negated, ranges }, rest.clone())),
            '\\' => rest.next()?,
            letter => letter,
        };
        let mut after = rest.clone();
        let last = match (after.next(), after.next()) {
            // A range such as `a-z`. But a `-` before the `]` means itself.
            (Some('-'), Some(last)) if last != ']' => {
                *rest = after;
                if last == '\\' { rest.next()? } else { last }
            }
            _ => first,
        };
        ranges.push((first, last));
    }
}

/// A pattern for a path. It has one pattern for each name, so that `*` stays within a name.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PathPattern(Vec<Pattern>);

impl PathPattern {
    /// Reads a pattern such as `/2026-*/*.log`.
    pub fn parse(text: &str) -> Result<Self, PatternTooLong> {
        if text.len() > PATTERN_BYTES_MAX {
            return Err(PatternTooLong);
        }
        let names = text.split('/').filter(|name| !name.is_empty());
        Ok(Self(names.map(Pattern::parse).collect::<Result<_, _>>()?))
    }

    /// The patterns of the names in the path, from the top down.
    pub fn names(&self) -> &[Pattern] {
        &self.0
    }

    /// Whether the whole path matches.
    pub fn matches(&self, path: &str) -> bool {
        let mut names = path.split('/').filter(|name| !name.is_empty());
        self.0.iter().all(|pattern| names.next().is_some_and(|name| pattern.matches(name)))
            && names.next().is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn matches(pattern: &str, name: &str) -> bool {
        Pattern::parse(pattern).unwrap().matches(name)
    }

    #[test]
    fn patterns_match_as_in_a_shell() {
        for (pattern, name) in [
            ("", ""),
            ("*", ""),
            ("*.log", "a.log"),
            ("*.log", ".log"),
            ("a*b*c", "a-b-b-cc"),
            ("2026-??", "2026-\u{e4}\u{f6}"),
            ("[a-c]x", "bx"),
            ("[!a-c]x", "dx"),
            ("[^a]", "b"),
            ("[]]", "]"),
            ("[]-]", "-"),
            ("[a-]", "-"),
            ("[", "["),
            ("a[b", "a[b"),
            (r"\*", "*"),
            (r"[\]]", "]"),
            ("\\", "\\"),
            ("report [1].pdf", "report 1.pdf"),
        ] {
            assert!(matches(pattern, name), "{pattern} {name}");
        }
        for (pattern, name) in [
            ("", "a"),
            ("?", ""),
            ("*.log", "a.log2"),
            ("a*b*c", "a-b-b-c-"),
            ("[a-c]x", "dx"),
            ("[!a-c]x", "bx"),
            ("[]", "]"),
            (r"\*", "a"),
            ("A", "a"),
            ("report [1].pdf", "report [1].pdf"),
        ] {
            assert!(!matches(pattern, name), "{pattern} {name}");
        }
    }

    #[test]
    fn patterns_with_many_stars_match_quickly() {
        let pattern = format!("{}b", "a*".repeat(1000));
        assert!(!matches(&pattern, &"a".repeat(4000)));
        assert!(Pattern::parse(&"a".repeat(PATTERN_BYTES_MAX + 1)).is_err());
    }

    #[test]
    fn star_matches_only_within_a_name() {
        let pattern = PathPattern::parse("/2026-*/*.log").unwrap();
        assert!(pattern.matches("/2026-12/a.log"));
        for path in ["/2026-12/b/a.log", "/2026-12", "/2026-12/a.log/b", "/"] {
            assert!(!pattern.matches(path), "{path}");
        }
    }

    #[test]
    fn scan_can_start_at_the_prefix_of_a_pattern() {
        let prefix =
            |text: &str| (Pattern::parse(text).unwrap().prefix(), Pattern::parse(text).unwrap().literal());
        assert_eq!(prefix("2026-*"), ("2026-".to_owned(), None));
        assert_eq!(prefix(r"a\*b"), ("a*b".to_owned(), Some("a*b".to_owned())));
    }
}
