//! Parses the query parameters of a URL. A handler takes each parameter once, by name.

use std::{str::FromStr, time::Duration};

use axum::extract::Query;
use http::Uri;
use jangbu_ledger::{AccountFilterFlags, EventsStart, SignedAmount, TransferId};
use jangbu_proto::{
    Malformed,
    chart::is_word,
    convert::{Consistency, STALENESS_MAX},
    json::{format_time, parse_id, parse_number, parse_signed_amount, parse_time_bound},
};
use percent_encoding::percent_decode_str;

use crate::api::LIMIT_DEFAULT;

/// The most parameters in a URL, which is more than any route has. They are counted before they are parsed, because an
/// empty parameter takes two bytes in the URL and many times that in memory.
const PARAMETERS_MAX: usize = 32;

/// The names and values of a query. An endpoint reads those that it knows, and then calls [`Parameters::end`].
pub struct Parameters {
    path: String,
    unread: Vec<(String, String)>,
    read: Vec<(String, String)>,
    /// The names that the endpoint asked for and the URL lacks. Only the error for an unread parameter lists them, so
    /// they are collected only while a parameter is unread.
    absent: Vec<&'static str>,
}

/// The part of a list that is wanted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Window {
    /// The lowest timestamp that is included, or 0 for no lower bound.
    pub since: u64,
    /// The highest timestamp that is included, or 0 for no upper bound.
    pub until: u64,
    pub limit: u32,
    /// Whether the newest item comes first.
    pub reversed: bool,
}

impl Parameters {
    pub fn of(uri: &Uri) -> Result<Self, Malformed> {
        let mut encoded = uri.query().unwrap_or_default().split('&');
        if encoded.clone().count() > PARAMETERS_MAX {
            return Err(Malformed::new("query", format!("has more than {PARAMETERS_MAX} parameters")));
        }
        // `Query` would replace bytes that aren't UTF-8, and a search for the changed text would find nothing.
        if let Some(invalid) = encoded.find(|parameter| percent_decode_str(parameter).decode_utf8().is_err()) {
            let name = if invalid.starts_with("reference=") { "reference" } else { "query" };
            return Err(Malformed::new(name, "isn't percent-encoded UTF-8"));
        }
        let Query(unread) = Query::try_from_uri(uri).map_err(|error| Malformed::new("query", error.to_string()))?;
        Ok(Self { path: uri.path().to_owned(), unread, read: Vec::new(), absent: Vec::new() })
    }

    /// Returns the value of a parameter, and marks the parameter as read.
    fn take(&mut self, name: &'static str) -> Option<String> {
        let Some(index) = self.unread.iter().position(|(known, _)| known == name) else {
            if !self.unread.is_empty() {
                self.absent.push(name);
            }
            return None;
        };
        let parameter = self.unread.remove(index);
        self.read.push(parameter.clone());
        Some(parameter.1)
    }

    fn parse<T>(
        &mut self,
        name: &'static str,
        parse: impl Fn(&str) -> Result<T, String>,
    ) -> Result<Option<T>, Malformed> {
        let Some(text) = self.take(name) else { return Ok(None) };
        let value = parse(&text).map_err(|reason| Malformed::new(name, reason))?;
        Ok(Some(value))
    }

    /// Returns a parameter as a number, or 0 if it isn't given.
    pub fn number<T: FromStr + Default>(&mut self, name: &'static str) -> Result<T, Malformed> {
        Ok(self.optional_number(name)?.unwrap_or_default())
    }

    pub fn optional_number<T: FromStr>(&mut self, name: &'static str) -> Result<Option<T>, Malformed> {
        self.parse(name, parse_number)
    }

    /// Returns a parameter as a 128-bit id, or 0 if it isn't given.
    pub fn id(&mut self, name: &'static str) -> Result<u128, Malformed> {
        Ok(self.parse(name, parse_id)?.unwrap_or_default())
    }

    /// Returns the start of a period in nanoseconds since 1970, or 0 if it isn't given.
    pub fn start_time(&mut self, name: &'static str) -> Result<u64, Malformed> {
        self.time(name, bound)
    }

    /// Returns the end of a period in nanoseconds since 1970, or 0 if it isn't given.
    pub fn end_time(&mut self, name: &'static str) -> Result<u64, Malformed> {
        self.time(name, upper_bound)
    }

