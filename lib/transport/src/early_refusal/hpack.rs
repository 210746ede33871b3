//! A subset of HPACK (RFC 7541): decodes the path of a call, and encodes a response.
//!
//! A block of headers may refer to the dynamic table, which earlier blocks have filled. hyper's decoder must see every
//! block that changes this table, and only that decoder knows the table's contents. So a path is found only in blocks
//! that neither change the dynamic table nor refer to it.
//!
//! Invariants
//! * If a path is found, hyper's decoder can do without the block.
//! * A response neither uses nor changes the client's table.

use http::HeaderMap;

/// The entries of `:path` in the static table.
const PATHS: [usize; 2] = [4, 5];
/// The last index of the static table. Higher indexes refer to the connection's dynamic table.
const STATIC_MAX: usize = 61;
/// The entry `:status: 200`.
const STATUS_200: u8 = 0x80 | 8;

/// The paths of the calls that may be refused early.
pub(super) struct Calls {
    paths: Vec<Literal>,
}

impl Calls {
    pub(super) fn new(paths: &[&str]) -> Self {
        Self { paths: paths.iter().copied().map(Literal::new).collect() }
    }

    /// Returns the index of the path that this block of headers calls. Returns `None` if the block calls another path,
    /// can't be parsed, or must be seen by hyper.
    ///
    /// `table_is_off` says whether hyper's dynamic table has the size 0, so that insertions don't change it. It is
    /// updated if the block resizes the table.
    pub(super) fn find(&self, mut block: &[u8], table_is_off: &mut bool) -> Option<usize> {
        let mut path = None;
        let mut resizes = false;
        while let Some(&first) = block.first() {
            match first {
                // An indexed field (section 6.1).
                0x80.. => {
                    if integer(&mut block, 7)? > STATIC_MAX {
                        return None;
                    }
                }
                // An update of the dynamic table's size (section 6.3).
                0x20..0x40 => {
                    *table_is_off = integer(&mut block, 5)? == 0;
                    resizes = true;
                }
                // A literal field (section 6.2). If the index of its name is 0, the name follows as a string.
                _ => {
                    let inserts = first >= 0x40;
                    let name_index = integer(&mut block, if inserts { 6 } else { 4 })?;
                    if name_index > STATIC_MAX || (inserts && !*table_is_off) {
                        return None;
                    }
                    let mut is_path = PATHS.contains(&name_index);
                    if name_index == 0 {
                        // gRPC's C core, and so Python, writes even this name in full.
                        is_path = matches!(string(&mut block)?, (false, b":path"));
                    }
                    let value = string(&mut block)?;
                    if is_path {
                        path = self.paths.iter().position(|path| path.equals(value));
                    }
                }
            }
        }
        // hyper must see a block that resizes the table, whichever path it calls.
        if resizes { None } else { path }
    }
}

/// Encodes the headers of a response with HTTP status 200.
pub(super) fn response(headers: &HeaderMap) -> Vec<u8> {
    let mut block = vec![STATUS_200];
    for (name, value) in headers {
        block.push(0); // a literal that isn't inserted, with its name
        write_string(&mut block, name.as_str().as_bytes());
        write_string(&mut block, value.as_bytes());
    }
    block
}

/// A string as a block holds it: whether it is Huffman-coded, and its bytes.
type Encoded<'a> = (bool, &'a [u8]);

/// A string in both of its encodings: first plain, then Huffman-coded.
struct Literal([Vec<u8>; 2]);

impl Literal {
    fn new(text: &str) -> Self {
        Self([text.into(), huffman(text)])
    }

    fn equals(&self, (is_huffman, bytes): Encoded<'_>) -> bool {
        self.0[usize::from(is_huffman)] == bytes
    }
}

/// Reads an integer that starts in the lowest `bits` of the first byte (section 5.1), and advances `bytes` past it.
/// Returns `None` if the integer is cut short or too long.
fn integer(bytes: &mut &[u8], bits: u32) -> Option<usize> {
    let (&first, mut rest) = bytes.split_first()?;
    let mask = (1 << bits) - 1;
    let mut value = usize::from(first) & mask;
    let mut is_complete = value < mask;
    // At most four more bytes follow, with seven bits each. hyper has the same limit.
    for shift in [0, 7, 14, 21] {
        if is_complete {
            break;
        }
        let (&next, after) = rest.split_first()?;
        value += usize::from(next & 0x7f) << shift;
        is_complete = next < 0x80;
        rest = after;
    }
    *bytes = rest;
    is_complete.then_some(value)
}

/// Reads a string (section 5.2).
fn string<'a>(bytes: &mut &'a [u8]) -> Option<Encoded<'a>> {
    let is_huffman = *bytes.first()? >= 0x80;
    let length = integer(bytes, 7)?;
    let (string, rest) = bytes.split_at_checked(length)?;
    *bytes = rest;
    Some((is_huffman, string))
}

