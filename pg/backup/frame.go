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
//	            before or in each frame                     the end mark
//	zstd, lz4   skippable frame (0x184D2A50, 4 bytes):      skippable frame (0x184D2A5A, 20 bytes):
//	            length of the frame that follows            the 20 bytes below
//	gzip        member whose extra field "rz" (4 bytes)     empty member whose extra field "rm"
//	            is its whole length                         (20 bytes) is the 20 bytes below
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

	// memberExtra is the prefix of a gzip member's extra field; the member's length follows it. See
	// https://www.rfc-editor.org/rfc/rfc1952#section-2.3.
	memberExtra = "rz\x04\x00"
	// memberHead is the length of a gzip member's header with this field, and memberSizeAt the offset
	// of the member's length in it.
	memberHead   = 12 + len(memberExtra) + 4
	memberSizeAt = 12 + len(memberExtra)

	// gzipMark is the beginning of an empty gzip member, up to the value of its extra field: deflate,
	// with extra field, no time, no hints, unknown system, 24 bytes of extra fields.
	gzipMark = "\x1f\x8b\x08\x04\x00\x00\x00\x00\x00\xff\x18\x00rm\x14\x00"
	// gzipMarkEnd is the rest of that member: an empty last block, its CRC-32 and its length.
	gzipMarkEnd = "\x03\x00\x00\x00\x00\x00\x00\x00\x00\x00"
)

// maxFrame limits the frame size in bytes, so that a corrupt length cannot exhaust memory.
const maxFrame = 64 << 20

var errNoFrame = errors.New("a frame has no valid header")

// headSize returns the length of the header that introduces a frame or the end mark.
func headSize(ext string) int {
	if ext == gzipExt {
		return memberHead
	}
	return skippableHead
}

// markSize returns the length of the end mark.
func markSize(ext string) int {
	if ext == gzipExt {
		return len(gzipMark) + markContent + len(gzipMarkEnd)
	}
	return 8 + markContent
}

// parseHead parses a header. It returns how many bytes follow, and whether they are the end mark.
func parseHead(ext string, head []byte) (size int, mark bool, err error) {
	if ext == gzipExt {
		return parseMember(head)
	}
	content := binary.LittleEndian.Uint32(head[4:])
	switch magic := binary.LittleEndian.Uint32(head); {
	case magic == markMagic && content == markContent:
		return markSize(ext) - skippableHead, true, nil
	case magic == frameMagic && content == 4:
		return checkSize(int64(binary.LittleEndian.Uint32(head[8:])))
	}
	return 0, false, errNoFrame
}

func parseMember(head []byte) (size int, mark bool, err error) {
	switch {
	case string(head[:len(gzipMark)]) == gzipMark:
		return markSize(gzipExt) - memberHead, true, nil
	case string(head[12:memberSizeAt]) == memberExtra:
		return checkSize(int64(binary.LittleEndian.Uint32(head[memberSizeAt:])) - int64(memberHead))
	}
	return 0, false, errNoFrame
}

func checkSize(size int64) (int, bool, error) {
	if size <= 0 || size > maxFrame {
		return 0, false, errNoFrame
	}
	return int(size), false, nil
}

// appendSkippableHead appends the header that precedes a zstd or lz4 frame. setSkippableSize fills in the length later.
func appendSkippableHead(b []byte) []byte {
	b = binary.LittleEndian.AppendUint32(b, frameMagic)
	return binary.LittleEndian.AppendUint32(binary.LittleEndian.AppendUint32(b, 4), 0)
}

func setSkippableSize(frame []byte) {
	binary.LittleEndian.PutUint32(frame[8:], uint32(len(frame)-skippableHead))
}

func setMemberSize(member []byte) {
	binary.LittleEndian.PutUint32(member[memberSizeAt:], uint32(len(member)))
}

func (m endMark) encode(ext string) []byte {
	b := make([]byte, 0, markSize(gzipExt))
	if ext == gzipExt {
		b = append(b, gzipMark...)
	} else {
		b = binary.LittleEndian.AppendUint32(b, markMagic)
		b = binary.LittleEndian.AppendUint32(b, markContent)
	}
	b = append(b, markText...)
	b = binary.LittleEndian.AppendUint64(b, uint64(m.plain))
	b = binary.LittleEndian.AppendUint32(b, m.plainCRC)
	b = binary.LittleEndian.AppendUint32(b, m.streamCRC)
	if ext == gzipExt {
		b = append(b, gzipMarkEnd...)
	}
	return b
}

func newCRC() hash.Hash32 { return crc32.New(crc32.MakeTable(crc32.Castagnoli)) }
