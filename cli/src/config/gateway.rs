//! The settings of `gfs gateway`.

use std::path::PathBuf;

use anyhow::Result;
use gfs_gateway::{CertificateSource, Config as GatewayConfig};
use gfs_proto::access::parse_https_names;
use gfs_proto::path::FilePath;

use super::{first_master_list, first_token_file, read_server_settings};
use crate::args::{self, Layer};
use crate::config::toml_file::ProgramKind;
use crate::exit::usage_error;
use crate::values::{address, local_path};

/// Settings of a gateway, its address for S3, and its address for metrics.
pub(crate) fn gateway_settings(
    top: &args::TopSettings,
    mut flags: args::Gateway,
) -> Result<(GatewayConfig, String, Option<String>)> {
    let mut file: args::Gateway =
        read_server_settings(flags.config.as_deref(), top, ProgramKind::Gateway, flags.log)?;
    let masters = first_master_list([&flags.masters, &top.masters, &file.masters])?
        .ok_or_else(|| usage_error("--masters HOST:PORT,.. is missing"))?;
    let mut config = GatewayConfig::new(masters);
    config.token_file = first_token_file([&flags.token_file, &top.token_file, &file.token_file])?;
    flags.web_ui_url.append(&mut file.web_ui_url);
    // The kind of certificate that the flags choose replaces the other kind in the file.
    if !flags.tls_names.is_empty() {
        (file.tls_cert, file.tls_key) = (None, None);
    } else if flags.tls_cert.is_some() {
        file.tls_names.clear();
    }
    let flags = flags.over(file);
    let listen = flags.s3.or(flags.s3_default.map(str::to_owned));
    let listen = listen.ok_or_else(|| usage_error("--s3 ADDR is missing, for example --s3 :9000"))?;
    let listen = parse_bind_address("--s3", &listen)?;
    let metrics = flags.metrics.map(|address| parse_bind_address("--metrics", &address)).transpose()?;
    if let Some(root) = flags.root {
        config.root =
            FilePath::parse(root.trim()).map_err(|rule| usage_error(format!("--root {root}: {rule}")))?;
    }
    config.domains = split_names(&flags.domain);
    for proxy in split_names(&flags.proxies) {
        config.proxies.push(proxy.parse().map_err(|why| usage_error(format!("--proxies: {why}")))?);
    }
    config.web_ui_urls = split_names(&flags.web_ui_url);
    config.tls_min = flags.tls_min.unwrap_or(config.tls_min);
    config.cors = flags.cors.unwrap_or(config.cors);
    config.disks_encrypted = flags.disks_encrypted;
    config.connections = flags.connections.unwrap_or(config.connections);
    // The gateway of `gfs single` shares its container with the servers.
    let default = (gfs_proto::memory::limit_bytes() / 8).clamp(gfs_gateway::MEMORY_BYTES_MIN, config.memory);
    config.memory = flags.memory.unwrap_or(default);
    config.abandoned = flags.abandoned.unwrap_or(config.abandoned);
    config.expiry_follows_backlog = flags.expiry_rate.is_none();
    config.expiry_rate = flags.expiry_rate.unwrap_or(config.expiry_rate);
    config.certificate = certificate_source(flags.tls_cert, flags.tls_key, &split_names(&flags.tls_names))?;
    Ok((config, listen, metrics))
}

/// Splits each text at commas, and trims the names.
fn split_names(texts: &[String]) -> Vec<String> {
    let parts = texts.iter().flat_map(|text| text.split(',')).map(str::trim);
    parts.filter(|name| !name.is_empty()).map(str::to_owned).collect()
}

/// The certificate that `--tls-cert`, `--tls-key` and `--tls-names` describe.
fn certificate_source(
    chain: Option<PathBuf>,
    key: Option<PathBuf>,
    names: &[String],
) -> Result<Option<CertificateSource>> {
    match (chain, key) {
        (None, None) if names.is_empty() => Ok(None),
        (None, None) => {
            let names = parse_https_names(names).map_err(|why| usage_error(format!("--tls-names: {why}")))?;
            Ok(Some(CertificateSource::Cluster { names }))
        }
        _ if !names.is_empty() => Err(usage_error("tls-names can't be combined with tls-cert or tls-key")),
        (None, Some(_)) => Err(usage_error("--tls-key needs --tls-cert FILE, the certificate of this key")),
        (Some(chain), key) => {
            let key = local_path::resolve(key.as_ref().unwrap_or(&chain))?;
            Ok(Some(CertificateSource::Files { chain: local_path::resolve(&chain)?, key }))
        }
    }
}

/// Parses an address of this machine to listen on. `:9000` means all its addresses.
fn parse_bind_address(flag: &str, text: &str) -> Result<String> {
    match text.trim() {
        port if port.starts_with(':') => address::parse(flag, &format!("*{port}")).map(|_| port.to_owned()),
        address => address::parse(flag, address),
    }
}
