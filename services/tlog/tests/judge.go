// Checks a log with Go's sumdb packages, which share no code with jangbu-tlog.
//
//	judge LOG_KEY COSIGNER_KEY LOCATION RECEIPT
//
// Opens the checkpoint, rebuilds the root and every tile from the entry bundles, and checks the receipt's signature,
// cosignature and inclusion proof. Prints the size and the root. The keys are verifier keys.
package main

import (
	"bytes"
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/mod/sumdb/note"
	"golang.org/x/mod/sumdb/tlog"
)

const tileHeight = 8
const recordBytes = 186

func main() {
	log.SetFlags(0)
	logKey, cosignerKey, location := must(note.NewVerifier(os.Args[1])), newCosigner(os.Args[2]), os.Args[3]
	tree := open(must(os.ReadFile(filepath.Join(location, "checkpoint"))), logKey)
	checkTiles(location, tree)
	require(checkReceipt(string(must(os.ReadFile(os.Args[4]))), logKey, cosignerKey) == tree, "the receipt is of another tree")
	fmt.Println(tree.N, tree.Hash)
}

// Returns the tree of a checkpoint that all the keys have signed. The first key is the log's.
func open(checkpoint []byte, keys ...note.Verifier) tlog.Tree {
	opened := must(note.Open(checkpoint, note.VerifierList(keys...)))
	require(len(opened.Sigs) == len(keys), "a signature is missing")
	lines := strings.Split(opened.Text, "\n")
	require(len(lines) == 4 && lines[0] == keys[0].Name(), "the checkpoint has another origin, or further lines")
	return tlog.Tree{N: must(strconv.ParseInt(lines[1], 10, 64)), Hash: must(tlog.ParseHash(lines[2]))}
}

// Doesn't use tlog.TileHashReader, which accepts some altered tiles in this version.
func checkTiles(location string, tree tlog.Tree) {
	var hashes []tlog.Hash
	reader := tlog.HashReaderFunc(func(indexes []int64) (found []tlog.Hash, _ error) {
		for _, index := range indexes {
			found = append(found, hashes[index])
		}
		return found, nil
	})
	size := int64(0)
	for size < tree.N {
		tile := tlog.Tile{H: tileHeight, L: -1, N: size >> tileHeight, W: 1 << tileHeight}
		if tree.N-size < int64(tile.W) {
			tile.W = int(tree.N - size)
		}
		bundle := must(os.ReadFile(filepath.Join(location, path(tile))))
		for end := size + int64(tile.W); size < end; size++ {
			length := 2 + int(binary.BigEndian.Uint16(bundle))
			hashes = append(hashes, must(tlog.StoredHashes(size, bundle[2:length], reader))...)
			bundle = bundle[length:]
		}
		require(len(bundle) == 0, path(tile)+" is too long")
	}
	require(must(tlog.TreeHash(tree.N, reader)) == tree.Hash, "the bundles have another root")
	for _, tile := range tlog.NewTiles(tileHeight, 0, tree.N) {
		// Older versions list every width of the last tile of a level.
		if tile.W == 1<<tileHeight || tile.N<<tileHeight+int64(tile.W) == tree.N>>(tileHeight*tile.L) {
			stored := must(os.ReadFile(filepath.Join(location, path(tile))))
			require(bytes.Equal(stored, must(tlog.ReadTileData(tile, reader))), path(tile)+" differs")
		}
	}
}

// C2SP's paths are Go's without the height, and with "entries" for "data".
func path(tile tlog.Tile) string {
	return strings.NewReplacer("tile/8/data/", "tile/entries/", "tile/8/", "tile/").Replace(tile.Path())
}

func checkReceipt(receipt string, keys ...note.Verifier) tlog.Tree {
	head, checkpoint, _ := strings.Cut(receipt, "\n\n")
	tree, lines := open([]byte(checkpoint), keys...), strings.Split(head, "\n")
	require(lines[0] == "c2sp.org/tlog-proof@v1", "the receipt has another format")
	extra := must(base64.StdEncoding.DecodeString(after("extra ", lines[1])))
	index := must(strconv.ParseInt(after("index ", lines[2]), 10, 64))
	var proof tlog.RecordProof
	for _, line := range lines[3:] {
		proof = append(proof, must(tlog.ParseHash(line)))
	}
	entry, textHash := sha256.Sum256(extra[:recordBytes]), sha256.Sum256(extra[recordBytes:])
	require(bytes.HasSuffix(extra[:recordBytes], textHash[:]), "the text is not the record's")
	require(tlog.CheckRecord(proof, tree.N, tree.Hash, index, tlog.RecordHash(entry[:])) == nil, "the proof is invalid")
	return tree
}

// A note.Verifier for c2sp.org/tlog-cosignature.
type cosigner struct {
	name string
	hash uint32
	key  ed25519.PublicKey
}

func newCosigner(verifierKey string) cosigner {
	parts := strings.SplitN(verifierKey, "+", 3)
	key := must(base64.StdEncoding.DecodeString(parts[2]))
	hash := sha256.Sum256(append([]byte(parts[0]+"\n"), key...))
	require(key[0] == 4 && parts[1] == fmt.Sprintf("%x", hash[:4]), "the cosigner's key has another type or id")
	return cosigner{parts[0], binary.BigEndian.Uint32(hash[:]), key[1:]}
}

func (c cosigner) Name() string    { return c.name }
func (c cosigner) KeyHash() uint32 { return c.hash }
func (c cosigner) Verify(text, signature []byte) bool {
	message := fmt.Sprintf("cosignature/v1\ntime %d\n%s", binary.BigEndian.Uint64(signature), text)
	return ed25519.Verify(c.key, []byte(message), signature[8:])
}

func after(prefix, line string) string {
	require(strings.HasPrefix(line, prefix), "the receipt lacks the line "+prefix)
	return line[len(prefix):]
}

func must[T any](value T, err error) T {
	require(err == nil, fmt.Sprint(err))
	return value
}

func require(holds bool, otherwise string) {
	if !holds {
		log.Fatal(otherwise)
	}
}