    fn time(&mut self, name: &'static str, parse: fn(&str) -> Result<u64, String>) -> Result<u64, Malformed> {
        let Some(time_ns) = self.parse(name, parse)? else { return Ok(0) };
        // The URL of the next page repeats the time in its normalized form.
        let (_, value) = self.read.last_mut().expect("it was just read");
        *value = bound_text(time_ns);
        Ok(time_ns)
    }

    /// Returns where a page of change events starts. At most one of three parameters may say so.
    pub fn events_start(&mut self) -> Result<EventsStart, Malformed> {
        let starts = [
            self.parse("cursor", |text| text.parse().map_err(str::to_owned))?.map(EventsStart::After),
            self.parse("number_min", parse_number)?.map(EventsStart::Number),
            self.parse("transfer_id", parse_id)?.map(TransferId).map(EventsStart::Transfer),
        ];
        match Vec::from_iter(starts.into_iter().flatten())[..] {
            [] => Ok(EventsStart::default()),
            [start] => Ok(start),
            _ => Err(Malformed::new("cursor", "specify only one of `cursor`, `number_min` and `transfer_id`")),
        }
    }

    /// Returns a parameter as text, or an empty string if it isn't given. An empty value is refused, because it would
    /// select everything. No error repeats the value.
    pub fn text(&mut self, name: &'static str) -> Result<String, Malformed> {
        match self.take(name) {
            Some(text) if text.is_empty() => Err(Malformed::new(name, "must not be empty")),
            text => Ok(text.unwrap_or_default()),
        }
    }

    /// Returns the parameter `ledger` as a number and a name, of which at most one isn't 0 or empty.
    pub fn ledger(&mut self) -> Result<(u32, String), Malformed> {
        Ok(self.parse("ledger", ledger_number_or_name)?.unwrap_or_default())
    }

    pub fn signed_amount(&mut self, name: &'static str) -> Result<Option<SignedAmount>, Malformed> {
        self.parse(name, parse_signed_amount)
    }

    pub fn duration(&mut self, name: &'static str) -> Result<Option<Duration>, Malformed> {
        self.parse(name, duration)
    }

    /// Returns how fresh a read must be, according to the parameter `read`.
    pub fn consistency(&mut self) -> Result<Consistency, Malformed> {
        Ok(self.parse("read", consistency)?.unwrap_or_default())
    }

    pub fn limit(&mut self) -> Result<u32, Malformed> {
        Ok(self.parse("limit", parse_number)?.unwrap_or(LIMIT_DEFAULT))
    }

    /// Returns a parameter as a boolean, or `false` if it isn't given.
    pub fn flag(&mut self, name: &'static str) -> Result<bool, Malformed> {
        Ok(self.optional_flag(name)?.unwrap_or_default())
    }

    fn optional_flag(&mut self, name: &'static str) -> Result<Option<bool>, Malformed> {
        // PHP writes a boolean in a query as 1 or 0, and so do the clients that are generated for it.
        let parse = |text: &str| match text {
            "true" | "1" => Ok(true),
            "false" | "0" => Ok(false),
            _ => Err("must be true or false".to_owned()),
        };
        self.parse(name, parse)
    }

    /// Returns the flags that select an account's debits or credits by the parameter `side`. The default is both.
    pub fn sides(&mut self) -> Result<AccountFilterFlags, Malformed> {
        let side = self.parse("side", |text| match text {
            "debit" => Ok(AccountFilterFlags::DEBITS),
            "credit" => Ok(AccountFilterFlags::CREDITS),
            _ => Err("must be debit or credit".to_owned()),
        })?;
        Ok(side.unwrap_or(AccountFilterFlags::DEBITS.with(AccountFilterFlags::CREDITS)))
    }

    pub fn window(&mut self) -> Result<Window, Malformed> {
        let reversed = self.flag("reversed")?;
        self.window_in_order(reversed)
    }

    /// Returns the window of a list of open holds, which is always reversed.
    pub fn window_of_open_holds(&mut self) -> Result<Window, Malformed> {
        if self.optional_flag("reversed")? == Some(false) {
            return Err(Malformed::new("reversed", "must be true or omitted: open holds are listed newest first"));
        }
        self.window_in_order(true)
    }

