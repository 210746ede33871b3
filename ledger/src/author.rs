//! Interns the names of *authors*: the authenticated callers that have created accounts and transfers.
//!
//! Each request in the log carries its author's name. Each distinct name is assigned a number, and accounts and change
//! events store that number instead of the name.
//!
//! Invariants
//! * Numbers are consecutive and start at 1. A name's number never changes.
//! * A name is assigned a number only when that caller first creates an account or a transfer (`Books::end_request`).
//! * The accounting rules never read the author, so a retry gets the same result whichever credential sends it.
//!
//! Not here: authentication, and the limit on the number of names (`node`).

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use crate::{Digest, Invalid};

/// The authenticated name of a request's caller, such as `token:shop`. Clones are cheap.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Author(Option<Arc<str>>);

impl Author {
    /// The absent author, for example of an expiry. Its name is empty.
    pub const NONE: Author = Author(None);

    /// The longest name. It leaves room for a provider's name, and an OIDC subject that takes 765 bytes when escaped.
    pub const BYTES_MAX: usize = 1_024;

    /// Returns the author with this name. Fails if the name is too long, or has an ASCII control character.
    pub fn new(name: &str) -> Result<Author, Invalid> {
        if name.is_empty() {
            return Ok(Author::NONE);
        }
        if name.len() > Author::BYTES_MAX {
            return Err(Invalid { field: "author", reason: "must be at most 1,024 bytes long" });
        }
        if name.bytes().any(|byte| byte.is_ascii_control()) {
            return Err(Invalid { field: "author", reason: "must not contain control characters" });
        }
        Ok(Author(Some(Arc::from(name))))
    }

    /// Returns the author whose name has these bytes. Fails unless they are a valid name in UTF-8.
    pub fn decode(bytes: &[u8]) -> Result<Author, Invalid> {
        let name = core::str::from_utf8(bytes).map_err(|_| Invalid { field: "author", reason: "must be UTF-8" })?;
        Author::new(name)
    }

    /// Returns the name, which is empty for [`Author::NONE`].
    pub fn as_str(&self) -> &str {
        self.0.as_deref().unwrap_or_default()
    }

    /// Returns whether this is [`Author::NONE`].
    pub fn is_none(&self) -> bool {
        self.0.is_none()
    }

    /// Returns the provider of a name of the form `oidc:PROVIDER:SUBJECT`.
    pub fn oidc_provider(&self) -> Option<&str> {
        let (provider, _subject) = self.as_str().strip_prefix("oidc:")?.split_once(':')?;
        Some(provider)
    }
}

/// An author's number in the table of [`Authors`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AuthorNumber(pub u32);

impl AuthorNumber {
    /// The number of [`Author::NONE`].
    pub const NONE: AuthorNumber = AuthorNumber(0);
}

/// The table of all authors. It is a part of the replicated state, and only grows.
#[derive(Debug, Default)]
pub struct Authors {
    /// The authors in the order of their numbers.
    names: Vec<Author>,
    numbers: BTreeMap<Author, AuthorNumber>,
    /// How many of the authors are subjects of each OIDC provider.
    subjects_counts: BTreeMap<String, u64>,
    /// The time of each author's latest request, in the order of their numbers. It serves only for monitoring, so it is
    /// neither stored nor part of the digest.
    last_requests_at: Vec<u64>,
}

impl Authors {
    /// Returns how many authors there are, which is also the highest number.
    pub fn count(&self) -> u32 {
        u32::try_from(self.names.len()).expect("authors are counted in 32 bits")
    }

    /// Returns how many subjects of an OIDC provider are authors.
    pub fn subjects_count(&self, provider: &str) -> u64 {
        self.subjects_counts.get(provider).copied().unwrap_or(0)
    }

    /// Returns the author with this number, or [`Author::NONE`] if the table has no such number.
    pub fn get(&self, number: AuthorNumber) -> Author {
        let Some(index) = number.0.checked_sub(1) else { return Author::NONE };
        self.names.get(index as usize).cloned().unwrap_or_default()
    }

    /// Returns an author's number, or `None` if the author is new.
    pub fn number_of(&self, author: &Author) -> Option<AuthorNumber> {
        if author.is_none() {
            return Some(AuthorNumber::NONE);
        }
        self.numbers.get(author).copied()
    }

    /// Returns the number that the next new author gets.
    pub fn next_number(&self) -> AuthorNumber {
        AuthorNumber(self.count() + 1)
    }

    /// Adds a new author under the next number.
    pub fn push(&mut self, author: Author) {
        if let Some(provider) = author.oidc_provider() {
            *self.subjects_counts.entry(String::from(provider)).or_default() += 1;
        }
        let number = self.next_number();
        self.numbers.insert(author.clone(), number);
        self.names.push(author);
        self.last_requests_at.push(0);
    }

    /// Returns the time of an author's latest request, which is 0 if it has made none since this table was loaded.
    /// Returns `None` if the author is new.
    pub fn last_request_at(&self, author: &Author) -> Option<u64> {
        let number = self.numbers.get(author)?;
        Some(self.last_requests_at[number.0 as usize - 1])
    }

    /// Notes a request by the author with this number. Does nothing if the table has no such number.
    pub(crate) fn note_request(&mut self, number: AuthorNumber, time: u64) {
        let Some(index) = number.0.checked_sub(1) else { return };
        if let Some(last_request_at) = self.last_requests_at.get_mut(index as usize) {
            *last_request_at = time;
        }
    }

    /// Recomputes the table's part of the journal's digest.
    pub fn digest(&self) -> u128 {
        let mut digest = Digest::EMPTY;
        for (author, number) in self.names.iter().zip(1..) {
            digest.add_author(AuthorNumber(number), author);
        }
        digest.journal
    }
}