/// Appends a string's length and its bytes, without Huffman coding (section 5.2).
fn write_string(block: &mut Vec<u8>, string: &[u8]) {
    match string.len().checked_sub(0x7f) {
        None => block.push(string.len() as u8),
        Some(mut rest) => {
            block.push(0x7f);
            while rest >= 0x80 {
                block.push(rest as u8 | 0x80);
                rest >>= 7;
            }
            block.push(rest as u8);
        }
    }
    block.extend_from_slice(string);
}

/// The Huffman codes of 5 to 8 bits (appendix B). Each row has a length in bits, the first code of that length, and the
/// characters in the order of their codes.
const HUFFMAN: [(u32, usize, &str); 4] = [
    (5, 0x00, "012aceiost"),
    (6, 0x14, " %-./3456789=A_bdfghlmnpru"),
    (7, 0x5c, ":BCDEFGHIJKLMNOPQRSTUVWYjkqvwxyz"),
    (8, 0xf8, "&*,;XZ"),
];

/// Returns the Huffman coding of `text`. Panics on a character that isn't in [`HUFFMAN`].
fn huffman(text: &str) -> Vec<u8> {
    let mut encoded = Vec::new();
    // The lowest `pending_bits` bits of `pending` don't fill a byte yet.
    let mut pending = 0;
    let mut pending_bits = 0;
    for character in text.chars() {
        let code = |(bits, first, characters): &(u32, usize, &str)| Some((*bits, first + characters.find(character)?));
        let (bits, code) = HUFFMAN.iter().find_map(code).expect("paths and names of headers have short codes only");
        pending = ((pending << bits) | code) & 0xffff;
        pending_bits += bits;
        if pending_bits >= 8 {
            pending_bits -= 8;
            encoded.push((pending >> pending_bits) as u8);
        }
    }
    if pending_bits > 0 {
        // The last byte is filled with ones.
        encoded.push((pending << (8 - pending_bits)) as u8 | (0xff >> pending_bits));
    }
    encoded
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATH: &str = "/jangbu.v1.Ledger/CreateTransfers";

    fn find(block: &[&[u8]], table_is_off: &mut bool) -> Option<usize> {
        Calls::new(&["/other", PATH]).find(&block.concat(), table_is_off)
    }

    fn text(text: &str) -> Vec<u8> {
        let mut string = Vec::new();
        write_string(&mut string, text.as_bytes());
        string
    }

    #[test]
    fn huffman_codes_are_those_of_the_rfc() {
        let encoded = [0xf1, 0xe3, 0xc2, 0xe5, 0xf2, 0x3a, 0x6b, 0xa0, 0xab, 0x90, 0xf4, 0xff];
        assert_eq!(huffman("www.example.com"), encoded, "appendix C.4.1");
    }

    #[test]
    fn integers_are_those_of_the_rfc() {
        for (bytes, bits, value) in [(&[10][..], 5, 10), (&[31, 0x9a, 10][..], 5, 1337), (&[42][..], 8, 42)] {
            assert_eq!(integer(&mut &bytes[..], bits), Some(value), "appendix C.1");
        }
        let longest = text(&"x".repeat(300));
        assert_eq!(string(&mut &longest[..]), Some((false, "x".repeat(300).as_bytes())));
        assert_eq!(integer(&mut &[0xff; 10][..], 7), None);
    }

    #[test]
    fn a_path_is_found_in_each_way_of_writing_it() {
        let path = text(PATH);
        let coded = huffman(PATH);
        let coded = [&[0x80 | coded.len() as u8][..], &coded].concat();
        // POST, http, and a literal header
        let before = [&[0x83, 0x86, 0x00][..], &text("te"), &text("trailers")].concat();
        assert_eq!(find(&[&before, &[0x04], &path], &mut false), Some(1));
        assert_eq!(find(&[&[0x04], &coded, &before], &mut false), Some(1));
        assert_eq!(find(&[&before, &[0x15], &coded], &mut false), Some(1), "never indexed");
        assert_eq!(find(&[&before, &[0x00], &text(":path"), &path], &mut false), Some(1));
        assert_eq!(find(&[&before, &[0x04], &text("/another")], &mut false), None);
        assert_eq!(find(&[&before, &[0x84]], &mut false), None);
    }

    #[test]
    fn headers_that_use_the_dynamic_table_are_left_to_hyper() {
        let path = [&[0x04][..], &text(PATH)].concat();
        let insertion = [&[0x40][..], &text("grpc-timeout"), &text("17m")].concat();
        let mut table_is_off = false;
        assert_eq!(find(&[&path, &insertion], &mut table_is_off), None);
        assert_eq!(find(&[&path, &[0x80 | 62]], &mut table_is_off), None, "an entry of the table");
        assert_eq!(find(&[&[0x20], &path], &mut table_is_off), None, "the table shrinks");
        assert!(table_is_off);
        assert_eq!(find(&[&path, &insertion], &mut table_is_off), Some(1), "there is no space to insert");
        assert_eq!(find(&[&[0x20, 0x3f, 0xe1, 0x1f], &path], &mut table_is_off), None, "it grows to 4,096 bytes");
        assert!(!table_is_off);
    }
}
