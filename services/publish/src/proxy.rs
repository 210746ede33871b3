//! Chooses a webhook's proxy by the environment variables `HTTPS_PROXY` and `NO_PROXY`.
//!
//! hyper-util has a matcher for these variables. It isn't used, because it connects directly if a proxy's URL is
//! invalid, and because its feature would add a crate to the node.
//!
//! Not here: the tunnel (`ops/shared/src/dialer.rs`).

use std::{env, net::IpAddr};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use http::{HeaderValue, Uri};
use jangbu_shared::{Failure, dialer::Proxy};
use percent_encoding::percent_decode_str;

const HTTPS_PORT: u16 = 443;

/// Returns the proxy for `url`, or `None` if the URL is reached directly.
pub(crate) fn from_environment(url: &Uri) -> Result<Option<Proxy>, Failure> {
    let Some(proxy) = variable("HTTPS_PROXY") else { return Ok(None) };
    let exceptions = variable("NO_PROXY").unwrap_or_default();
    if url.scheme_str() != Some("https") || is_excepted(url, &exceptions) {
        return Ok(None);
    }
    match parse(proxy.trim()) {
        Some(proxy) => Ok(Some(proxy)),
        // The error doesn't repeat the value, which may hold a password.
        None => Err(Failure::usage("HTTPS_PROXY (or https_proxy) is not the URL of an HTTP proxy")
            .advise("write http://[USER:PASSWORD@]HOST:PORT, or add the webhook's host to NO_PROXY")),
    }
}

/// Reads a variable that isn't empty. Its name in lower case takes precedence, as in curl.
fn variable(name: &str) -> Option<String> {
    for name in [name.to_lowercase(), name.to_owned()] {
        let value = env::var_os(name).unwrap_or_default();
        if !value.is_empty() {
            return Some(value.to_string_lossy().into_owned());
        }
    }
    None
}

/// Parses `[SCHEME://][USER:PASSWORD@]HOST[:PORT]`.
fn parse(text: &str) -> Option<Proxy> {
    let (scheme, mut address) = text.split_once("://").unwrap_or(("http", text));
    let mut authorization = None;
    if let Some((credentials, rest)) = address.rsplit_once('@') {
        let credentials: Vec<u8> = percent_decode_str(credentials).collect();
        let value = format!("Basic {}", BASE64_STANDARD.encode(credentials));
        authorization = Some(HeaderValue::from_str(&value).ok()?);
        address = rest;
    }
    let url = crate::url::parse(&format!("{scheme}://{address}"))?;
    Some(Proxy { url, authorization })
}

/// Returns whether an entry of a `NO_PROXY` list matches `url`.
fn is_excepted(url: &Uri, exceptions: &str) -> bool {
    let host = url.host().unwrap_or_default().trim_matches(['[', ']']).to_lowercase();
    let port_suffix = format!(":{}", url.port_u16().unwrap_or(HTTPS_PORT));
    exceptions.to_lowercase().split([',', ' ']).any(|entry| {
        if entry == "*" {
            return true;
        }
        let entry = entry.strip_suffix(port_suffix.as_str()).unwrap_or(entry);
        match host.parse::<IpAddr>() {
            Ok(address) => is_in_network(address, entry),
            Err(_) => is_in_domain(&host, entry),
        }
    })
}

fn is_in_domain(host: &str, domain: &str) -> bool {
    let host = host.trim_end_matches('.');
    let domain = domain.trim_start_matches("*.").trim_matches('.');
    host == domain || host.ends_with(&format!(".{domain}"))
}

/// Returns whether `network`, which is one address or a CIDR block, contains `address`.
fn is_in_network(address: IpAddr, network: &str) -> bool {
    let Some((base, prefix_bits)) = network.split_once('/') else {
        return network.trim_matches(['[', ']']).parse::<IpAddr>() == Ok(address);
    };
    let common_bits = match (address, base.parse::<IpAddr>()) {
        (IpAddr::V4(address), Ok(IpAddr::V4(base))) => (address.to_bits() ^ base.to_bits()).leading_zeros(),
        (IpAddr::V6(address), Ok(IpAddr::V6(base))) => (address.to_bits() ^ base.to_bits()).leading_zeros(),
        _ => return false,
    };
    prefix_bits.parse::<u32>().is_ok_and(|prefix_bits| common_bits >= prefix_bits)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_proxy_matches_domains_addresses_networks_and_ports() {
        for (host, exceptions, expected) in [
            ("erp.example", "", false),
            ("erp.example", "*", true),
            ("erp.example", "localhost, ERP.example", true),
            ("erp.example", ".example", true),
            ("erp.example", "*.example", true),
            ("erp.example", "rp.example", false),
            ("erp.example", "erp.example:443", true),
            ("erp.example:8443", "erp.example:443", false),
            ("10.1.2.3", "10.1.2.3", true),
            ("10.1.2.3", "2.3", false),
            ("10.1.2.3", "10.0.0.0/15", true),
            ("10.1.2.3", "10.0.0.0/16", false),
            ("[::1]", "::1", true),
            ("[::1]", "[::1]:443", true),
            ("[fd00::7]", "10.0.0.0/8,fc00::/7", true),
        ] {
            let url: Uri = format!("https://{host}/hook").parse().unwrap();
            assert_eq!(is_excepted(&url, exceptions), expected, "{host} in {exceptions}");
        }
    }

    #[test]
    fn a_proxy_needs_no_scheme_and_its_url_keeps_no_password() {
        let proxy = parse("a:b%40@proxy:3128").unwrap();
        assert_eq!(proxy.url.to_string(), "http://proxy:3128/");
        assert_eq!(proxy.authorization.unwrap(), "Basic YTpiQA==");
        for invalid in ["socks5://proxy:1080", "proxy:99999", "http://", "http://:3128"] {
            assert!(parse(invalid).is_none(), "{invalid}");
        }
    }
}