    fn window_in_order(&mut self, reversed: bool) -> Result<Window, Malformed> {
        let since = self.start_time("since")?;
        let until = self.end_time("until")?;
        Ok(Window { since, until, limit: self.limit()?, reversed })
    }

    /// Refuses parameters that weren't read: an unknown parameter would silently have no effect.
    pub fn end(&self) -> Result<(), Malformed> {
        let Some((name, _)) = self.unread.first() else { return Ok(()) };
        let read_names = self.read.iter().map(|(name, _)| name.as_str());
        let known: Vec<&str> = read_names.chain(self.absent.iter().copied()).collect();
        let is_repeated = known.contains(&name.as_str());
        let reason = if is_repeated {
            "is specified more than once".to_owned()
        } else {
            format!("is not recognised; valid parameters are {}", known.join(", "))
        };

        // After an unescaped `&`, the rest of a reference is taken for a name. No error may repeat a reference.
        let may_be_text = !is_repeated && self.read.iter().any(|(name, _)| name == "reference");
        if may_be_text {
            return Err(Malformed::new("query", format!("has a parameter that {reason}")));
        }
        Err(Malformed::new(name.chars().take(60).collect::<String>(), reason))
    }

    /// Returns the URL of the next page, which is this request's URL with the window starting at `timestamp`.
    pub fn next(&self, window: &Window, timestamp: u64) -> String {
        let moved = if window.reversed { "until" } else { "since" };
        self.url_with_bound(moved, timestamp)
    }

    /// Returns this request's URL with the time parameter `moved` set to `timestamp`.
    pub fn url_with_bound(&self, moved: &str, timestamp: u64) -> String {
        self.url_with(moved, &bound_text(timestamp))
    }

    /// Returns this request's URL with the parameter `moved` set to a position that needs no escaping.
    pub fn url_with(&self, moved: &str, position: &str) -> String {
        // A timeout belongs to one attempt, so it is left out. Clients add a new one.
        let others = self.read.iter().filter(|(name, _)| name != moved && name != "timeout");
        let others: String = others.map(|(name, value)| format!("{name}={}&", percent_encoded(value))).collect();
        format!("{}?{others}{moved}={position}", self.path)
    }
}

/// Parses a ledger's number or its name. The other value is 0 or empty.
pub fn ledger_number_or_name(text: &str) -> Result<(u32, String), String> {
    if is_word(text) {
        return Ok((0, text.to_owned()));
    }
    let number =
        parse_number(text).map_err(|reason| format!("{reason}; a ledger's name must match [a-z][a-z0-9_]*"))?;
    Ok((number, String::new()))
}

impl Window {
    /// Returns the timestamp at which the next page begins, or `None` if the list has ended.
    ///
    /// This page has `count` items, and `last` is the timestamp of the last one. `scanned_to` is the timestamp at which
    /// the scan stopped early, or 0 if it didn't (`raft_store::Page`).
    pub fn next(&self, count: usize, last: Option<u64>, scanned_to: u64) -> Option<u64> {
        let is_page_full = count >= self.limit as usize;
        let reached = if scanned_to != 0 {
            scanned_to
        } else if is_page_full {
            last?
        } else {
            return None;
        };

        if self.reversed {
            let next = reached.checked_sub(1)?;
            if next > 0 && next >= self.since { Some(next) } else { None }
        } else {
            let next = reached + 1;
            if self.until == 0 || next <= self.until { Some(next) } else { None }
        }
    }
}

fn percent_encoded(text: &str) -> String {
    let encoded = |byte: u8| match byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
        true => char::from(byte).to_string(),
        false => format!("%{byte:02X}"),
    };
    text.bytes().map(encoded).collect()
}

fn consistency(text: &str) -> Result<Consistency, String> {
    match text {
        "linearizable" => Ok(Consistency::Linearizable),
        "local" => Ok(Consistency::Local),
        bound => {
            let max = duration(bound)
                .map_err(|_| "must be linearizable, local, or a maximum staleness such as 500ms".to_owned())?;
            if max.is_zero() || max > STALENESS_MAX {
                return Err("must be between 1ms and 60m when used as a maximum staleness".into());
            }
            Ok(Consistency::BoundedStaleness(max))
        }
    }
}

