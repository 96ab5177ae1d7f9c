package serverlog_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/ramhq/ram/pg/instance/serverlog"
)

func TestTailFindsNewFaults(t *testing.T) {
	const invalidPage = "[7] ERROR:  invalid page in block 0 of relation base/5/16384"
	path := filepath.Join(t.TempDir(), "log")
	var tail serverlog.Tail
	for _, step := range []struct {
		line, want string
		rotate     bool
	}{
		{line: invalidPage}, // from before the first scan
		{line: invalidPage, want: "an invalid page"},
		{line: "[7] LOG:  checkpoint starting: time"},
		{line: `[7] PANIC:  58030: could not fsync file "base/5/1": Input/output error`, want: "an I/O error"},
		{line: `x,3/2,0,ERROR,XX002,"index ""i"" contains unexpected zero page at block 1",,`, want: "a corrupted index"},
		{line: `{"error_severity":"ERROR","state_code":"XX001","message":"invalid page in block 3"}`, want: "an invalid page"},
		{line: `[7] ERROR:  invalid input syntax for type integer: "invalid page in block 0"`},
		{line: "[7] STATEMENT:  SELECT '" + invalidPage + "'"},
		{line: "\t" + invalidPage},
		{line: invalidPage, want: "an invalid page", rotate: true},
	} {
		flags := os.O_CREATE | os.O_RDWR | os.O_APPEND
		if step.rotate {
			flags |= os.O_TRUNC
		}
		f, err := os.OpenFile(path, flags, 0o600)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := f.WriteString(step.line + "\n"); err != nil {
			t.Fatal(err)
		}
		if got := tail.Scan([]*os.File{f}); got != step.want {
			t.Errorf("%s: got %q, want %q", step.line, got, step.want)
		}
		f.Close()
	}
}
