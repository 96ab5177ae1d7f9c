package restore

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
)

// Blocks of zeros are never written, so a file that ends with them gets its size only from allocate.
func TestAFileGetsItsSizeWithoutFallocate(t *testing.T) {
	created, err := os.Create(filepath.Join(testenv.Mount(t, "ramfs", ""), "file"))
	if err != nil {
		t.Fatal(err)
	}
	defer created.Close()
	const size = 3 << 13
	if err := (&diskFile{File: created}).allocate(size); err != nil {
		t.Fatal(err)
	}
	if info, err := created.Stat(); err != nil || info.Size() != size {
		t.Errorf("got %+v and the error %v, want %d bytes", info, err, size)
	}
}
