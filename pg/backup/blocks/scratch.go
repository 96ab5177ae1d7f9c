package blocks

import (
	"encoding/binary"
	"fmt"
	"os"
	"sync"

	"github.com/ramhq/ram/pg"
)

// scratchFile is an unlinked temporary file for tables that grow with the database and would take too much memory.
// The file is created by the first append. The zero value is ready to use, and is safe for concurrent use.
type scratchFile struct {
	mu   sync.Mutex
	file *os.File
	size int64
}

// append stores b and returns its offset. If the file does not exist yet, it is created in dir.
func (s *scratchFile) append(dir string, b []byte) (offset int64, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.write(dir, b); err != nil {
		return 0, fmt.Errorf("temporary file for the checksums of blocks: %w", err)
	}
	s.size += int64(len(b))
	return s.size - int64(len(b)), nil
}

// write writes b at the end of the file, which it creates in dir on first use. The caller holds s.mu.
func (s *scratchFile) write(dir string, b []byte) (err error) {
	if s.file == nil {
		if s.file, err = os.CreateTemp(dir, ".ram-blocks-"); err != nil {
			return err
		}
		if err := os.Remove(s.file.Name()); err != nil {
			return err
		}
	}
	_, err = s.file.WriteAt(b, s.size)
	return err
}

// read returns n bytes that append has stored.
func (s *scratchFile) read(offset int64, n int) ([]byte, error) {
	b := make([]byte, n)
	if n == 0 {
		return b, nil
	}
	s.mu.Lock()
	file := s.file
	s.mu.Unlock()
	if _, err := file.ReadAt(b, offset); err != nil {
		return nil, fmt.Errorf("temporary file for the checksums of blocks: %w", err)
	}
	return b, nil
}

// close removes the file, and makes s empty. It must not run concurrently with other methods.
func (s *scratchFile) close() {
	if s.file != nil {
		s.file.Close()
	}
	s.file, s.size = nil, 0
}

func (s *scratchFile) appendSlots(dir string, slots []slot) (offset int64, err error) {
	b := make([]byte, 0, len(slots)*slotSize)
	for _, s := range slots {
		b = binary.LittleEndian.AppendUint32(b, s.block)
		b = binary.LittleEndian.AppendUint64(b, uint64(s.LSN))
		b = binary.LittleEndian.AppendUint64(b, s.Hash)
		b = append(binary.LittleEndian.AppendUint32(b, s.CRC), 0)
		if s.AllVisible {
			b[len(b)-1] = 1
		}
	}
	return s.append(dir, b)
}

// slotRows are slots as appendSlots stores them.
type slotRows []byte

// readSlots returns count slots, starting at index first, from the table that appendSlots stored at offset.
func (s *scratchFile) readSlots(offset int64, first, count uint32) (slotRows, error) {
	return s.read(offset+int64(first)*slotSize, int(count)*slotSize)
}

func (rows slotRows) at(i uint32) slot {
	b := rows[i*slotSize:][:slotSize]
	return slot{block: binary.LittleEndian.Uint32(b), Digest: Digest{
		LSN: pg.LSN(binary.LittleEndian.Uint64(b[4:])), Hash: binary.LittleEndian.Uint64(b[12:]),
		CRC: binary.LittleEndian.Uint32(b[20:]), AllVisible: b[24] != 0,
	}}
}

const extentSize = 16

func (s *scratchFile) appendExtents(dir string, extents []Extent) (offset int64, err error) {
	b := make([]byte, 0, len(extents)*extentSize)
	for _, e := range extents {
		for _, n := range []uint32{e.Block, e.Count, e.Pack, e.Slot} {
			b = binary.LittleEndian.AppendUint32(b, n)
		}
	}
	if len(b) == 0 {
		return 0, nil
	}
	return s.append(dir, b)
}

func (s *scratchFile) readExtents(offset int64, count int) ([]Extent, error) {
	b, err := s.read(offset, count*extentSize)
	extents := make([]Extent, 0, count)
	for ; len(b) > 0; b = b[extentSize:] {
		extents = append(extents, Extent{
			Block: binary.LittleEndian.Uint32(b), Count: binary.LittleEndian.Uint32(b[4:]),
			Pack: binary.LittleEndian.Uint32(b[8:]), Slot: binary.LittleEndian.Uint32(b[12:]),
		})
	}
	return extents, err
}
