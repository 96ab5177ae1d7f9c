package delta

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"errors"
	"hash/crc32"
	"slices"

	"github.com/klauspost/compress/zstd"
)

const (
	keySize  = 16
	hashSize = 16
	// digestSize is the size of a block's digest: the hash of the block, followed by the hash of its stable part.
	digestSize = 2 * hashSize
)

// differ compares and patches blocks. It is not safe for concurrent use.
//
// Its hash is GMAC, with a random key for each transfer. Two different blocks collide with a probability below 2^-118,
// even if a database user has chosen their content. GMAC is several times as fast as SHA-256. The nonce is constant,
// because both sides have the key and the hashes are not disclosed to any third party.
//
// See https://csrc.nist.gov/pubs/sp/800/38/d/final.
type differ struct {
	gmac   cipher.AEAD
	nonce  [12]byte
	hash   [hashSize]byte
	stable [blockSize]byte
	// The remaining fields are buffers.
	actions, volatile, literal []byte
}

func newDiffer(key []byte) (*differ, error) {
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, err
	}
	gmac, err := cipher.NewGCM(block)
	return &differ{gmac: gmac}, err
}

// sum returns the hash of a block. It is valid until the next call.
func (d *differ) sum(block []byte) []byte { return d.gmac.Seal(d.hash[:0], d.nonce[:], nil, block) }

// sumStable returns the hash of a block's stable part, and appends its volatile part to d.volatile.
func (d *differ) sumStable(block []byte) []byte {
	stable := d.stable[:copy(d.stable[:], block)]
	d.volatile = splitVolatile(stable, d.volatile)
	return d.sum(stable)
}

// digests returns the digests of the blocks of content.
func (d *differ) digests(content []byte) []byte {
	digests := make([]byte, 0, (len(content)+blockSize-1)/blockSize*digestSize)
	for block := range slices.Chunk(content, blockSize) {
		d.volatile = d.volatile[:0]
		digests = append(digests, d.sum(block)...)
		digests = append(digests, d.sumStable(block)...)
	}
	return digests
}

// The actions of a patch, one for each block.
const (
	keepBlock       byte = iota // the receiver has the block
	replaceVolatile             // the receiver has its stable part
	replaceBlock
)

// patch turns the receiver's blocks of a batch into the sender's.
type patch struct {
	// Compressed is a Zstandard frame that contains the replaced blocks, the volatile parts and the actions, in that
	// order. Volatile and Actions are the sizes of the last two in bytes.
	Compressed        []byte
	Volatile, Actions int
	// CRC is the CRC-32C of the batch's content.
	CRC uint32
}

// maxPatchSize limits the uncompressed size of a patch. The volatile part of a damaged page can exceed the page.
const maxPatchSize = 8 * batchSize

// diff returns the patch for a batch. digests holds the receiver's digests, with one element for each extent.
func (d *differ) diff(b *batch, digests [][]byte, encoder *zstd.Encoder) *patch {
	d.actions = d.actions[:0]
	d.volatile = d.volatile[:0]
	d.literal = d.literal[:0]
	_ = b.contents(func(i int, _ extent, content []byte) error {
		theirs := digests[i]
		for block := range slices.Chunk(content, blockSize) {
			n := min(len(theirs), digestSize)
			d.actions, theirs = append(d.actions, d.diffBlock(block, theirs[:n])), theirs[n:]
		}
		return nil
	})
	d.literal = append(append(d.literal, d.volatile...), d.actions...)
	return &patch{
		Compressed: encoder.EncodeAll(d.literal, nil), Volatile: len(d.volatile), Actions: len(d.actions),
		CRC: crc32.Checksum(b.content, castagnoli),
	}
}

// diffBlock returns the action for a block, and appends the data that the action needs to the buffers. digest is empty
// if the receiver lacks the block.
func (d *differ) diffBlock(block, digest []byte) (action byte) {
	if len(digest) == digestSize {
		if bytes.Equal(d.sum(block), digest[:hashSize]) {
			return keepBlock
		}
		before := len(d.volatile)
		if bytes.Equal(d.sumStable(block), digest[hashSize:]) {
			return replaceVolatile
		}
		// The whole block is sent, so the volatile part that sumStable has appended is not needed.
		d.volatile = d.volatile[:before]
	}
	d.literal = append(d.literal, block...)
	return replaceBlock
}

var errPatch = errors.New("the received data does not match its checksum; check the memory of both hosts")

// apply patches the content of a batch, and reports for each extent whether it was changed.
func (d *differ) apply(b *batch, p *patch, decoder *zstd.Decoder) (changed []bool, err error) {
	d.literal, err = decoder.DecodeAll(p.Compressed, d.literal[:0])
	if err != nil {
		return nil, err
	}
	actionsFit := p.Actions >= 0 && p.Actions <= len(d.literal)
	volatileFits := p.Volatile >= 0 && p.Volatile <= len(d.literal)-p.Actions
	if !actionsFit || !volatileFits {
		return nil, errPatch
	}
	actionsAt := len(d.literal) - p.Actions
	volatileAt := actionsAt - p.Volatile
	literal := d.literal[:volatileAt]
	volatile := d.literal[volatileAt:actionsAt]
	actions := d.literal[actionsAt:]
	changed = make([]bool, len(b.extents))
	err = b.contents(func(i int, _ extent, content []byte) error {
		for block := range slices.Chunk(content, blockSize) {
			if len(actions) == 0 {
				return errPatch
			}
			ok := true
			switch actions[0] {
			case replaceVolatile:
				// Discard the receiver's volatile part, and insert the sender's.
				d.volatile = splitVolatile(block, d.volatile[:0])
				volatile, ok = joinVolatile(block, volatile)
			case replaceBlock:
				n := copy(block, literal)
				literal = literal[n:]
				ok = n == len(block)
			}
			if !ok {
				return errPatch
			}
			if actions[0] != keepBlock {
				changed[i] = true
			}
			actions = actions[1:]
		}
		return nil
	})
	if err != nil {
		return changed, err
	}
	if crc32.Checksum(b.content, castagnoli) != p.CRC {
		return changed, errPatch
	}
	return changed, nil
}
