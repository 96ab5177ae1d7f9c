package backup

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"sync"

	"github.com/klauspost/compress/zstd"
	"github.com/pierrec/lz4/v4"
)

// decoder decompresses a frame, verifies its checksum and appends the content to dst. The frame
// includes its header. A decoder is not safe for concurrent use.
type decoder func(dst, frame []byte) ([]byte, error)

// decoders pools decoders, which are expensive to create. It is safe for concurrent use.
type decoders struct{ zstd, lz4 sync.Pool }

func (d *decoders) pool(ext string) *sync.Pool {
	switch ext {
	case zstdExt:
		return &d.zstd
	case lz4Ext:
		return &d.lz4
	}
	return nil
}

// get returns a decoder for a compression extension.
func (d *decoders) get(ext string) (decoder, error) {
	pool := d.pool(ext)
	if pool == nil {
		return nil, errors.New("its name does not end with the extension of a known compression")
	}
	if pooled, ok := pool.Get().(decoder); ok {
		return pooled, nil
	}
	return newDecoder(ext), nil
}

func (d *decoders) put(ext string, used decoder) { d.pool(ext).Put(used) }

// newDecoder returns the decoder for zstdExt or lz4Ext. It skips ram's own header of skippableHead bytes, and limits
// the content to maxFrame bytes, so that a damaged frame cannot exhaust memory.
func newDecoder(ext string) decoder {
	if ext == zstdExt {
		z := must(zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(maxFrame)))
		return func(dst, frame []byte) ([]byte, error) { return z.DecodeAll(frame[skippableHead:], dst) }
	}
	z := lz4.NewReader(nil)
	must(z, z.Apply(lz4.ConcurrencyOption(1)))
	return func(dst, frame []byte) ([]byte, error) {
		z.Reset(bytes.NewReader(frame[skippableHead:]))
		return appendAll(dst, z)
	}
}

// appendAll appends the content of a frame to dst. It fails if the result exceeds maxFrame bytes.
func appendAll(dst []byte, r io.Reader) ([]byte, error) {
	for {
		if len(dst) == cap(dst) {
			dst = append(dst, 0)[:len(dst)]
		}
		n, err := r.Read(dst[len(dst):cap(dst)])
		dst = dst[:len(dst)+n]
		switch {
		case err == io.EOF:
			return dst, nil
		case err != nil:
			return dst, err
		case len(dst) > maxFrame:
			return dst, fmt.Errorf("a frame has more than %d bytes", maxFrame)
		}
	}
}
