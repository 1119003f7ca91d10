//! Addresses of servers, `host:port`, in flags, variables and settings files.

use anyhow::Result;

use crate::exit::usage_error;

/// Parses a list of addresses, separated by commas or spaces, as in `GFS_MASTERS="a:1, b:2"`.
pub(crate) fn parse_list(flag: &str, given: &[String]) -> Result<Vec<String>> {
    let mut addresses = Vec::new();
    for text in given {
        let before = addresses.len();
        let parts = text.split(|letter: char| letter == ',' || letter.is_whitespace());
        for address in parts.filter(|part| !part.is_empty()) {
            addresses.push(parse(flag, address)?);
        }
        if addresses.len() == before {
            // The usual cause is a space after a comma: a shell splits `--masters a:1, b:2` into `a:1,` and `b:2`.
            return Err(usage_error(format!(
                "{flag}: an address is missing: write HOST:PORT,HOST:PORT without spaces"
            )));
        }
    }
    Ok(addresses)
}

/// Parses one address, and strips spaces and quotes around it: Docker keeps the quotes of an env file.
pub(crate) fn parse(flag: &str, text: &str) -> Result<String> {
    let address = text.trim_matches(|letter: char| letter.is_whitespace() || "\"'".contains(letter));
    if let Some((scheme, rest)) = address.split_once("://") {
        let bare = rest.split('/').next().unwrap_or_default();
        return Err(usage_error(format!("{flag}: write {bare} without {scheme}://")));
    }
    if !address.rsplit_once(':').is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok()) {
        return Err(usage_error(format!("{flag}: {address:?} is not HOST:PORT, for example 10.0.0.1:7000")));
    }
    Ok(address.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(texts: &[&str]) -> Result<Vec<String>> {
        parse_list("--masters", &texts.iter().map(ToString::to_string).collect::<Vec<_>>())
    }

    #[test]
    fn addresses_may_be_separated_in_any_usual_way() {
        for given in [&["a:1", " b:2 "][..], &["a:1 b:2"], &["a:1,b:2"], &["a:1, b:2,"], &["\"a:1", "b:2\""]]
        {
            assert_eq!(parsed(given).unwrap(), ["a:1", "b:2"], "{given:?}");
        }
        let error = parsed(&["a:1", ""]).unwrap_err().to_string();
        assert!(error.contains("without spaces"), "{error}");
    }

    #[test]
    fn error_about_a_url_shows_the_right_address() {
        for url in ["http://a:1", "http://a:1/", "https://a:1/x"] {
            let error = parsed(&[url]).unwrap_err();
            assert!(error.to_string().contains("write a:1 without http"), "{error}");
            assert_eq!(crate::exit::code_of(&error), crate::exit::USAGE);
        }
        for bad in ["a", "a:", ":1", "a:99999", "a:1/"] {
            assert!(parsed(&[bad]).unwrap_err().to_string().contains("HOST:PORT"), "{bad}");
        }
    }
}
