package backup

import (
	"encoding/binary"
	"errors"
	"hash"
	"hash/crc32"
)

// A stored object is a sequence of frames followed by an end mark. Each frame is self-contained, has a checksum and is
// preceded by its length, so that a reader can verify the whole frame before it returns any content. Standard tools
// skip the additional data, which has this format:
//
//	before each frame   skippable frame (0x184D2A50, 4 bytes): the length of the frame that follows
//	the end mark        skippable frame (0x184D2A5A, 20 bytes): the 20 bytes below
//
// The end mark is needed because a stream that is truncated between two frames looks complete to
// every decoder. It consists of:
//
//	"ram1"      4 bytes
//	size        8 bytes, of the uncompressed stream
//	CRC-32C     4 bytes, of the uncompressed stream
//	CRC-32C     4 bytes, of the stream up to the end mark
//
// Numbers are little-endian. The skippable frame before a zstd frame is the same as pzstd's.
type endMark struct {
	plain               int64
	plainCRC, streamCRC uint32
}

const (
	markText    = "ram1"
	markContent = 20

	// frameMagic and markMagic are two of the sixteen magic numbers that zstd and lz4 reserve for skippable frames. See
	// https://www.rfc-editor.org/rfc/rfc8878#section-3.1.2.
	frameMagic = 0x184D2A50
	markMagic  = 0x184D2A5A
	// skippableHead is the length of the header that precedes a zstd or lz4 frame.
	skippableHead = 12
	// markSize is the length of the end mark.
	markSize = 8 + markContent
)

// maxFrame limits the frame size in bytes, so that a corrupt length cannot exhaust memory.
const maxFrame = 64 << 20

var errNoFrame = errors.New("a frame has no valid header")

// parseHead parses a header. It returns how many bytes follow, and whether they are the end mark.
func parseHead(head []byte) (size int, mark bool, err error) {
	content := binary.LittleEndian.Uint32(head[4:])
	switch magic := binary.LittleEndian.Uint32(head); {
	case magic == markMagic && content == markContent:
		return markSize - skippableHead, true, nil
	case magic == frameMagic && content == 4:
		if length := binary.LittleEndian.Uint32(head[8:]); length > 0 && length <= maxFrame {
			return int(length), false, nil
		}
	}
	return 0, false, errNoFrame
}

// appendSkippableHead appends the header that precedes a zstd or lz4 frame. setSkippableSize fills in the length later.
func appendSkippableHead(b []byte) []byte {
	b = binary.LittleEndian.AppendUint32(b, frameMagic)
	return binary.LittleEndian.AppendUint32(binary.LittleEndian.AppendUint32(b, 4), 0)
}

func setSkippableSize(frame []byte) {
	binary.LittleEndian.PutUint32(frame[8:], uint32(len(frame)-skippableHead))
}

func (m endMark) encode() []byte {
	b := make([]byte, 0, markSize)
	b = binary.LittleEndian.AppendUint32(b, markMagic)
	b = binary.LittleEndian.AppendUint32(b, markContent)
	b = append(b, markText...)
	b = binary.LittleEndian.AppendUint64(b, uint64(m.plain))
	b = binary.LittleEndian.AppendUint32(b, m.plainCRC)
	return binary.LittleEndian.AppendUint32(b, m.streamCRC)
}

func newCRC() hash.Hash32 { return crc32.New(crc32.MakeTable(crc32.Castagnoli)) }
