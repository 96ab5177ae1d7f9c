package logs

import (
	"os"
	"path/filepath"
	"testing"
)

func TestTheRecentLogIsBounded(t *testing.T) {
	path := filepath.Join(t.TempDir(), "recent")
	for range 9 {
		AppendRotating(path, make([]byte, 1<<20), maxRecentSize)
	}
	for file, want := range map[string]int{path: 1 << 20, path + ".1": 4 << 20} {
		if text, err := os.ReadFile(file); len(text) != want {
			t.Errorf("%s has %d bytes, want %d: %v", file, len(text), want, err)
		}
	}
}
