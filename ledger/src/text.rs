//! The text fields of an account or a transfer: a searchable reference and a human-readable memo.
//!
//! If a transfer belongs to a transaction, its `Text` has a third part ([`Leg`]), which identifies the transaction and
//! the step. As a result, that part is automatically included wherever the `Text` is: in caches, digests and replies.
//!
//! Invariants
//! * A `Text` is validated on construction: it is within its length limits and contains no control characters.
//! * The forbidden characters are listed here rather than taken from a Unicode table, so that all builds agree on them.
//! * `Debug` prints only lengths, so that text never appears in a log line or a panic message.
//!
//! Not here: escaping for HTML or CSV (done by the code that writes those formats), and the index on references
//! (`recent.rs` in memory, `raft-store` on disk).

use alloc::{borrow::Cow, sync::Arc, vec::Vec};
use core::fmt;

use crate::{Invalid, Leg};

/// This bit of the reference's encoded length says that a [`Leg`] follows the memo.
const HAS_LEG: u8 = 0x80;

/// A reference and a memo, each of which may be empty. Immutable, and cheap to clone.
#[derive(Clone, PartialEq, Eq)]
pub struct Text(Content);

/// What a text holds. With a third variant for the empty text, every transfer would take 16 bytes more.
#[derive(Clone, PartialEq, Eq)]
enum Content {
    /// The string holds the reference's length as one ASCII character, then the reference, then the memo. The reference
    /// and the memo are not both empty.
    Plain(Arc<str>),
    LegOrEmpty(Option<Arc<LegText>>),
}

#[derive(PartialEq, Eq)]
struct LegText {
    /// The reference and the memo, as in [`Content::Plain`], unless both are empty.
    plain: Option<Arc<str>>,
    leg: Leg,
}

impl Default for Text {
    #[inline]
    fn default() -> Text {
        Text::NONE
    }
}

impl Text {
    pub const NONE: Text = Text(Content::LegOrEmpty(None));
    /// The longest reference is enough for a UUID with a prefix, or a SHA-256 in hexadecimal.
    pub const REFERENCE_BYTES_MAX: usize = 64;
    /// The longest memo has a length that fits in a byte. It holds 85 Korean characters.
    pub const MEMO_BYTES_MAX: usize = 255;
    /// The most bytes that [`encode`](Self::encode) adds for the text of a request. A leg adds
    /// [`Leg::ENCODED_BYTES_MAX`] to that.
    pub const ENCODED_BYTES_MAX: usize = 2 + Text::REFERENCE_BYTES_MAX + Text::MEMO_BYTES_MAX;

    /// Creates a text. Fails, naming the field, if the reference or the memo is too long in UTF-8 or has a control
    /// character.
    #[inline]
    pub fn new(reference: &str, memo: &str) -> Result<Text, Invalid> {
        if reference.is_empty() && memo.is_empty() { Ok(Text::NONE) } else { Text::non_empty(reference, memo) }
    }

    fn non_empty(reference: &str, memo: &str) -> Result<Text, Invalid> {
        check_reference(reference)?;
        check(memo, "memo", Text::MEMO_BYTES_MAX, "must not be longer than 255 bytes of UTF-8")?;
        let mut length = [0];
        let length = char::from(reference.len() as u8).encode_utf8(&mut length);
        Ok(Text(Content::Plain([length, reference, memo].concat().into())))
    }

    /// Returns whether no text may have this character. These are the C0 and C1 controls; the line and paragraph
    /// separators; and the bidirectional embeddings, overrides and isolates, which reorder what is printed after them.
    pub fn refuses(character: char) -> bool {
        matches!(character, '\0'..='\u{1f}' | '\u{7f}'..='\u{9f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        matches!(self.0, Content::LegOrEmpty(None))
    }

    /// Returns the text of a leg, with this reference and memo. Fails, naming the field, if the leg contradicts itself.
    pub fn with_leg(&self, leg: Leg) -> Result<Text, Invalid> {
        leg.validate()?;
        let text = LegText { plain: self.plain().cloned(), leg };
        Ok(Text(Content::LegOrEmpty(Some(Arc::new(text)))))
    }

    /// Returns the reference and the memo alone.
    pub fn without_leg(&self) -> Text {
        self.plain().map_or(Text::NONE, |plain| Text(Content::Plain(plain.clone())))
    }

    /// Returns the transfer's place in its transaction, if the transfer is a leg.
    #[inline]
    pub fn leg(&self) -> Option<&Leg> {
        match &self.0 {
            Content::LegOrEmpty(Some(text)) => Some(&text.leg),
            Content::LegOrEmpty(None) | Content::Plain(_) => None,
        }
    }

    #[inline]
    fn plain(&self) -> Option<&Arc<str>> {
        match &self.0 {
            Content::Plain(plain) => Some(plain),
            Content::LegOrEmpty(text) => text.as_ref()?.plain.as_ref(),
        }
    }

    /// Returns the client's own name for the record, such as an order number. It is indexed, and need not be unique.
    pub fn reference(&self) -> &str {
        self.parts().0
    }

    /// Returns the description for people, such as the line of a statement.
    pub fn memo(&self) -> &str {
        self.parts().1
    }

    #[inline]
    fn parts(&self) -> (&str, &str) {
        let Some(stored) = self.plain() else { return ("", "") };
        let reference_bytes = usize::from(stored.as_bytes()[0]);
        stored[1..].split_at(reference_bytes)
    }

    /// Appends the two lengths, a byte each, then the reference and the memo, and then the leg if there is one.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let (reference, memo) = self.parts();
        let mark = if self.leg().is_some() { HAS_LEG } else { 0 };
        out.extend_from_slice(&[reference.len() as u8 | mark, memo.len() as u8]);
        out.extend_from_slice(reference.as_bytes());
        out.extend_from_slice(memo.as_bytes());
        if let Some(leg) = self.leg() {
            leg.encode(out);
        }
    }

