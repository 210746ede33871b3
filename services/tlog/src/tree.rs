//! The Merkle tree of RFC 6962, in the tiles of c2sp.org/tlog-tiles. This module does no I/O.
//!
//! A tile holds up to 256 hashes. At level 0 these are the hashes of leaves. At a higher level they are the roots of
//! the full tiles one level down. A *bundle* holds the entries from which the leaves of one tile were hashed.
//!
//! The last tile of each level may be partial. These partial tiles are the tree's *right edge*, which is all that is
//! needed to append a leaf and to compute the root.
//!
//! ```text
//!     level 1   [ a b ]                       a and b are the roots of the full tiles
//!     level 0   [ 256 → a ][ 256 → b ][ 7 ]   519 leaves
//! ```

use std::{fmt, mem};

use aws_lc_rs::digest::{Context, SHA256};

pub(crate) type Hash = [u8; 32];

/// The number of hashes or entries in a full tile.
pub(crate) const WIDTH: usize = 1 << HEIGHT;
/// The number of levels of the binary tree that one tile spans.
const HEIGHT: usize = 8;

/// The big-endian length that precedes each entry in a bundle.
const ENTRY_LENGTH: [u8; 2] = (size_of::<Hash>() as u16).to_be_bytes();

pub(crate) fn sha256(parts: &[&[u8]]) -> Hash {
    let mut context = Context::new(&SHA256);
    for part in parts {
        context.update(part);
    }
    context.finish().as_ref().try_into().expect("SHA-256 has 32 bytes")
}

/// A file of the log. It is displayed as its path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Tile {
    content: Content,
    index: u64,
    /// The number of hashes or entries in the tile, from 0 to [`WIDTH`].
    pub(crate) width: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Content {
    Hashes {
        level: usize,
    },
    /// The tile is a bundle.
    Entries,
}

impl Tile {
    /// Returns the tile of each level above a leaf, in a tree of `size` leaves. If `leaf` equals `size`, these tiles
    /// are the right edge.
    pub(crate) fn above(leaf: u64, size: u64) -> impl Iterator<Item = Tile> {
        let levels = (0..u64::BITS as usize / HEIGHT).take_while(move |level| size >> (HEIGHT * level) > 0);
        levels.map(move |level| Tile::at(level, leaf, size))
    }

    /// Returns the bundle with the entry of a leaf, in a tree of `size` leaves.
    pub(crate) fn bundle(leaf: u64, size: u64) -> Tile {
        Tile { content: Content::Entries, ..Tile::at(0, leaf, size) }
    }

    /// Returns the tile of one level above a leaf, in a tree of `size` leaves.
    fn at(level: usize, leaf: u64, size: u64) -> Tile {
        let index = leaf >> (HEIGHT * level) >> HEIGHT;
        let hashes_in_level = size >> (HEIGHT * level);
        let hashes_before_tile = index << HEIGHT;
        let width = (hashes_in_level - hashes_before_tile).min(WIDTH as u64) as usize;
        Tile { content: Content::Hashes { level }, index, width }
    }

    pub(crate) fn full(self) -> Tile {
        Tile { width: WIDTH, ..self }
    }

    /// Returns the wider forms of this tile, which all begin with its content. The last one is the full tile.
    pub(crate) fn wider(self) -> impl Iterator<Item = Tile> {
        (self.width + 1..=WIDTH).map(move |width| Tile { width, ..self })
    }

    pub(crate) fn bytes(self) -> usize {
        self.width * self.item_bytes()
    }

    fn item_bytes(self) -> usize {
        match self.content {
            Content::Hashes { .. } => size_of::<Hash>(),
            Content::Entries => ENTRY_LENGTH.len() + size_of::<Hash>(),
        }
    }

    /// Returns the first leaf that the byte at `offset` depends on.
    pub(crate) fn leaf_at(self, offset: usize) -> u64 {
        let index_in_level = (self.index << HEIGHT) + (offset / self.item_bytes()) as u64;
        match self.content {
            Content::Hashes { level } => index_in_level << (HEIGHT * level),
            Content::Entries => index_in_level,
        }
    }
}

impl fmt::Display for Tile {
    /// Writes the tile's path, in which the index has groups of three digits: `tile/0/x001/x234/067`. A partial tile's
    /// path ends in `.p/WIDTH`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut path = format!("{:03}", self.index % 1_000);
        let mut higher_digits = self.index / 1_000;
        while higher_digits > 0 {
            path = format!("x{:03}/{path}", higher_digits % 1_000);
            higher_digits /= 1_000;
        }

