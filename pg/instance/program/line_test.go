package program

import (
	"io"
	"strings"
	"testing"
)

// os/exec uses io.Copy, which bypasses Write if the destination has a ReadFrom method.
func TestCopiedOutputIsLimited(t *testing.T) {
	var kept prefixBuffer
	const size = 100 * maxOutput
	n, err := io.Copy(&kept, io.LimitReader(strings.NewReader(strings.Repeat("x", size)), size))
	if n != size || err != nil || len(kept) != maxOutput {
		t.Errorf("copied %d bytes and kept %d: %v", n, len(kept), err)
	}
}
