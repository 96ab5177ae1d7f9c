package blocks

import (
	"encoding/binary"
	"hash/crc32"

	"github.com/zeebo/xxh3"

	"github.com/ramhq/ram/pg"
)

// Size is the size of a block in bytes. It equals PostgreSQL's default page size, but applies to files of all kinds.
const Size = 8192

// Digest identifies the content of a block. Blocks with equal digests are considered equal. Two different blocks have
// the same digest with a probability of about 2^-96.
type Digest struct {
	// LSN and AllVisible are pd_lsn and the flag PD_ALL_VISIBLE if the block is a page, and arbitrary otherwise. See
	// https://www.postgresql.org/docs/current/storage-page-layout.html.
	LSN        pg.LSN
	Hash       uint64 // XXH3
	CRC        uint32 // CRC-32C
	AllVisible bool
}

const (
	pageFlagsOffset = 10
	pageAllVisible  = 0x04
)

var (
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
	zeroBlock  [Size]byte
	zeroDigest = Sum(zeroBlock[:])
)

// Sum returns the digest of at most Size bytes. A short block is padded with zeros.
func Sum(block []byte) Digest {
	if len(block) < Size {
		padded := make([]byte, Size)
		copy(padded, block)
		block = padded
	}
	return Digest{
		LSN:        pg.LSN(binary.LittleEndian.Uint32(block))<<32 | pg.LSN(binary.LittleEndian.Uint32(block[4:])),
		Hash:       xxh3.Hash(block),
		CRC:        crc32.Checksum(block, castagnoli),
		AllVisible: block[pageFlagsOffset]&pageAllVisible != 0,
	}
}
