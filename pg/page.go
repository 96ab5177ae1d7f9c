package pg

import "encoding/binary"

// Offsets in the header of a page. See https://www.postgresql.org/docs/current/storage-page-layout.html.
const (
	pageChecksumOffset = 8  // pd_checksum
	pageUpperOffset    = 14 // pd_upper
)

// PageLSN returns pd_lsn, the position of the last WAL record that has modified a page.
func PageLSN(page []byte) LSN {
	return LSN(binary.NativeEndian.Uint32(page))<<32 | LSN(binary.NativeEndian.Uint32(page[4:]))
}

// PageIsValid reports whether a page has the correct checksum. A page that was never initialized has no checksum, and
// is valid, as it is for pg_checksums. The arguments are those of PageChecksum.
func PageIsValid(page []byte, block uint32) bool {
	if binary.NativeEndian.Uint16(page[pageUpperOffset:]) == 0 {
		return true
	}
	return binary.NativeEndian.Uint16(page[pageChecksumOffset:]) == PageChecksum(page, block)
}

// checksumSeeds are the initial hashes of the columns of a page.
var checksumSeeds = [32]uint32{
	0x5b1f36e9, 0xb8525960, 0x02ab50aa, 0x1de66d2a, 0x79ff467a, 0x9bb9f8a3, 0x217e7cd2, 0x83e13d2c,
	0xf8d4474f, 0xe39eb970, 0x42c6ae16, 0x993216fa, 0x7b093b5d, 0x98daff3c, 0xf718902a, 0x0b1c9cdb,
	0xe58f764b, 0x187636bc, 0x5d7b3bb1, 0xe73de7de, 0x92bec979, 0xcca6c0b2, 0x304a0979, 0x85aa43d4,
	0x783125bb, 0x6ca8eaa2, 0xe407eac6, 0x4b5cfc3e, 0x9fbf8c76, 0x15ca20be, 0xf2ca9fd3, 0x959bd756,
}

// checksumRow is the size in bytes of a row of a page, which has a 32-bit word for each column.
const checksumRow = 4 * len(checksumSeeds)

// PageChecksum returns the value that pd_checksum must have. The length of page must be the server's block_size. block
// is the number of the page in its fork, counted across all of the fork's files.
//
// The page is treated as a table of 32 columns, each of which is hashed with a variant of FNV-1a. PostgreSQL publishes
// the algorithm for external programs, in src/include/storage/checksum_impl.h.
func PageChecksum(page []byte, block uint32) uint16 {
	// The stored checksum counts as zero.
	first := [checksumRow]byte(page)
	first[pageChecksumOffset], first[pageChecksumOffset+1] = 0, 0
	var zeros [2 * checksumRow]byte // two more rows spread the last words over all bits

	hashes := checksumSeeds
	hashRows(&hashes, first[:])
	hashRows(&hashes, page[checksumRow:])
	hashRows(&hashes, zeros[:])
	sum := block
	for _, hash := range hashes {
		sum ^= hash
	}
	return uint16(sum%65535 + 1) // never zero
}

// hashRows adds whole rows to the hashes of the columns. It works on eight columns at a time, because their hashes fit
// in registers, and the processor can overlap their multiplications.
func hashRows(hashes *[32]uint32, rows []byte) {
	for column := 0; column < len(hashes); column += 8 {
		group := (*[8]uint32)(hashes[column:])
		a, b, c, d, e, f, g, h := group[0], group[1], group[2], group[3], group[4], group[5], group[6], group[7]
		for at := 4 * column; at+32 <= len(rows); at += checksumRow {
			words := (*[32]byte)(rows[at : at+32])
			a, b, c, d = mix(a, words[0:]), mix(b, words[4:]), mix(c, words[8:]), mix(d, words[12:])
			e, f, g, h = mix(e, words[16:]), mix(f, words[20:]), mix(g, words[24:]), mix(h, words[28:])
		}
		*group = [8]uint32{a, b, c, d, e, f, g, h}
	}
}

// mix adds the first four bytes of word to a hash.
func mix(hash uint32, word []byte) uint32 {
	const fnvPrime = 16777619
	hash ^= binary.NativeEndian.Uint32(word)
	return hash*fnvPrime ^ hash>>17
}