    /// Takes the text of a request or an account from the front of `bytes`. Refuses the text of a leg.
    pub fn decode(bytes: &mut &[u8]) -> Result<Text, Invalid> {
        Text::decode_plain(bytes, 0)
    }

    /// Takes the text of a recorded transfer, which may be a leg, from the front of `bytes`.
    #[inline]
    pub fn decode_recorded(bytes: &mut &[u8]) -> Result<Text, Invalid> {
        let has_leg = bytes.first().is_some_and(|length| length & HAS_LEG != 0);
        if has_leg { Text::decode_leg(bytes) } else { Text::decode(bytes) }
    }

    fn decode_leg(bytes: &mut &[u8]) -> Result<Text, Invalid> {
        Text::decode_plain(bytes, HAS_LEG)?.with_leg(Leg::decode(bytes)?)
    }

    /// Takes the reference and the memo. The bits of `mark` are not part of the reference's length.
    #[inline]
    fn decode_plain(bytes: &mut &[u8], mark: u8) -> Result<Text, Invalid> {
        let truncated = |field| Invalid { field, reason: "is truncated" };
        let [reference_bytes, memo_bytes] = *bytes.first_chunk().ok_or(truncated("reference"))?;
        *bytes = &bytes[2..];
        let mut take = |count: u8, field| {
            let part = bytes.split_off(..usize::from(count)).ok_or(truncated(field))?;
            str::from_utf8(part).map_err(|_| Invalid { field, reason: "is not UTF-8" })
        };
        let reference = take(reference_bytes & !mark, "reference")?;
        let memo = take(memo_bytes, "memo")?;
        Text::new(reference, memo)
    }

    /// Returns the bytes that the digest covers.
    pub(crate) fn digested_bytes(&self) -> Cow<'_, [u8]> {
        if let Content::Plain(plain) = &self.0 {
            return Cow::Borrowed(plain.as_bytes());
        }
        let mut bytes = Vec::with_capacity(Text::ENCODED_BYTES_MAX + Leg::ENCODED_BYTES_MAX);
        self.encode(&mut bytes);
        Cow::Owned(bytes)
    }
}

impl fmt::Debug for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Text({} + {} bytes)", self.reference().len(), self.memo().len())
    }
}

pub(crate) fn check_reference(reference: &str) -> Result<(), Invalid> {
    check(reference, "reference", Text::REFERENCE_BYTES_MAX, "must not be longer than 64 bytes of UTF-8")
}

fn check(value: &str, field: &'static str, bytes_max: usize, too_long: &'static str) -> Result<(), Invalid> {
    if value.len() > bytes_max {
        return Err(Invalid { field, reason: too_long });
    }
    // Unlike `all`, `fold` has no early exit, so the compiler can check many bytes at once.
    let is_printable_ascii = value.bytes().fold(true, |all, byte| all & matches!(byte, b' '..=b'~'));
    if !is_printable_ascii && value.chars().any(Text::refuses) {
        return Err(Invalid {
            field,
            reason: "must not contain control characters, line breaks or bidirectional controls",
        });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use alloc::format;

    use super::*;

    #[test]
    fn a_text_decodes_as_it_was_encoded_and_not_when_it_is_cut_off() {
        for (reference, memo) in [("", ""), ("A-17", ""), ("", "사과 3개"), (&"r".repeat(64), &"가".repeat(85))] {
            let text = Text::new(reference, memo).unwrap();
            assert_eq!((text.reference(), text.memo()), (reference, memo));
            let mut bytes = Vec::new();
            text.encode(&mut bytes);
            assert!((0..bytes.len()).all(|cut| Text::decode(&mut &bytes[..cut]).is_err()));
            bytes.push(7);
            let mut rest = &bytes[..];
            assert_eq!((Text::decode(&mut rest), rest), (Ok(text), &[7][..]));
        }
        assert_ne!(Text::new("ab", "c"), Text::new("a", "bc"));
    }

    #[test]
    fn long_text_and_control_characters_are_refused_by_the_name_of_their_field() {
        let field = |reference: &str, memo: &str| Text::new(reference, memo).unwrap_err().field;
        assert_eq!(field(&"r".repeat(65), ""), "reference");
        assert_eq!(field("", &"가".repeat(86)), "memo");
        for control in ["\0", "a\n", "\u{1b}[2J", "\u{7f}", "\u{9b}", "\u{2028}", "\u{202e}", "\u{2066}"] {
            assert_eq!((field(control, ""), field("", control)), ("reference", "memo"));
        }
        let split_character = [1, 1, 0xc3, 0xa9];
        assert_eq!(Text::decode(&mut &split_character[..]).unwrap_err().reason, "is not UTF-8");
    }

    #[test]
    fn text_is_not_printed() {
        assert_eq!(format!("{:?}", Text::new("A-17", "apples").unwrap()), "Text(4 + 6 bytes)");
    }
}
