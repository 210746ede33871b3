//! The operator's notices about outages: the file that lists them, and their Atom feed.
//!
//! Invariants
//! * A notice is identified by its time. Its id in the feed depends on nothing but that time and the language, so the
//!   id is the same on every instance, after a restart, and after a correction of the text.
//! * No clock is read. A notice is published as soon as it is in the file, even if its time is in the future: a wrong
//!   clock or a mistyped offset must not hold a notice back during an outage.
//!
//! Not here: the routes (`api/notices.rs`); reloading the file, and the limit on its size (`main.rs`).

use std::{cmp::Reverse, str::FromStr};

use serde::{Deserialize, Serialize};
use time::{OffsetDateTime, format_description::well_known::Rfc3339};
use toml::value::Datetime;

/// All notices, newest first. No two have the same time.
#[derive(Debug, Default, Serialize)]
pub struct Notices(Vec<Notice>);

/// A message from the operator to people and merchants.
#[derive(Debug, Clone, Serialize)]
pub struct Notice {
    /// The time in RFC 3339, with the offset that the operator wrote.
    at: String,
    /// The same time in nanoseconds since the Unix epoch.
    #[serde(skip)]
    at_ns: i128,
    ko: String,
    en: String,
    /// Whether the notice announces the end of an outage.
    resolved: bool,
}

#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Language {
    Ko,
    En,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    #[serde(default)]
    notices: Vec<Section>,
}

/// One `[[notices]]` of the file, before it is validated.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Section {
    at: Datetime,
    ko: String,
    en: String,
    #[serde(default)]
    resolved: bool,
}

impl Notices {
    /// Returns the notice that the pages show: the newest, unless it is resolved.
    pub fn current(&self) -> Option<&Notice> {
        self.0.first().filter(|notice| !notice.resolved)
    }

    /// Renders the notices as an Atom feed (RFC 4287).
    pub fn atom(&self, language: Language) -> String {
        let (code, title, author) = match language {
            Language::Ko => ("ko", "상품권 서비스 공지", "상품권 운영사"),
            Language::En => ("en", "Voucher service notices", "Voucher operator"),
        };
        let feed_id = format!("urn:jangbu:vouchers:notices:{code}");
        // Atom requires a time even of an empty feed.
        let updated = self.0.first().map_or("1970-01-01T00:00:00Z", |notice| notice.at.as_str());
        let entries: Vec<String> = self.0.iter().map(|notice| notice.atom_entry(&feed_id, language)).collect();
        let entries = entries.concat();
        format!(
            r#"<?xml version="1.0" encoding="utf-8"?>
<feed xmlns="http://www.w3.org/2005/Atom" xml:lang="{code}">
  <id>{feed_id}</id>
  <title>{title}</title>
  <author><name>{author}</name></author>
  <updated>{updated}</updated>
{entries}</feed>
"#
        )
    }
}

impl FromStr for Notices {
    type Err = String;

    /// Parses the notice file, whose notices may be in any order. An error names the notice by its line or its number.
    fn from_str(text: &str) -> Result<Notices, String> {
        let file: File = toml::from_str(text).map_err(|error| error.to_string())?;
        let mut notices: Vec<Notice> = Vec::new();
        for (index, section) in file.notices.into_iter().enumerate() {
            let number = index + 1;
            let notice = Notice::new(section).map_err(|error| format!("notice {number}: {error}"))?;
            if let Some(other) = notices.iter().position(|other| other.at_ns == notice.at_ns) {
                return Err(format!("notice {number}: `at` must differ from that of notice {}", other + 1));
            }
            notices.push(notice);
        }
        notices.sort_by_key(|notice| Reverse(notice.at_ns));
        Ok(Notices(notices))
    }
}

impl Notice {
    fn new(Section { mut at, ko, en, resolved }: Section) -> Result<Notice, String> {
        // TOML allows a time without seconds, and RFC 3339 doesn't.
        if let Some(time) = &mut at.time {
            time.second = time.second.or(Some(0));
        }
        let at = at.to_string();
        let Ok(parsed) = OffsetDateTime::parse(&at, &Rfc3339) else {
            return Err("`at` must have a date, a time and an offset, such as 2025-03-10T14:05:00+09:00".into());
        };
        check_text("ko", &ko)?;
        check_text("en", &en)?;
        Ok(Notice { at, at_ns: parsed.unix_timestamp_nanos(), ko, en, resolved })
    }

    fn atom_entry(&self, feed_id: &str, language: Language) -> String {
        let Notice { at, at_ns, .. } = self;
        let text = match language {
            Language::Ko => &self.ko,
            Language::En => &self.en,
        };
        let title = escape_xml(text.trim().lines().next().unwrap_or_default());
        let content = escape_xml(text);
        let category = if self.resolved { "resolved" } else { "ongoing" };
        format!(
            r#"  <entry>
    <id>{feed_id}:{at_ns}</id>
    <title>{title}</title>
    <updated>{at}</updated>
    <category term="{category}"/>
    <content type="text">{content}</content>
  </entry>
"#
        )
    }
}

