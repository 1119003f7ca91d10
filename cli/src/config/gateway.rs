//! The settings of `gfs gateway`.

use std::num::NonZeroU32;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use gfs_gateway::{CertificateSource, Config as GatewayConfig, CorsDefault, TlsVersion};
use gfs_proto::access::parse_https_names;
use gfs_proto::path::FilePath;

use super::{first_master_list, first_token_file, read_server_settings};
use crate::args;
use crate::config::toml_file::{ProgramKind, SettingsFile};
use crate::exit::usage_error;
use crate::values::units::{parse_bytes, parse_number, parse_rate, parse_switch, parse_unambiguous_duration};
use crate::values::{address, local_path};

pub(super) struct GatewayFile {
    masters: Vec<String>,
    token_file: Option<PathBuf>,
    s3: Option<String>,
    metrics: Option<String>,
    root: Option<String>,
    domain: Vec<String>,
    proxies: Vec<String>,
    web_ui_url: Vec<String>,
    tls_cert: Option<PathBuf>,
    tls_key: Option<PathBuf>,
    tls_names: Vec<String>,
    tls_min: Option<TlsVersion>,
    cors: Option<CorsDefault>,
    disks_encrypted: bool,
    connections: Option<usize>,
    memory: Option<u64>,
    abandoned: Option<Duration>,
    expiry_rate: Option<NonZeroU32>,
}

impl GatewayFile {
    pub(super) fn parse(mut file: SettingsFile) -> Result<Self> {
        let parsed = Self {
            masters: file.take_texts("masters"),
            token_file: file.take_path("token-file")?,
            s3: file.take_text("s3")?,
            metrics: file.take_text("metrics")?,
            root: file.take_text("root")?,
            domain: file.take_texts("domain"),
            proxies: file.take_texts("proxies"),
            web_ui_url: file.take_texts("web-ui-url"),
            tls_cert: file.take_one("tls-cert", |text| Ok(PathBuf::from(text)))?,
            tls_key: file.take_one("tls-key", |text| Ok(PathBuf::from(text)))?,
            tls_names: file.take_texts("tls-names"),
            tls_min: file.take_one("tls-min", args::Gateway::parse_tls_version)?,
            cors: file.take_one("cors", args::Gateway::parse_cors)?,
            disks_encrypted: file.take_one("disks-encrypted", parse_switch)?.unwrap_or_default(),
            connections: file.take_one("connections", parse_number)?,
            memory: file.take_one("memory", parse_bytes)?,
            abandoned: file.take_one("abandoned", parse_unambiguous_duration)?,
            expiry_rate: file.take_one("expiry-rate", parse_rate)?,
        };
        file.refuse_unused()?;
        Ok(parsed)
    }
}

/// Settings of a gateway, its address for S3, and its address for metrics.
pub(crate) fn gateway_settings(
    top: &args::TopSettings,
    flags: args::Gateway,
) -> Result<(GatewayConfig, String, Option<String>)> {
    let file = GatewayFile::parse(read_server_settings(
        flags.config.as_deref(),
        top,
        ProgramKind::Gateway,
        flags.log,
    )?)?;
    let masters = first_master_list([&flags.masters, &top.masters, &file.masters])?
        .ok_or_else(|| usage_error("--masters HOST:PORT,.. is missing"))?;
    let listen = flags.s3.or(file.s3).or(flags.s3_default.map(str::to_owned));
    let listen = listen.ok_or_else(|| usage_error("--s3 ADDR is missing, for example --s3 :9000"))?;
    let listen = parse_bind_address("--s3", &listen)?;
    let metrics = flags.metrics.or(file.metrics);
    let metrics = metrics.map(|address| parse_bind_address("--metrics", &address)).transpose()?;
    let mut config = GatewayConfig::new(masters);
    config.token_file = first_token_file([&flags.token_file, &top.token_file, &file.token_file])?;
    if let Some(root) = flags.root.or(file.root) {
        config.root =
            FilePath::parse(root.trim()).map_err(|rule| usage_error(format!("--root {root}: {rule}")))?;
    }
    config.domains = split_names(if flags.domain.is_empty() { &file.domain } else { &flags.domain });
    for proxy in split_names(if flags.proxies.is_empty() { &file.proxies } else { &flags.proxies }) {
        config.proxies.push(proxy.parse().map_err(|why| usage_error(format!("--proxies: {why}")))?);
    }
    config.web_ui_urls = split_names(&[flags.web_ui_url, file.web_ui_url].concat());
    config.tls_min = flags.tls_min.or(file.tls_min).unwrap_or(config.tls_min);
    config.cors = flags.cors.or(file.cors).unwrap_or(config.cors);
    config.disks_encrypted = flags.disks_encrypted || file.disks_encrypted;
    config.connections = flags.connections.or(file.connections).unwrap_or(config.connections);
    // The gateway of `gfs single` shares its container with the servers.
    let default = (gfs_proto::memory::limit_bytes() / 8).clamp(gfs_gateway::MEMORY_BYTES_MIN, config.memory);
    config.memory = flags.memory.or(file.memory).unwrap_or(default);
    config.abandoned = flags.abandoned.or(file.abandoned).unwrap_or(config.abandoned);
    config.expiry_follows_backlog = flags.expiry_rate.or(file.expiry_rate).is_none();
    config.expiry_rate = flags.expiry_rate.or(file.expiry_rate).unwrap_or(config.expiry_rate);
    let of_flags = CertificateSettings { chain: flags.tls_cert, key: flags.tls_key, names: flags.tls_names };
    let of_file = CertificateSettings { chain: file.tls_cert, key: file.tls_key, names: file.tls_names };
    config.certificate = of_flags.or(of_file).source()?;
    Ok((config, listen, metrics))
}

/// Splits each text at commas, and trims the names.
fn split_names(texts: &[String]) -> Vec<String> {
    let parts = texts.iter().flat_map(|text| text.split(',')).map(str::trim);
    parts.filter(|name| !name.is_empty()).map(str::to_owned).collect()
}

/// `--tls-cert`, `--tls-key` and `--tls-names`.
struct CertificateSettings {
    chain: Option<PathBuf>,
    key: Option<PathBuf>,
    names: Vec<String>,
}

impl CertificateSettings {
    fn or(self, weaker: Self) -> Self {
        if !self.names.is_empty() {
            return self;
        }
        let names = if self.chain.is_some() { Vec::new() } else { weaker.names };
        Self { chain: self.chain.or(weaker.chain), key: self.key.or(weaker.key), names }
    }

    fn source(self) -> Result<Option<CertificateSource>> {
        let names = split_names(&self.names);
        match (self.chain, self.key) {
            (None, None) if names.is_empty() => Ok(None),
            (None, None) => {
                let names =
                    parse_https_names(&names).map_err(|why| usage_error(format!("--tls-names: {why}")))?;
                Ok(Some(CertificateSource::Cluster { names }))
            }
            _ if !names.is_empty() => Err(usage_error("give either tls-names, or tls-cert and tls-key")),
            (None, Some(_)) => {
                Err(usage_error("--tls-key needs --tls-cert FILE, the certificate of this key"))
            }
            (Some(chain), key) => {
                let key = local_path::resolve(key.as_ref().unwrap_or(&chain))?;
                Ok(Some(CertificateSource::Files { chain: local_path::resolve(&chain)?, key }))
            }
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
