//go:build !libzstd

package zstdenc

import "github.com/klauspost/compress/zstd"

// Library returns the name and version of the C library that compresses. This build has none.
func Library() string { return "" }

// An Encoder is expensive to create, and is not safe for concurrent use.
type Encoder struct{ encoder *zstd.Encoder }

// windowSize is the size of ram's largest frames in bytes. The encoder allocates the whole window.
const windowSize = 1 << 20

// New returns an Encoder.
func New() (*Encoder, error) {
	// The window must precede the level, which would otherwise halve the size of blocks. A frame of a pack is then one
	// block, for which the encoder keeps no history and is slightly faster.
	encoder, err := zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1), zstd.WithEncoderCRC(true),
		zstd.WithWindowSize(windowSize), zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithLowerEncoderMem(true))
	return &Encoder{encoder}, err
}

// AppendFrame appends one frame to dst. The content must not be empty.
func (e *Encoder) AppendFrame(dst, content []byte) ([]byte, error) {
	return e.encoder.EncodeAll(content, dst), nil
}