fn check_text(field: &str, text: &str) -> Result<(), String> {
    if text.trim().is_empty() {
        return Err(format!("`{field}` must not be empty"));
    }
    match text.chars().find(|character| !is_allowed_in_xml(*character)) {
        Some(character) => Err(format!("`{field}` must not contain the character U+{:04X}", u32::from(character))),
        None => Ok(()),
    }
}

/// Returns whether XML 1.0 can represent a character. One that it can't would make the whole feed unreadable.
fn is_allowed_in_xml(character: char) -> bool {
    matches!(character, '\t' | '\n' | '\r' | ' '..='\u{FFFD}' | '\u{10000}'..=char::MAX)
}

fn escape_xml(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const NOON: &str = "2025-03-10T12:00:00+09:00";

    fn section(at: &str, en: &str) -> String {
        format!("[[notices]]\nat = {at}\nko = \"공지\"\nen = \"{en}\"\n")
    }

    fn parse(text: &str) -> Notices {
        text.parse().unwrap()
    }

    #[test]
    fn notices_are_ordered_by_their_instants_and_the_newest_is_current() {
        // The second is the newest, although its text sorts first and it is not the last in the file.
        let sections = [section(NOON, "b"), section("2025-03-10 04:00Z", "c"), section("2025-03-10T11:00+09:00", "a")];
        let notices = parse(&sections.concat());
        let expected = json!([
            {"at": "2025-03-10T04:00:00Z", "ko": "공지", "en": "c", "resolved": false},
            {"at": NOON, "ko": "공지", "en": "b", "resolved": false},
            {"at": "2025-03-10T11:00:00+09:00", "ko": "공지", "en": "a", "resolved": false},
        ]);
        assert_eq!(json!(notices), expected);
        assert_eq!(json!(notices.current()), expected[0]);
    }

    #[test]
    fn no_notice_is_current_once_the_newest_is_resolved() {
        assert!(parse("").current().is_none());
        let resolved = [section(NOON, "down"), section("2025-03-10T13:00:00+09:00", "up"), "resolved = true\n".into()];
        let resolved = resolved.concat();
        assert!(parse(&resolved).current().is_none());

        let next_outage = [resolved, section("2999-01-01T00:00:00Z", "down again")].concat();
        assert_eq!(parse(&next_outage).current().unwrap().en, "down again");
    }

    #[test]
    fn an_invalid_file_is_refused_with_the_place_of_the_mistake() {
        let first = section("2025-03-09T12:00:00+09:00", "valid");
        let second = |text: String| format!("{first}{text}");
        let cases = [
            ("ko = \"공지\"\n".to_string(), "unknown field `ko`, expected `notices`"),
            (second(format!("{}solved = true\n", section(NOON, "a"))), "unknown field `solved`"),
            (second(format!("[[notices]]\nat = {NOON}\nko = \"공지\"\n")), "missing field `en`"),
            (second(section("2025-03-10T12:00:00", "a")), "notice 2: `at` must have a date, a time and an offset"),
            (second(section("2025-03-10", "a")), "notice 2: `at` must have a date, a time and an offset"),
            (second(section("2025-03-09T03:00:00Z", "a")), "notice 2: `at` must differ from that of notice 1"),
            (second(section(NOON, " ")), "notice 2: `en` must not be empty"),
            (second(section(NOON, r"a\u0007")), "notice 2: `en` must not contain the character U+0007"),
        ];
        for (text, expected) in cases {
            let error = text.parse::<Notices>().unwrap_err();
            assert!(error.contains(expected), "expected {expected:?} in {error:?}");
        }
    }

    #[test]
    fn the_feed_has_the_escaped_text_of_one_language() {
        let notices = parse(&section(NOON, r"<b>Q&A</b>\nmore"));
        let feed = notices.atom(Language::En);
        assert!(feed.contains("<title>&lt;b&gt;Q&amp;A&lt;/b&gt;</title>"), "{feed}");
        assert!(feed.contains(">&lt;b&gt;Q&amp;A&lt;/b&gt;\nmore</content>"), "{feed}");
        assert!(notices.atom(Language::Ko).contains(">공지</content>"));
    }

    #[test]
    fn an_entry_keeps_its_id_when_the_file_is_edited() {
        let id = "<id>urn:jangbu:vouchers:notices:en:1741575600000000000</id>";
        let edited = [section("2025-03-01T00:00:00Z", "older"), section("2025-03-10T03:00:00Z", "corrected")].concat();
        assert!(parse(&section(NOON, "first")).atom(Language::En).contains(id));
        assert!(parse(&edited).atom(Language::En).contains(id));
    }
}
