//! The files of the pages, as they are served: compressed once, at the start.
//!
//! Invariants
//! * Together they take at most 120 kB on the way, and no page needs anything from another host.

use std::{collections::BTreeMap, io::Write as _, sync::LazyLock};

use bytes::Bytes;
use flate2::{Compression, write::GzEncoder};

pub struct Asset {
    pub content_type: &'static str,
    /// The file's content, compressed with gzip.
    pub compressed: Bytes,
}

const HTML: &str = "text/html; charset=utf-8";
const CSS: &str = "text/css; charset=utf-8";
const SCRIPT: &str = "text/javascript; charset=utf-8";
const IMAGE: &str = "image/svg+xml";
const TEXT: &str = "text/plain; charset=utf-8";

macro_rules! web {
    ($($content_type:ident $name:literal)*) => {
        &[$(($name, $content_type, include_bytes!(concat!("web/", $name)))),*]
    };
}

const WEB: &[(&str, &str, &[u8])] = web! {
    HTML "index.html"
    CSS "style.css"
    IMAGE "icon.svg"
    SCRIPT "app.js"
    SCRIPT "api.js"
    SCRIPT "visits.js"
    SCRIPT "sign-in.js"
    SCRIPT "format.js"
    SCRIPT "parts.js"
    SCRIPT "chart.js"
    SCRIPT "status.js"
    SCRIPT "find.js"
    SCRIPT "account.js"
    SCRIPT "accounts.js"
    SCRIPT "trial-balance.js"
    SCRIPT "lines.js"
    SCRIPT "statement.js"
    SCRIPT "cells.js"
    SCRIPT "transfer.js"
    SCRIPT "transaction.js"
    SCRIPT "flows.js"
    SCRIPT "books.js"
    SCRIPT "events.js"
    SCRIPT "runbook.js"
    SCRIPT "en.js"
    SCRIPT "ko.js"
    SCRIPT "lit-html.js"
    TEXT "lit-html.LICENSE"
};

macro_rules! runbook {
    ($($name:literal)*) => {
        &[$((concat!("runbook/", $name, ".md"), TEXT, include_bytes!(concat!("../../../docs/operating/runbook/", $name, ".md")))),*]
    };
}

const RUNBOOK: &[(&str, &str, &[u8])] = runbook! {
    "README" "faulty-entry" "new-addresses"
    "JangbuBackupBehind" "JangbuBackupStale" "JangbuCertificateExpires" "JangbuClientLockedOut" "JangbuClockDrift"
    "JangbuClusterLost" "JangbuClusterSlow" "JangbuControllerProblem" "JangbuDiskFilling" "JangbuDiskStalled"
    "JangbuFraudBehind" "JangbuFraudBudgetExhausted" "JangbuLogLinesLost" "JangbuLogTimeAhead" "JangbuMemoryHigh"
    "JangbuNearCapacity" "JangbuNearLimit" "JangbuNoLeader" "JangbuNodeDown" "JangbuNodeNotReady" "JangbuOidcKeysStale"
    "JangbuPublisherBehind" "JangbuQuorumMarginZero" "JangbuQuotaFilling" "JangbuReplicasDiverged" "JangbuStateDamaged"
    "JangbuTlogBehind" "JangbuTwoLeaders" "JangbuWritesFailing" "JangbuWritesSuspended"
};

static ASSETS: LazyLock<BTreeMap<&str, Asset>> = LazyLock::new(|| {
    let compressed = |(name, content_type, content): &(&'static str, &'static str, &[u8])| {
        (*name, Asset { content_type, compressed: gzip(content) })
    };
    WEB.iter().chain(RUNBOOK).map(compressed).collect()
});

pub fn get(name: &str) -> Option<&'static Asset> {
    ASSETS.get(name)
}

pub fn gzip(content: &[u8]) -> Bytes {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    // Writing to memory can't fail.
    encoder.write_all(content).expect("writing to memory can't fail");
    encoder.finish().expect("writing to memory can't fail").into()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use serde_json::{Map, Value};

    use super::*;

    const BYTES_MAX: usize = 120_000;

    fn content(name: &str) -> &'static str {
        let (.., content) = WEB.iter().chain(RUNBOOK).find(|(known, ..)| *known == name).expect("it is embedded");
        std::str::from_utf8(content).expect("it is text")
    }

    fn files(directory: &str) -> BTreeSet<String> {
        let files = std::fs::read_dir(directory).expect("it is in the repository");
        files.map(|file| file.expect("it can be listed").file_name().into_string().expect("a plain name")).collect()
    }

    #[test]
    fn the_pages_are_small() {
        let bytes: usize = ASSETS.values().map(|asset| asset.compressed.len()).sum();
        assert!(bytes <= BYTES_MAX, "{bytes} bytes");
    }

    #[test]
    fn every_file_is_served() {
        assert_eq!(files("src/web"), WEB.iter().map(|(name, ..)| (*name).to_owned()).collect());
        let pages = RUNBOOK.iter().map(|(name, ..)| name.trim_start_matches("runbook/").to_owned()).collect();
        assert_eq!(files("../../docs/operating/runbook"), pages);
    }

    fn messages(language: &str) -> Map<String, Value> {
        let module = content(language);
        let object = module.split_once("export default ").expect("one export").1.trim_end().trim_end_matches(';');
        serde_json::from_str(object).expect("the messages are JSON")
    }

    /// `{name}`, which a message has filled in.
    fn blanks(message: &Value) -> BTreeSet<&str> {
        let message = message.as_str().expect("a text");
        message.split('{').skip(1).filter_map(|rest| rest.split_once('}')).map(|(name, _)| name).collect()
    }

    #[test]
    fn both_languages_have_the_same_keys() {
        let english = messages("en.js");
        let korean = messages("ko.js");
        assert_eq!(english.keys().collect::<BTreeSet<_>>(), korean.keys().collect::<BTreeSet<_>>());
        for (key, message) in &english {
            assert_eq!(blanks(message), blanks(&korean[key]), "{key}");
        }
    }

    /// The names of the kinds of problems in lower case, from the source of their enum.
    fn problem_kinds() -> Vec<String> {
        let source = include_str!("../../cluster/src/problems.rs");
        let (_, rest) = source.split_once("pub enum Kind {").expect("the enum is there");
        let lines = rest.lines().take_while(|line| *line != "}").filter(|line| !line.contains("//"));
        lines.filter_map(|line| line.trim().strip_suffix(',')).map(str::to_lowercase).collect()
    }

    #[test]
    fn every_kind_of_problem_has_texts() {
        let keys: BTreeSet<String> = messages("en.js").keys().map(|key| key.replace('_', "")).collect();
        for kind in problem_kinds() {
            for part in ["title", "effect", "do"] {
                assert!(keys.contains(&format!("problem.{kind}.{part}")), "{kind}: {part}");
            }
        }
    }

    #[test]
    fn every_runbook_page_of_a_problem_is_served() {
        for (page, _) in crate::cluster::PAGES {
            assert!(get(&format!("runbook/{page}.md")).is_some(), "{page}");
        }
    }
}
