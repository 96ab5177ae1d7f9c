package backup

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"strings"
	"sync"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zstd"
	"github.com/pierrec/lz4/v4"
)

// The extensions of encoded objects.
const (
	zstdExt = ".zst"
	lz4Ext  = ".lz4"
	gzipExt = ".gz"
	ageExt  = ".age"
)

// defaultChunk is the number of uncompressed bytes in a chunk, which by default becomes one frame. A Writer holds about
// one chunk per worker in memory, and two more.
const defaultChunk = 1 << 20

// plainName returns an object's name without its encoding extensions.
func plainName(object string) string {
	name := strings.TrimSuffix(object, ageExt)
	for _, ext := range []string{zstdExt, lz4Ext, gzipExt} {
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
	encoders sync.Pool // of *zstd.Encoder, *lz4.Writer or *gzip.Writer
	chunks   sync.Pool // of *[]byte, empty
	frames   sync.Pool // of *bytes.Buffer
}

// newCodec returns the codec for the named compression method. The default is zstd.
func newCodec(compression string) (*codec, error) {
	c := &codec{name: cmp.Or(compression, "zstd"), chunk: defaultChunk}
	switch compression {
	case "", "zstd":
		c.ext, c.compress, c.encoders.New = zstdExt, (*codec).zstdFrame, newZstdEncoder
	case "lz4":
		c.ext, c.compress, c.encoders.New = lz4Ext, (*codec).lz4Frame, newLZ4Encoder
	case "gzip":
		c.ext, c.compress, c.encoders.New = gzipExt, (*codec).gzipMember, gzipEncoders(gzip.DefaultCompression)
	case "none":
		// Use gzip without compression, for its checksum.
		c.ext, c.compress, c.encoders.New = gzipExt, (*codec).gzipMember, gzipEncoders(gzip.NoCompression)
	default:
		return nil, fmt.Errorf(`unknown compression %q; write "zstd", "lz4", "gzip" or "none"`, compression)
	}
	c.chunks.New = func() any { chunk := make([]byte, 0, c.chunk); return &chunk }
	c.frames.New = func() any { return new(bytes.Buffer) }
	return c, nil
}

// newZstdEncoder returns an encoder with the fastest level. For PostgreSQL's pages and WAL, the next level needs twice
// the CPU time and saves a few percent of space (see DESIGN.md). The window is limited to one chunk, because the
// encoder allocates the whole window and no frame is larger than a chunk.
func newZstdEncoder() any {
	return must(zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1), zstd.WithEncoderCRC(true),
		zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithLowerEncoderMem(true), zstd.WithWindowSize(defaultChunk)))
}

func newLZ4Encoder() any {
	e := lz4.NewWriter(nil)
	return must(e, e.Apply(lz4.ConcurrencyOption(1), lz4.ChecksumOption(true), lz4.BlockSizeOption(lz4.Block1Mb)))
}

func gzipEncoders(level int) func() any {
	return func() any { return must(gzip.NewWriterLevel(nil, level)) }
}

// must returns v, a new encoder or decoder, and panics if err is not nil. Their constructors fail only for invalid
// options, and the options are constant.
func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func (c *codec) zstdFrame(frame *bytes.Buffer, chunk []byte) error {
	e, start := c.encoders.Get().(*zstd.Encoder), frame.Len()
	frame.Write(e.EncodeAll(chunk, appendSkippableHead(frame.AvailableBuffer())))
	c.encoders.Put(e)
	setSkippableSize(frame.Bytes()[start:])
	return nil
}

func (c *codec) lz4Frame(frame *bytes.Buffer, chunk []byte) error {
	e, start := c.encoders.Get().(*lz4.Writer), frame.Len()
	frame.Write(appendSkippableHead(nil))
	e.Reset(frame)
	if err := c.encode(e, chunk); err != nil {
		return err
	}
	setSkippableSize(frame.Bytes()[start:])
	return nil
}

func (c *codec) gzipMember(frame *bytes.Buffer, chunk []byte) error {
	e, start := c.encoders.Get().(*gzip.Writer), frame.Len()
	e.Reset(frame)
	e.Extra = []byte(memberExtra + "\x00\x00\x00\x00")
	if err := c.encode(e, chunk); err != nil {
		return err
	}
	setMemberSize(frame.Bytes()[start:])
	return nil
}

// encode writes a chunk to a streaming encoder, completes the frame, and returns the encoder to the pool.
func (c *codec) encode(e io.WriteCloser, chunk []byte) error {
	if _, err := e.Write(chunk); err != nil {
		return err
	}
	if err := e.Close(); err != nil {
		return err
	}
	c.encoders.Put(e)
	return nil
}
