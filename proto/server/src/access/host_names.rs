//! The names for which a cluster's CA signs certificates for HTTPS.

use std::net::IpAddr;

use gfs_transport::tls::chain::DOMAIN;

const NAMES_MAX: usize = 100;
/// The limits of the DNS.
const NAME_BYTES_MAX: usize = 253;
const LABEL_BYTES_MAX: usize = 63;

/// Checks host names and addresses, and returns them in the form of a certificate.
pub fn parse_https_names(names: &[String]) -> Result<Vec<String>, String> {
    if !(1..=NAMES_MAX).contains(&names.len()) {
        return Err(format!("a certificate needs 1 to {NAMES_MAX} host names or addresses"));
    }
    names.iter().map(|name| parse_name(name)).collect()
}

fn parse_name(typed: &str) -> Result<String, String> {
    let name = typed.trim().to_ascii_lowercase();
    if let Ok(address) = name.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>() {
        return Ok(address.to_string());
    }
    let name = name.strip_suffix('.').unwrap_or(&name);
    let is_label = |label: &str| {
        (1..=LABEL_BYTES_MAX).contains(&label.len())
            && label.bytes().all(|letter| letter.is_ascii_alphanumeric() || b"-_".contains(&letter))
    };
    if name.len() > NAME_BYTES_MAX || !name.strip_prefix("*.").unwrap_or(name).split('.').all(is_label) {
        let typed: String = typed.chars().take(NAME_BYTES_MAX).collect();
        return Err(format!(
            "{typed:?} is not a host name or address: write a name such as s3.example.com, without scheme and port"
        ));
    }
    // Guard gateway_as_server: programs such as Prometheus recognise our servers only by the name in the
    // certificate, so nobody else may get such a name. Refusing the whole top-level domain also refuses wildcards
    // for these names.
    if name.rsplit('.').next() == DOMAIN.rsplit('.').next() {
        return Err(format!("{name} is reserved for the servers of the cluster"));
    }
    Ok(name.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_names_and_addresses_are_accepted() {
        let typed =
            [" S3.Example.com. ", "*.s3.example.com", "localhost", "10.0.0.7", "[::1]"].map(str::to_owned);
        let names = ["s3.example.com", "*.s3.example.com", "localhost", "10.0.0.7", "::1"];
        assert_eq!(parse_https_names(&typed).unwrap(), names);
        assert!(parse_https_names(&[]).is_err() && parse_name("https://s3:9000").is_err());
    }

    #[test]
    fn no_name_covers_a_server_of_the_cluster() {
        for name in [
            "gfs.invalid",
            "master.gfs.invalid",
            "Master.GFS.Invalid.",
            "master.gfs.invalid..",
            "master.gfs.invalid\0.example.com",
            "*.gfs.invalid",
            "*.invalid",
            "*",
            "*.",
            "*.*",
            "gfs.*",
            "gfs.inv*",
            "",
        ] {
            assert!(parse_name(name).is_err(), "{name:?}");
        }
    }
}