        match self.content {
            Content::Hashes { level } => write!(f, "tile/{level}/{path}")?,
            Content::Entries => write!(f, "tile/entries/{path}")?,
        }
        if self.width < WIDTH {
            write!(f, ".p/{}", self.width)?;
        }
        Ok(())
    }
}

/// A tile with its content.
pub(crate) type File = (Tile, Vec<u8>);

/// The right edge of a tree.
#[derive(Default)]
pub(crate) struct Tree {
    size: u64,
    /// The partial tile of each level.
    edge: Vec<Vec<Hash>>,
    /// The content of the last bundle, while it is partial.
    bundle: Vec<u8>,
}

impl Tree {
    /// Rebuilds the tree of the first `size` leaves from the tiles above leaf `size` of a larger tree. `size` must be a
    /// multiple of [`WIDTH`].
    pub(crate) fn resume(size: u64, mut tiles: Vec<Vec<Hash>>) -> Tree {
        assert!(size.is_multiple_of(WIDTH as u64), "the bundle begins empty");
        for (level, tile) in tiles.iter_mut().enumerate() {
            tile.truncate(index_in_tile(size, level));
        }
        Tree { size, edge: tiles, bundle: Vec::new() }
    }

    pub(crate) fn size(&self) -> u64 {
        self.size
    }

    /// Appends an entry, and adds the tiles that it fills to `filled`.
    pub(crate) fn append(&mut self, entry: &Hash, filled: &mut Vec<File>) {
        let leaf = self.size;
        self.size += 1;
        self.bundle.extend(ENTRY_LENGTH.iter().chain(entry));
        if self.size.is_multiple_of(WIDTH as u64) {
            filled.push((Tile::bundle(leaf, self.size), mem::take(&mut self.bundle)));
        }

        // Whenever a tile fills, its root is carried to the next level.
        let mut hash = leaf_hash(entry);
        for level in 0.. {
            if level == self.edge.len() {
                self.edge.push(Vec::new());
            }
            self.edge[level].push(hash);
            if self.edge[level].len() < WIDTH {
                return;
            }
            let hashes = mem::take(&mut self.edge[level]);
            hash = root_of(&hashes);
            filled.push((Tile::at(level, leaf, self.size), hashes.into_flattened()));
        }
    }

    /// Returns the tiles of the right edge and the last bundle, except for the empty ones.
    pub(crate) fn partial_tiles(&self) -> Vec<File> {
        let bundle = (Tile::bundle(self.size, self.size), self.bundle.clone());
        let tiles = Tile::above(self.size, self.size).zip(self.edge.iter().map(|hashes| hashes.concat()));
        tiles.chain([bundle]).filter(|(tile, _)| tile.width > 0).collect()
    }

    pub(crate) fn root(&self) -> Hash {
        let top_level = with_unfinished(&self.edge).pop().unwrap_or_default();
        root_of(&top_level)
    }
}

/// Returns the entries in the content of a bundle.
pub(crate) fn entries(bundle: &[u8]) -> Vec<Hash> {
    let (items, _) = bundle.as_chunks::<{ ENTRY_LENGTH.len() + size_of::<Hash>() }>();
    items.iter().map(|item| *item.last_chunk().expect("an entry follows its length")).collect()
}

/// Returns the inclusion proof of a leaf, from the tiles above it and those of the right edge.
pub(crate) fn prove(leaf: u64, tiles: &[Vec<Hash>], edge: &[Vec<Hash>]) -> Vec<Hash> {
    let mut proof = Vec::new();
    for (level, (tile, edge_tile)) in tiles.iter().zip(with_unfinished(edge)).enumerate() {
        let hashes = if tile.len() == WIDTH { tile } else { &edge_tile };
        push_siblings(hashes, index_in_tile(leaf, level), &mut proof);
    }
    proof
}

/// Returns the root that an inclusion proof leads to, or `None` if the proof's length doesn't fit this leaf and size.
pub(crate) fn root_by_proof(entry: &Hash, leaf: u64, size: u64, proof: &[Hash]) -> Option<Hash> {
    if size <= 1 {
        let fits = leaf < size && proof.is_empty();
        return if fits { Some(leaf_hash(entry)) } else { None };
    }

    // The last hash of the proof is the root of the subtree that doesn't contain the leaf.
    let (sibling, lower_proof) = proof.split_last()?;
    let left_size = left_count(size);
    if leaf < left_size {
        let left = root_by_proof(entry, leaf, left_size, lower_proof)?;
        Some(node_hash(&left, sibling))
    } else {
        let right = root_by_proof(entry, leaf - left_size, size - left_size, lower_proof)?;
        Some(node_hash(sibling, &right))
    }
}

