// Package delta transfers the files of a data directory over a stream. It compresses them, and omits the parts that the
// receiver already has in an older directory or from an interrupted transfer. The result is a byte-for-byte copy of the
// sender's files, regardless of what the receiver had before; pg/DESIGN.md explains why.
//
// The sender splits the files into ranges called extents, and groups the extents into batches. Several batches are in
// flight concurrently. For each batch there are three messages:
//
//  1. The sender offers the extents: their paths, offsets and lengths.
//  2. The receiver reads these ranges of its own files, and returns the digests of their blocks.
//  3. The sender returns a patch that turns the receiver's blocks into the sender's.
//
// The volatile part of a page consists of the bytes in which a standby may differ from its primary although the rows
// are the same; see splitVolatile.
package delta

import (
	"hash/crc32"
	"io/fs"
	"path"
	"strconv"

	"github.com/ramhq/ram/pg"
)

const (
	// blockSize is the unit of comparison, PostgreSQL's default page size.
	blockSize = 8192
	// batchSize and batchExtents limit the bytes and the extents of a batch.
	batchSize    = 1 << 20
	batchExtents = 512
	// window is the number of batches in flight. It limits the memory use of both sides. It also limits the transfer
	// rate, to about window*batchSize bytes per round trip.
	window = 16
)

// Request is a request for a clone of a node's server.
type Request struct {
	// SystemID is the system identifier that the server must have.
	SystemID pg.SystemID `json:"system_id"`
	// Slot is an existing physical replication slot, which retains WAL until the clone starts streaming. It may be
	// empty.
	Slot string `json:"slot,omitempty"`
	// MaxRate limits the rate at which the server reads its files, in bytes per second. Zero means no limit.
	MaxRate pg.Bytes `json:"max_rate,omitempty"`
}

// Header describes the data directory that is about to be sent.
type Header struct {
	// Tablespaces maps the OIDs of the tablespaces outside the data directory to their locations. Their files are sent
	// with paths below TablespacePath.
	Tablespaces map[uint32]string
	// Size is the estimated size of the files, without WAL.
	Size pg.Bytes
}

// TablespacePath returns the path of a tablespace's symbolic link, relative to the data directory.
func TablespacePath(oid uint32) string {
	return path.Join("pg_tblspc", strconv.FormatUint(uint64(oid), 10))
}

// format is the newest message.Format that this version reads. encoding/gob drops unknown fields, so a message with a
// new field needs a new format.
const format = 1

// message is sent in both directions. Besides Format, one group of its fields is set; a message with none is a
// heartbeat.
type message struct {
	Format int // set by link.send

	Header *Header
	Key    []byte // the key for computing digests

	Offer []extent

	// Digests is the reply to the oldest outstanding offer. For each extent, it contains the digests of the leading
	// blocks that the receiver has.
	Digests [][]byte

	Patch *patch

	End   bool
	Error string
}

// extent is a directory or a range of a file. The extents of a file are sent in order, and begin at multiples of
// blockSize. An empty file has one empty extent.
type extent struct {
	Path           string // relative to the data directory
	Mode           fs.FileMode
	Size           int64 // of the whole file
	Offset, Length int64
}

// batch is a list of extents and their concatenated content.
type batch struct {
	extents []extent
	content []byte
}

// contents calls f with each extent and its part of the content, until f returns an error.
func (b *batch) contents(f func(i int, e extent, content []byte) error) error {
	rest := b.content
	for i, e := range b.extents {
		if err := f(i, e, rest[:e.Length:e.Length]); err != nil {
			return err
		}
		rest = rest[e.Length:]
	}
	return nil
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)
