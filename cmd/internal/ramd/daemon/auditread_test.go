package daemon

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/cmd/internal/api"
)

// logrotate produces audit.log, audit.log.1 and older, compressed files.
func TestAuditLogIsReadWithItsRotatedFiles(t *testing.T) {
	now := time.Now().Truncate(time.Second)
	path := filepath.Join(t.TempDir(), auditFile)
	write := func(name string, newest int, text string) { // entries are named by their age in hours
		t.Helper()
		at := now.Add(-time.Duration(newest) * time.Hour)
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := os.Chtimes(name, at, at); err != nil {
			t.Fatal(err)
		}
	}
	entries := func(ages ...int) string {
		var text strings.Builder
		for _, age := range ages {
			fmt.Fprintf(&text, `{"at":%q,"who":"%d"}`+"\n", now.Add(-time.Duration(age)*time.Hour).Format(time.RFC3339), age)
		}
		return text.String()
	}
	var packed bytes.Buffer
	zip := gzip.NewWriter(&packed)
	if _, err := zip.Write([]byte(entries(9, 8, 7))); err != nil {
		t.Fatal(err)
	}
	zip.Close()
	write(path, 1, entries(3, 2)+"{damaged\n"+entries(1))
	write(path+".1", 4, entries(6, 5, 4))
	write(path+".2.gz", 7, packed.String())
	write(path+".3.gz", 10, "not compressed")
	if err := os.Mkdir(path+".d", 0o700); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		hours, limit int
		want         string
	}{
		{9, 100, "9 8 7 6 5 4 3 2 1"},
		{5, 100, "5 4 3 2 1"},
		{9, 5, "5 4 3 2 1"},
		{9, 7, "7 6 5 4 3 2 1"},
		{9, 2, "2 1"},
		{0, 2, ""},
	} {
		got, err := readAuditFiles(path, now.Add(-time.Duration(c.hours)*time.Hour), c.limit)
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(strings.Fields(c.want), who(got), cmp.Transformer("", func(s []string) string { return strings.Join(s, " ") })); diff != "" {
			t.Errorf("the last %d hours, %d entries: %s", c.hours, c.limit, diff)
		}
	}
	if _, err := readAuditFiles(path, time.Time{}, 100); err == nil || !strings.Contains(err.Error(), "audit.log.3.gz") {
		t.Errorf("a file that cannot be read: %v", err)
	}
}

func who(entries []api.AuditEntry) (names []string) {
	for _, e := range entries {
		names = append(names, e.Who)
	}
	return names
}
