package walstore

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/ramhq/ram/pg/base/strictjson"
)

func TestUnreadableControlFileIsNotAnEmptyStore(t *testing.T) {
	for text, want := range map[string]error{
		``:                               strictjson.ErrDamaged,
		`{"wal":{"system_id":"7"}}`:      strictjson.ErrDamaged,
		`{"wal":{"new_field":1}}`:        strictjson.ErrNewer,
		`{"wal":{},"version":""}` + "\n": nil,
	} {
		dir := t.TempDir()
		must(t, os.WriteFile(filepath.Join(dir, controlFile), []byte(text), 0o600))
		s, err := Open(dir)
		if !errors.Is(err, want) {
			t.Errorf("%q: Open() = %v, want %v", text, err, want)
		}
		if err == nil {
			s.Close()
		}
	}
}
