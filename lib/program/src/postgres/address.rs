//! Splits the address of a database into its parameters, because tokio-postgres refuses some that libpq has.
//!
//! The caller takes out the parameters that it handles itself, and the library parses the rest. No error repeats a
//! part of the address, which may have a password.

use tokio_postgres::Config;

pub(super) const ADDRESS_ADVICE: &str = "use the format postgres://USER@HOST:PORT/DATABASE; separate multiple hosts \
    with commas, and add parameters such as sslmode, sslrootcert, sslcert, sslkey and target_session_attrs as needed";

/// A URL, or `key=value` pairs.
pub(super) struct Address<'a> {
    /// The URL before its `?`. An address of pairs has none.
    url: Option<&'a str>,
    /// The keys and values as they were written, with their quotes and escapes.
    parameters: Vec<(&'a str, &'a str)>,
}

impl<'a> Address<'a> {
    pub(super) fn split(text: &'a str) -> Result<Address<'a>, &'static str> {
        let is_url = text.starts_with("postgres://") || text.starts_with("postgresql://");
        let address = if is_url { Address::split_url(text) } else { Address::split_pairs(text) };
        address.ok_or(ADDRESS_ADVICE)
    }

    fn split_url(text: &'a str) -> Option<Address<'a>> {
        // A `?` before the `@` belongs to the password.
        let credentials_end = text.find('@').unwrap_or(0);
        let query = text[credentials_end..].split_once('?').map(|(_, query)| query);
        let Some(query) = query else { return Some(Address { url: Some(text), parameters: Vec::new() }) };
        let url = text.strip_suffix(query)?.strip_suffix('?')?;
        let mut parameters = Vec::new();
        for pair in query.split_terminator('&') {
            let (key, value) = pair.split_once('=')?;
            // `take` would miss an encoded key.
            if key.contains('%') {
                return None;
            }
            parameters.push((key, value));
        }
        Some(Address { url: Some(url), parameters })
    }

    fn split_pairs(mut text: &'a str) -> Option<Address<'a>> {
        let mut parameters = Vec::new();
        while !text.trim().is_empty() {
            let (key, rest) = text.split_once('=')?;
            // The library would ignore everything after an empty key, and could take a malformed key for a URL.
            let key = key.trim();
            if key.is_empty() || !key.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_') {
                return None;
            }
            let (value, rest) = split_after_value(rest.trim_start());
            parameters.push((key, value));
            text = rest;
        }
        Some(Address { url: None, parameters })
    }

    /// Removes a parameter, and returns its decoded value. Of several values, the last one holds.
    pub(super) fn take(&mut self, name: &str) -> Result<Option<String>, &'static str> {
        let Some(&(_, value)) = self.parameters.iter().rfind(|(key, _)| *key == name) else { return Ok(None) };
        self.parameters.retain(|(key, _)| *key != name);

        // The library decodes the value as that of a parameter that takes any text.
        let stand_in = Address { url: self.url, parameters: vec![("application_name", value)] };
        let config = stand_in.to_config()?;
        Ok(config.get_application_name().map(String::from))
    }

    /// Parses the address with the parameters that remain.
    pub(super) fn to_config(&self) -> Result<Config, &'static str> {
        let pairs: Vec<String> = self.parameters.iter().map(|(key, value)| format!("{key}={value}")).collect();
        let text = match self.url {
            Some(url) => format!("{url}?{}", pairs.join("&")),
            None => pairs.join(" "),
        };
        text.parse().map_err(|_| ADDRESS_ADVICE)
    }
}

/// Splits the text after its first value, which ends with its closing quote, or else before white space.
fn split_after_value(text: &str) -> (&str, &str) {
    let is_quoted = text.starts_with('\'');
    let mut is_escaped = false;
    for (index, character) in text.char_indices() {
        match character {
            _ if is_escaped => is_escaped = false,
            '\\' => is_escaped = true,
            '\'' if is_quoted && index > 0 => return text.split_at(index + 1),
            _ if !is_quoted && character.is_whitespace() => return text.split_at(index),
            _ => {}
        }
    }
    (text, "")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_parameter_is_decoded_and_is_not_looked_for_within_a_password() {
        for text in [
            "postgres://me:? sslkey=x@old/bank?sslkey=first&connect_timeout=3&sslkey=/it%27s%20mine",
            r"host=old sslkey = '/it\'s mine' password='? sslkey=x' dbname=bank",
            r"dbname=bank sslkey=/it's\ mine password=?\ sslkey=x ",
        ] {
            let mut address = Address::split(text).unwrap();
            assert_eq!(address.take("sslkey").unwrap().as_deref(), Some("/it's mine"), "{text}");
            let config = address.to_config().unwrap();
            assert_eq!(config.get_password(), Some("? sslkey=x".as_bytes()), "{text}");
            assert_eq!(config.get_dbname(), Some("bank"), "{text}");
        }
    }
}