/// Returns the unit that a caller probably meant instead of nanoseconds: the unit in which the number is a time between
/// 2001 and 2286. As nanoseconds, the number would be a time in early 1970.
fn mistaken_unit(number: u64) -> Option<&'static str> {
    match number.checked_ilog10()? {
        9 => Some("seconds"),
        12 => Some("milliseconds"),
        15 => Some("microseconds"),
        _ => None,
    }
}

/// Parses a time that selects records. A number in the wrong unit is refused: it would select no records, or all.
fn bound(text: &str) -> Result<u64, String> {
    match text.parse::<u64>().ok().and_then(mistaken_unit) {
        Some(unit) => Err(format!("must be RFC 3339 or nanoseconds since 1970, but looks like {unit}")),
        None => nanoseconds(text),
    }
}

/// Parses the end of a period. Only the number 0 means that there is no end; the start of 1970 doesn't.
fn upper_bound(text: &str) -> Result<u64, String> {
    if text == "0" { Ok(0) } else { Ok(bound(text)?.max(1)) }
}

/// Formats a time so that [`bound`] accepts it. An imported record's timestamp may look like one in the wrong unit.
fn bound_text(time_ns: u64) -> String {
    if mistaken_unit(time_ns).is_some() { format_time(time_ns) } else { time_ns.to_string() }
}

/// Parses a time that is given in RFC 3339, or as nanoseconds since 1970.
fn nanoseconds(text: &str) -> Result<u64, String> {
    // In a query, the unescaped `+` of an offset is decoded as a space.
    let text = match text.rsplit_once(' ') {
        Some((local, offset)) if offset.len() == "09:00".len() => format!("{local}+{offset}"),
        _ => text.to_owned(),
    };
    parse_time_bound(&text)
}

