package zstdenc

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/klauspost/compress/zstd"
)

// The area race also runs this test with the tag libzstd.
func TestGoDecodesEachFrameAndVerifiesItsChecksum(t *testing.T) {
	const largest = 1 << 20
	random := make([]byte, largest)
	_, _ = rand.NewChaCha8([32]byte{}).Read(random) // never fails
	var text []byte
	for row := 0; len(text) < largest; row++ {
		text = fmt.Appendf(text, "row %d has the token %x\n", row, random[row:row+4])
	}
	encoder, err := New()
	if err != nil {
		t.Fatal(err)
	}
	decoder, err := zstd.NewReader(nil)
	if err != nil {
		t.Fatal(err)
	}
	defer decoder.Close()

	for kind, all := range map[string][]byte{"zeros": make([]byte, largest), "text": text, "random": random} {
		for _, size := range []int{largest, 1, 255, 8 << 10, 128 << 10, 128<<10 + 1} {
			t.Run(fmt.Sprint(kind, " ", size), func(t *testing.T) {
				appended, err := encoder.AppendFrame([]byte("head"), all[:size])
				frame, hasHead := bytes.CutPrefix(appended, []byte("head"))
				if err != nil || !hasHead {
					t.Fatalf("AppendFrame returned %.8q and %v, want a frame after the head", appended, err)
				}
				if compressible := kind != "random" && size >= 8<<10; compressible && len(frame) > size/2 {
					t.Errorf("the frame has %d bytes, want at most half of its content", len(frame))
				}
				if got, err := decoder.DecodeAll(frame, nil); err != nil || !bytes.Equal(got, all[:size]) {
					t.Errorf("decoding returned %d bytes and %v, want the content", len(got), err)
				}
				frame[len(frame)-1] ^= 1
				if _, err := decoder.DecodeAll(frame, nil); !errors.Is(err, zstd.ErrCRCMismatch) {
					t.Errorf("decoding a damaged frame returned %v, want %v", err, zstd.ErrCRCMismatch)
				}
			})
		}
	}
}
