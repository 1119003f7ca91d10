//! Ranges of IP addresses.

use std::net::IpAddr;
use std::str::FromStr;

/// An address, or a range such as `10.0.0.0/8`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Network {
    address: IpAddr,
    bits: u32,
}

impl Network {
    pub(crate) fn contains(self, address: IpAddr) -> bool {
        // A socket that listens on both families shows IPv4 clients as `::ffff:a.b.c.d`.
        let equal_bits = match (self.address, address.to_canonical()) {
            (IpAddr::V4(own), IpAddr::V4(other)) => (own.to_bits() ^ other.to_bits()).leading_zeros(),
            (IpAddr::V6(own), IpAddr::V6(other)) => (own.to_bits() ^ other.to_bits()).leading_zeros(),
            (IpAddr::V4(_), IpAddr::V6(_)) | (IpAddr::V6(_), IpAddr::V4(_)) => return false,
        };
        equal_bits >= self.bits
    }

    /// Whether S3 would count a policy for this range as public.
    pub(super) fn is_wide(self) -> bool {
        self.bits < if self.address.is_ipv4() { 8 } else { 32 }
    }
}

impl FromStr for Network {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let bad = || format!("{text:?} is neither an IP address nor a range such as 10.0.0.0/8");
        let (address, bits) =
            text.split_once('/').map_or((text, None), |(address, bits)| (address, Some(bits)));
        let written: IpAddr = address.parse().map_err(|_| bad())?;
        let length = |address: IpAddr| if address.is_ipv4() { 32_u32 } else { 128 };
        let bits = bits.map_or(Ok(length(written)), str::parse).map_err(|_| bad())?;
        let address = written.to_canonical();
        let free = length(written).checked_sub(bits).ok_or_else(bad)?;
        Ok(Self { address, bits: length(address).checked_sub(free).ok_or_else(bad)? })
    }
}
