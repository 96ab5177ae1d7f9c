package take

import (
	"bytes"
	"encoding/binary"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup/blocks"
	"github.com/ramhq/ram/pg/base/pace"
)

func TestAPageWithAWrongChecksumIsReadAgain(t *testing.T) {
	const start, firstPage = 1000, 131072
	page := func(lsn uint32, isValid bool) []byte {
		b := bytes.Repeat([]byte{7}, blocks.Size)
		binary.NativeEndian.PutUint32(b, 0)
		binary.NativeEndian.PutUint32(b[4:], lsn)
		if isValid {
			binary.NativeEndian.PutUint16(b[8:], pg.PageChecksum(b, firstPage))
		}
		return b
	}
	for _, c := range []struct {
		rule          string
		first, later  []byte
		wantIsDamaged bool
	}{
		{"a write that ends", page(1, false), page(2, true), false},
		{"a truncation", page(1, false), nil, false},
		{"a page that the WAL replaces", page(start, false), page(start, false), false},
		{"a damaged LSN", page(3*start, false), page(3*start, false), true},
		{"damage", page(start-1, false), page(start-1, false), true},
	} {
		synctest.Test(t, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "relation")
			must(t, os.WriteFile(path, c.first, 0o600))
			file, err := os.Open(path)
			must(t, err)
			defer file.Close()
			backup := &copier{source: &source{pageSize: blocks.Size}, pacer: pace.New(pace.Options{}), progress: &progress{}}
			backup.start.lsn, backup.stop = start, 2*start
			write := time.AfterFunc(100*time.Millisecond, func() { _ = os.WriteFile(path, c.later, 0o600) })
			defer write.Stop()

			got, want := make([]byte, blocks.Size), make([]byte, blocks.Size)
			copy(want, c.later)
			r := &fileReader{copier: backup, ctx: t.Context(), file: file, hasChecksums: true, firstPage: firstPage}
			_, err = r.ReadAt(got, 0)
			must(t, err)
			if isDamaged := backup.checkPages() != nil; isDamaged != c.wantIsDamaged || !bytes.Equal(got, want) {
				t.Errorf("%s: damaged = %v, and the page has LSN %s", c.rule, isDamaged, pg.PageLSN(got))
			}
		})
	}
}
