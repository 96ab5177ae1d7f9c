package daemon

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
)

func TestAuditEntryFollowsIncompleteLine(t *testing.T) {
	path := filepath.Join(t.TempDir(), auditFile)
	if err := os.WriteFile(path, []byte(`{"at":"20`), 0o600); err != nil {
		t.Fatal(err)
	}
	log, err := openAudit(path)
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	log.Audit(api.AuditEntry{At: time.Now(), Who: "admin"})
	if entries, err := readAuditFiles(path, time.Time{}, 10); err != nil || len(entries) != 1 {
		t.Errorf("read %v, %v; want the new entry", entries, err)
	}
}
