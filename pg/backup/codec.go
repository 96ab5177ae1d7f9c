package backup

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"strings"
	"sync"

	"github.com/cespare/xxhash/v2"
	"github.com/pierrec/lz4/v4"

	"github.com/ramhq/ram/pg/backup/zstdenc"
)

// The extensions of encoded objects.
const (
	zstdExt = ".zst"
	lz4Ext  = ".lz4"
	ageExt  = ".age"
)

// defaultChunk is the number of uncompressed bytes in a chunk, which by default becomes one frame. A Writer holds about
// one chunk per worker in memory, and two more.
const defaultChunk = 1 << 20

// plainName returns an object's name without its encoding extensions.
func plainName(object string) string {
	name := strings.TrimSuffix(object, ageExt)
	for _, ext := range []string{zstdExt, lz4Ext} {
		if plain, found := strings.CutSuffix(name, ext); found {
			return plain
		}
	}
	return object
}

// compressionExt returns the extension of an object's compression method.
func compressionExt(object string) string {
	return strings.TrimPrefix(strings.TrimSuffix(object, ageExt), plainName(object))
}

// codec compresses chunks into frames, each with a checksum of its content. Standard tools read a sequence of frames as
// one stream. Encoders and buffers are pooled because they are expensive to create. A codec is safe for concurrent use.
type codec struct {
	name  string // as in Config
	ext   string
	chunk int // uncompressed bytes in a frame
	// compress appends one frame to a buffer.
	compress func(c *codec, frame *bytes.Buffer, chunk []byte) error
	encoders sync.Pool // of *zstdenc.Encoder or *lz4.Writer
	chunks   sync.Pool // of *[]byte, empty
	frames   sync.Pool // of *bytes.Buffer
}

// newCodec returns the codec for the named compression method. The default is zstd.
func newCodec(compression string) (*codec, error) {
	c := &codec{name: cmp.Or(compression, "zstd"), chunk: defaultChunk}
	switch compression {
	case "", "zstd":
		c.ext = zstdExt
		c.compress = (*codec).zstdFrame
	case "lz4":
		c.ext = lz4Ext
		c.compress = (*codec).lz4Frame
		c.encoders.New = newLZ4Encoder
	case "none":
		// The content is stored in uncompressed zstd frames, which have a checksum.
		c.ext = zstdExt
		c.compress = (*codec).rawZstdFrame
	default:
		return nil, fmt.Errorf(`unknown compression %q; write "zstd", "lz4" or "none"`, compression)
	}
	c.chunks.New = func() any {
		chunk := make([]byte, 0, c.chunk)
		return &chunk
	}
	c.frames.New = func() any { return new(bytes.Buffer) }
	return c, nil
}

func newLZ4Encoder() any {
	e := lz4.NewWriter(nil)
	return must(e, e.Apply(lz4.ConcurrencyOption(1), lz4.ChecksumOption(true), lz4.BlockSizeOption(lz4.Block1Mb)))
}

// must returns v, a new encoder or decoder, and panics if err is not nil. Their constructors fail only for invalid
// options, and the options are constant.
func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// zstdFrame appends a compressed chunk to frame. Like the other methods, it precedes the frame with a header that holds
// its length, which is filled in afterwards; see frame.go.
func (c *codec) zstdFrame(frame *bytes.Buffer, chunk []byte) (err error) {
	e, pooled := c.encoders.Get().(*zstdenc.Encoder)
	if !pooled {
		if e, err = zstdenc.New(); err != nil {
			return err
		}
	}
	encoded, err := e.AppendFrame(appendSkippableHead(frame.AvailableBuffer()), chunk)
	if err != nil {
		return err
	}
	c.encoders.Put(e)
	setSkippableSize(encoded)
	frame.Write(encoded)
	return nil
}

func (c *codec) lz4Frame(frame *bytes.Buffer, chunk []byte) error {
	e, start := c.encoders.Get().(*lz4.Writer), frame.Len()
	frame.Write(appendSkippableHead(nil))
	e.Reset(frame)
	if _, err := e.Write(chunk); err != nil {
		return err
	}
	if err := e.Close(); err != nil {
		return err
	}
	c.encoders.Put(e)
	setSkippableSize(frame.Bytes()[start:])
	return nil
}

// The parts of a zstd frame. See https://www.rfc-editor.org/rfc/rfc8878#section-3.1.1.
const (
	zstdMagic = 0xFD2FB528
	// rawFrameDescriptor specifies a content size of four bytes, a single segment and a checksum.
	rawFrameDescriptor = 2<<6 | 1<<5 | 1<<2
	maxZstdBlock       = 128 << 10 // bytes
)

// rawZstdFrame stores a chunk without compression, as a zstd frame of raw blocks. The chunk thus has a checksum, and
// needs no decoder of its own. The zstd encoder has no such level.
func (*codec) rawZstdFrame(frame *bytes.Buffer, chunk []byte) error {
	start := frame.Len()
	head := binary.LittleEndian.AppendUint32(appendSkippableHead(nil), zstdMagic)
	head = append(head, rawFrameDescriptor)
	frame.Write(binary.LittleEndian.AppendUint32(head, uint32(len(chunk))))
	rest := chunk
	for len(rest) > maxZstdBlock {
		writeRawBlock(frame, rest[:maxZstdBlock], false)
		rest = rest[maxZstdBlock:]
	}
	writeRawBlock(frame, rest, true)
	frame.Write(binary.LittleEndian.AppendUint32(nil, uint32(xxhash.Sum64(chunk))))
	setSkippableSize(frame.Bytes()[start:])
	return nil
}

// writeRawBlock appends an uncompressed block to a zstd frame. last marks the final block of the frame.
func writeRawBlock(frame *bytes.Buffer, content []byte, last bool) {
	header := len(content) << 3 // bits 1 and 2 are the block type, which is zero
	if last {
		header |= 1
	}
	frame.Write([]byte{byte(header), byte(header >> 8), byte(header >> 16)})
	frame.Write(content)
}
