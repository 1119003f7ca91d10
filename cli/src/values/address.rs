//! Addresses of servers, `host:port`, in flags, variables and settings files.

use std::net::IpAddr;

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

/// Parses an address that other servers will connect to.
pub(crate) fn parse_reachable(flag: &str, text: &str) -> Result<String> {
    let address = parse(flag, text)?;
    let has_no_port = address.rsplit_once(':').is_some_and(|(_, port)| port.parse() == Ok(0_u16));
    if is_wildcard(&address) || has_no_port {
        return Err(usage_error(format!(
            "{flag} {address}: other servers can't connect to a wildcard address or to port 0; give the HOST:PORT at which they reach this server"
        )));
    }
    Ok(address)
}

/// For a server without `--advertise`: refuses `listen` if the address that it stands for, `bound`, is the wildcard.
pub(crate) fn require_advertise_if_wildcard(listen: &str, bound: &str) -> Result<()> {
    if is_wildcard(bound) {
        return Err(usage_error(format!(
            "--listen {listen} means every address of this machine: add --advertise HOST:PORT with the address that other \
             servers connect to"
        )));
    }
    Ok(())
}

/// Whether this is the wildcard address, which one can listen on but not connect to. The system also reads `0`, `0.0`
/// and `0x0` as `0.0.0.0`.
fn is_wildcard(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
    let host = host.split_once('%').map_or(host, |(host, _interface)| host).to_ascii_lowercase();
    let is_zero = |part: &str| {
        let digits = part.strip_prefix("0x").unwrap_or(part);
        !digits.is_empty() && digits.bytes().all(|digit| digit == b'0')
    };
    host.parse::<IpAddr>().is_ok_and(|ip| ip.to_canonical().is_unspecified()) || host.split('.').all(is_zero)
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
    fn every_spelling_of_the_wildcard_is_refused() {
        for host in ["0.0.0.0", "0", "0.0", "00.0.0.000", "0X0", "::", "[::]", "[0::0%1]", "[::ffff:0.0.0.0]"]
        {
            let address = format!("{host}:7100");
            assert!(parse_reachable("--advertise", &address).is_err(), "{address}");
            assert!(require_advertise_if_wildcard("name:7100", &address).is_err(), "{address}");
        }
        for address in ["10.0.0.0:1", "[::1]:1", "0.example:1", "0x:1"] {
            parse_reachable("--advertise", address).unwrap();
        }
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
