package daemon

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
)

func TestRequestsWithoutATokenDoNotFillTheAuditLog(t *testing.T) {
	path := filepath.Join(t.TempDir(), "audit.log")
	log, err := openAudit(path)
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	now := time.Now()
	for range 1000 {
		log.Audit(api.AuditEntry{At: now, Who: "unauthenticated", Status: http.StatusUnauthorized})
	}
	for range 20 {
		log.Audit(api.AuditEntry{At: now, Who: "admin", Status: http.StatusConflict})
	}
	log.Audit(api.AuditEntry{At: now.Add(time.Hour), Who: "unauthenticated", Status: http.StatusUnauthorized})
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if n := strings.Count(string(text), "unauthenticated"); n != maxRejectedPerMinute+1 {
		t.Errorf("%d requests without a token were logged", n)
	}
	if n := strings.Count(string(text), "admin"); n != 20 {
		t.Errorf("%d of 20 requests with the token were logged", n)
	}
	if !strings.Contains(string(text), "990 more were rejected since") {
		t.Errorf("the log does not count the omitted entries:\n%s", text)
	}
}

func TestAuditLogTruncatesFieldsAndIsReopenedAfterRotation(t *testing.T) {
	path := filepath.Join(t.TempDir(), "audit.log")
	log, err := openAudit(path)
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	long := strings.Repeat("<", 1<<20)
	log.Audit(api.AuditEntry{At: time.Now(), Who: "admin", Path: long, Client: long, Method: long, Result: long})
	if err := os.Rename(path, path+".1"); err != nil {
		t.Fatal(err)
	}
	log.Audit(api.AuditEntry{At: time.Now(), Who: "after the rotation"})
	before, err := os.ReadFile(path + ".1")
	if err != nil {
		t.Fatal(err)
	}
	after, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if len(before) > 10000 || strings.Contains(string(before), "rotation") || !strings.Contains(string(after), "after the rotation") {
		t.Errorf("%d bytes before the rotation; after it: %s", len(before), after)
	}
}