/// Returns the tiles of a right edge, each extended by the root of the partial tiles below it, if there are any.
fn with_unfinished(edge: &[Vec<Hash>]) -> Vec<Vec<Hash>> {
    let mut levels: Vec<Vec<Hash>> = Vec::new();
    for tile in edge {
        let unfinished = levels.last().filter(|below| !below.is_empty()).map(|below| root_of(below));
        levels.push(tile.iter().copied().chain(unfinished).collect());
    }
    levels
}

/// Adds to `proof` the siblings on the path from `hashes[index]` to the root of `hashes`, lowest first.
fn push_siblings(hashes: &[Hash], index: usize, proof: &mut Vec<Hash>) {
    if hashes.len() <= 1 {
        return;
    }
    let (left, right) = hashes.split_at(left_count(hashes.len() as u64) as usize);
    if index < left.len() {
        push_siblings(left, index, proof);
        proof.push(root_of(right));
    } else {
        push_siblings(right, index - left.len(), proof);
        proof.push(root_of(left));
    }
}

fn root_of(hashes: &[Hash]) -> Hash {
    match hashes {
        [] => sha256(&[]),
        [hash] => *hash,
        _ => {
            let (left, right) = hashes.split_at(left_count(hashes.len() as u64) as usize);
            node_hash(&root_of(left), &root_of(right))
        }
    }
}

/// Returns the index, within its tile, of the hash that covers a leaf at a level.
fn index_in_tile(leaf: u64, level: usize) -> usize {
    (leaf >> (HEIGHT * level)) as usize % WIDTH
}

/// Returns the number of leaves in the left subtree: the largest power of two below `size`.
fn left_count(size: u64) -> u64 {
    1 << (size - 1).ilog2()
}

fn leaf_hash(entry: &Hash) -> Hash {
    sha256(&[&[0], entry])
}

fn node_hash(left: &Hash, right: &Hash) -> Hash {
    sha256(&[&[1], left, right])
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn entry(leaf: u64) -> Hash {
        sha256(&[&leaf.to_le_bytes()])
    }

    fn grown(mut tree: Tree, size: u64) -> (Hash, BTreeMap<String, Vec<u8>>) {
        let mut files = Vec::new();
        (tree.size..size).for_each(|leaf| tree.append(&entry(leaf), &mut files));
        files.extend(tree.partial_tiles());
        assert!(files.iter().all(|(tile, content)| tile.bytes() == content.len()));
        (tree.root(), files.into_iter().map(|(tile, content)| (tile.to_string(), content)).collect())
    }

    #[test]
    fn tiles_give_the_root_and_the_proofs_of_the_plain_tree() {
        for size in [1, 2, 3, 255, 256, 257, 511, 512, 519, 65_535, 65_536, 65_537, 65_800] {
            let (root, files) = grown(Tree::default(), size);
            assert_eq!(root, root_of(&Vec::from_iter((0..size).map(|leaf| leaf_hash(&entry(leaf))))), "{size}");
            let read = |tile: Tile| files.get(&tile.to_string()).map_or(Vec::new(), |file| file.as_chunks().0.to_vec());
            let above = |leaf| Vec::from_iter(Tile::above(leaf, size).map(read));
            for leaf in [0, size / 2, size.saturating_sub(257), size - 1] {
                let proof = prove(leaf, &above(leaf), &above(size));
                assert_eq!(root_by_proof(&entry(leaf), leaf, size, &proof), Some(root), "{leaf} of {size}");
                assert_ne!(root_by_proof(&entry(leaf), leaf + 1, size, &proof), Some(root), "{leaf} of {size}");
            }
            let first = (size - 1) / 256 * 256;
            assert_eq!(grown(Tree::resume(first, above(first)), size).0, root, "{size}");
        }
    }

    #[test]
    fn a_tiles_path_has_groups_of_three_digits() {
        assert_eq!(
            Tile { content: Content::Hashes { level: 0 }, index: 1_234_067, width: WIDTH }.to_string(),
            "tile/0/x001/x234/067"
        );
        assert_eq!(Tile { content: Content::Entries, index: 1_000, width: 7 }.to_string(), "tile/entries/x001/000.p/7");
    }
}