/// Parses a duration, which is a whole number of up to nine digits with its unit: `500ms`, `2s`, `1m`.
fn duration(text: &str) -> Result<Duration, String> {
    let invalid = || "must be a duration such as 500ms, 2s or 1m".to_owned();
    let digits_count = text.bytes().take_while(u8::is_ascii_digit).count();
    if digits_count > 9 {
        return Err(invalid());
    }

    let (digits, unit) = text.split_at(digits_count);
    let unit_ms: u64 = match unit {
        "ms" => 1,
        "s" => 1_000,
        "m" => 60_000,
        _ => return Err(invalid()),
    };
    let count = parse_number::<u32>(digits).map_err(|_| invalid())?;
    Ok(Duration::from_millis(u64::from(count) * unit_ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn too_many_parameters_are_refused_before_they_are_parsed() {
        let of = |count| Parameters::of(&format!("/v1/transfers?{}", vec!["a"; count].join("&")).parse().unwrap());
        assert!(of(PARAMETERS_MAX).is_ok());
        assert_eq!(of(PARAMETERS_MAX + 1).err().map(|refusal| refusal.field).as_deref(), Some("query"));
    }

    #[test]
    fn text_in_another_encoding_is_refused() {
        let of = |text| Parameters::of(&format!("/v1/transfers?ledger=1&reference={text}").parse().unwrap());
        assert!(of("%ED%95%9C%EF%BF%BD").is_ok());
        assert_eq!(of("%C7%D1").err().map(|refusal| refusal.field).as_deref(), Some("reference"));
    }

    fn parameters(uri: &str) -> Parameters {
        Parameters::of(&uri.parse().expect("a URL")).expect("a query")
    }

    #[test]
    fn a_parameter_that_is_unknown_or_repeated_is_refused_by_name() {
        let refused = |query: &str| {
            let mut parameters = parameters(&format!("/v1/transfers?{query}"));
            parameters.window().and_then(|_| parameters.end()).unwrap_err().field
        };
        assert_eq!(refused("limit=5&limit=6"), "limit");
        assert_eq!(refused("limits=5"), "limits");
        assert_eq!(refused("limit="), "limit");
        assert_eq!(refused("reversed"), "reversed");
        assert_eq!(refused("since=2026-01-01"), "since");
    }

    #[test]
    fn a_boolean_is_a_word_or_a_digit() {
        let flag = |text: &str| parameters(&format!("/v1/transfers?reversed={text}")).flag("reversed").ok();
        assert_eq!(["true", "1"].map(flag), [Some(true); 2]);
        assert_eq!(["false", "0"].map(flag), [Some(false); 2]);
        assert_eq!(["", "2", "yes"].map(flag), [None; 3]);
    }

    #[test]
    fn a_time_is_rfc_3339_or_nanoseconds() {
        for text in [
            "86400500000000",
            "1970-01-02T00:00:00.5Z",
            "1970-01-02T09:00:00.5%2B09:00",
            "1970-01-02T09:00:00.5+09:00",
            "1970-01-02%2000:00:00.5Z",
            "1970-01-01T19:00:00.5-05:00",
        ] {
            let mut parameters = parameters(&format!("/v1/transfers?until={text}"));
            let window = parameters.window().unwrap();
            assert_eq!(window.until, 86_400_500_000_000, "{text}");
            assert_eq!(parameters.next(&window, 9), "/v1/transfers?until=86400500000000&since=9");
        }
        assert_eq!(upper_bound("1970-01-01T00:00:00Z"), Ok(1), "a bound, unlike 0");
        for text in ["", "-1", "2026-01-01T00:00:00"] {
            assert!(nanoseconds(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_time_in_another_unit_is_refused_but_never_that_of_a_next_page() {
        for number in [1_766_000_000_u64, 1_766_000_000_000, 1_766_000_000_000_000] {
            assert_eq!(parameters(&format!("/v1/transfers?until={number}")).window().unwrap_err().field, "until");
            assert_eq!(
                parameters(&format!("/v1/events?after={number}")).start_time("after").unwrap_err().field,
                "after"
            );
            let mut first = parameters("/v1/transfers");
            let window = first.window().unwrap();
            assert_eq!(parameters(&first.next(&window, number)).window().unwrap().since, number);
        }
    }

    #[test]
    fn a_duration_needs_its_unit() {
        assert_eq!(duration("500ms"), Ok(Duration::from_millis(500)));
        assert_eq!(duration("2m"), Ok(Duration::from_secs(120)));
        for text in ["", "5", "ms", "1.5s", "-1s", "5h", "99999999999s"] {
            assert!(duration(text).is_err(), "{text}");
        }
        assert_eq!(consistency("500ms"), Ok(Consistency::BoundedStaleness(Duration::from_millis(500))));
        assert!(consistency("0ms").is_err() && consistency("61m").is_err() && consistency("fresh").is_err());
    }

    #[test]
    fn the_next_page_keeps_all_filters() {
        let mut parameters = parameters("/v1/transfers?ledger=7&since=3&limit=2&read=local&timeout=1s");
        parameters.duration("timeout").unwrap();
        parameters.number::<u32>("ledger").unwrap();
        parameters.consistency().unwrap();
        let window = parameters.window().unwrap();
        parameters.end().unwrap();
        let next = parameters.next(&window, 9);
        assert_eq!(next, "/v1/transfers?ledger=7&read=local&limit=2&since=9");
        assert_eq!(self::parameters(&next).window().unwrap(), Window { since: 9, ..window });
    }

    #[test]
    fn the_next_page_escapes_a_reference() {
        let mut parameters = parameters("/v1/transfers?reference=a%26b+%2B%C3%A9-1");
        assert_eq!(parameters.text("reference").unwrap(), "a&b +é-1");
        let window = parameters.window().unwrap();
        assert_eq!(parameters.next(&window, 9), "/v1/transfers?reference=a%26b%20%2B%C3%A9-1&since=9");
        assert!(self::parameters("/v1/transfers?reference=").text("reference").is_err());
    }

    #[test]
    fn a_list_has_ended_when_a_page_is_not_full_and_nothing_is_left_to_scan() {
        let window = |since, until, reversed| Window { since, until, limit: 2, reversed };
        assert_eq!(window(0, 0, false).next(2, Some(5), 0), Some(6));
        assert_eq!(window(0, 0, false).next(1, Some(5), 0), None);
        assert_eq!(window(0, 0, false).next(0, None, 8), Some(9), "an empty page, and more behind it");
        assert_eq!(window(0, 5, false).next(2, Some(5), 0), None);
        assert_eq!(window(0, 0, true).next(2, Some(5), 0), Some(4));
        assert_eq!(window(5, 0, true).next(2, Some(5), 0), None);
        assert_eq!(window(0, 0, true).next(2, Some(1), 0), None);
    }
}
