package blocks

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
)

// index describes a pack. It is stored as a line of JSON followed by columns of little-endian numbers, which compress
// better than rows. The first column holds the size of each frame (4 bytes). The others have one value for each block:
// the distance from the previous block number (4), the LSN (8), the hash (8), the CRC (4) and AllVisible (1).
type index struct {
	indexHead
	frames []uint32 // compressed bytes
	slots  []slot
}

type indexHead struct {
	Data        backup.Stored `json:"data"`
	Encoding    string        `json:"encoding"` // see backup.Repository.Encoding
	FrameBlocks uint32        `json:"frame_blocks"`
	// Files lists the files to which the blocks belong, in slot order. It is only used to resume an interrupted backup.
	Files []indexFile `json:"files"`
}

type indexFile struct {
	Path   string `json:"path"`
	Blocks uint32 `json:"blocks"`
}

// slot describes a block in a pack.
type slot struct {
	Digest
	block uint32 // its number in the file
}

const (
	slotSize = 4 + 8 + 8 + 4 + 1
	// maxIndexSize limits the size of an index in bytes, so that a forged one cannot exhaust memory.
	maxIndexSize = 64 << 20
)

func (x *index) encode() ([]byte, error) {
	b, err := json.Marshal(x.indexHead)
	b = append(b, '\n')
	for _, size := range x.frames {
		b = binary.LittleEndian.AppendUint32(b, size)
	}
	n, previous := len(x.slots), uint32(0)
	columns := make([]byte, n*slotSize)
	for i, s := range x.slots {
		binary.LittleEndian.PutUint32(columns[4*i:], s.block-previous)
		binary.LittleEndian.PutUint64(columns[4*n+8*i:], uint64(s.LSN))
		binary.LittleEndian.PutUint64(columns[12*n+8*i:], s.Hash)
		binary.LittleEndian.PutUint32(columns[20*n+4*i:], s.CRC)
		if previous = s.block; s.AllVisible {
			columns[24*n+i] = 1
		}
	}
	return append(b, columns...), err
}

func decodeIndex(b []byte) (*index, error) {
	x := &index{}
	head, b, _ := bytes.Cut(b, []byte{'\n'})
	if err := backup.DecodeJSON(head, &x.indexHead); err != nil {
		return nil, err
	}
	n := 0
	for _, f := range x.Files {
		n += int(f.Blocks)
	}
	if x.FrameBlocks == 0 || x.Data.Plain != int64(n)*Size {
		return nil, fmt.Errorf("%w: its header is invalid", backup.ErrDamaged)
	}
	frames := (n + int(x.FrameBlocks) - 1) / int(x.FrameBlocks)
	if len(b) != 4*frames+n*slotSize {
		return nil, fmt.Errorf("%w: it does not describe %d blocks", backup.ErrDamaged, n)
	}
	x.frames, x.slots = make([]uint32, frames), make([]slot, n)
	for i := range x.frames {
		x.frames[i] = binary.LittleEndian.Uint32(b[4*i:])
	}
	// Each field of the n slots has its own column: 4 bytes for the difference from the previous block number, 8 for the
	// LSN, 8 for the hash, 4 for the CRC and 1 for the flag.
	columns, block := b[4*frames:], uint32(0)
	for i := range x.slots {
		block += binary.LittleEndian.Uint32(columns[4*i:])
		x.slots[i] = slot{block: block, Digest: Digest{
			LSN:        pg.LSN(binary.LittleEndian.Uint64(columns[4*n+8*i:])),
			Hash:       binary.LittleEndian.Uint64(columns[12*n+8*i:]),
			CRC:        binary.LittleEndian.Uint32(columns[20*n+4*i:]),
			AllVisible: columns[24*n+i] != 0,
		}}
	}
	return x, nil
}

// readIndex downloads the index of the named pack, and also returns its uncompressed size. It returns backup.ErrDamaged
// if the index is missing.
func readIndex(ctx context.Context, r *backup.Repository, pack string) (*index, int64, error) {
	name := pack + backup.IndexSuffix
	object, err := r.Read(ctx, name)
	if errors.Is(err, backup.ErrNotFound) {
		return nil, 0, fmt.Errorf("%w: %w", backup.ErrDamaged, err)
	}
	if err != nil {
		return nil, 0, err
	}
	defer object.Close()
	content, err := io.ReadAll(io.LimitReader(object, maxIndexSize))
	if err != nil {
		return nil, 0, err
	}
	x, err := decodeIndex(content)
	if err != nil {
		return nil, 0, fmt.Errorf("object %s: %w", name, err)
	}
	return x, int64(len(content)), nil
}
