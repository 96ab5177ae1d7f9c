package backupcmd

import (
	"io"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg/pgtest/testenv"
)

func TestDownloadWithoutHardLinksNeverReplacesAFile(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "orders.dump")
	save := func(content string) error {
		return saveNew(path, func(w io.Writer) error {
			_, err := io.WriteString(w, content)
			return err
		})
	}
	testenv.WithFailingSyscall(t, unix.SYS_LINKAT, unix.EPERM, func() {
		if err := save("first"); err != nil {
			t.Error(err)
		}
		if err := save("second"); err == nil {
			t.Error("a second download to the same file has succeeded")
		}
	})
	if content, err := os.ReadFile(path); string(content) != "first" {
		t.Errorf("the file has %q, %v; want the first download", content, err)
	}
	if files, err := os.ReadDir(dir); len(files) != 1 {
		t.Errorf("the directory has %v, %v; want no temporary file", files, err)
	}
}
