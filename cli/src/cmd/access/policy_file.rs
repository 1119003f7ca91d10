//! Reads the policy and the secret of a key as people save them: in UTF-8 or UTF-16; a policy bare or as `mc admin policy info` prints it.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use anyhow::{Context, Result};
use serde_json::{Deserializer, Value};

use crate::config::toml_file::decode_utf8_or_utf16;
use crate::exit::usage_error;

/// How much of a file is read. It is more than a policy may have, so that a larger one is refused.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The path `-` means the standard input.
pub(super) fn read_policy(path: &Path) -> Result<String> {
    read_with(path, decode)
}

/// The whole text without the spaces and line ends around it. The path `-` means the standard input.
pub(super) fn read_secret(path: &Path) -> Result<String> {
    read_with(path, |bytes| Some(decode_utf8_or_utf16(bytes).ok()?.trim().to_owned()))
}

fn read_with(path: &Path, decode: fn(&[u8]) -> Option<String>) -> Result<String> {
    let mut bytes = Vec::new();
    let read = if path == Path::new("-") {
        std::io::stdin().lock().take(FILE_BYTES_MAX).read_to_end(&mut bytes)
    } else {
        File::open(path).and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes))
    };
    read.with_context(|| format!("can't read {}", path.display()))?;
    decode(&bytes).ok_or_else(|| {
        usage_error(format!("{} is not text in UTF-8 or UTF-16: save it in UTF-8", path.display()))
    })
}

/// Replaces no character, because a `Deny` would then miss its resource.
fn decode(bytes: &[u8]) -> Option<String> {
    let text = decode_utf8_or_utf16(bytes).ok()?;
    Some(policy_in_output_of_mc(&text).unwrap_or(&text).to_owned())
}

/// Returns a part of the text. A parsed value would have lost repeated names, which the check of the policy must see.
fn policy_in_output_of_mc(text: &str) -> Option<&str> {
    const NAME: &str = "\"Policy\"";
    let whole: Value = serde_json::from_str(text).ok()?;
    let info = whole.get("policyInfo").unwrap_or(&whole);
    let policy = info.get("PolicyName").and(info.get("Policy"))?;
    let rest = text
        .match_indices(NAME)
        .find_map(|(at, _)| text[at + NAME.len()..].trim_start().strip_prefix(':'))?;
    let mut values = Deserializer::from_str(rest).into_iter::<Value>();
    let first = values.next()?.ok()?;
    (first == *policy).then(|| rest[..values.byte_offset()].trim())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn policy_is_read_unchanged_however_it_was_saved() {
        let policy = r#"{"Statement": ["é"], "Statement": []}"#;
        let info = format!(r#"{{"PolicyName": "Policy", "Policy" : {policy}, "UpdateDate": ""}}"#);
        let with_json_flag = format!(r#"{{"policy":"a","policyInfo":{info}}}"#);
        for text in [policy, info.as_str(), with_json_flag.as_str()] {
            let marked = format!("\u{feff}{text}");
            let little: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
            let big: Vec<u8> = marked.encode_utf16().flat_map(u16::to_be_bytes).collect();
            for bytes in [text.as_bytes(), marked.as_bytes(), little.as_slice(), big.as_slice()] {
                assert_eq!(decode(bytes).as_deref(), Some(policy), "{text}");
            }
        }
        assert_eq!(decode(b"\"\xe9\""), None);
    }
}
