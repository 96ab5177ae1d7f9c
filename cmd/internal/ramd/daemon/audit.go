package daemon

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
)

// auditFile is the name of the audit log in ramd's directory.
const auditFile = "audit.log"

// auditLog is a file with a JSON line for every request that this ramd has refused, and for every other one that changes
// something or returns a secret. When it was renamed or deleted, as logrotate does, the next line begins a new file.
type auditLog struct {
	path string

	mu   sync.Mutex // guards what follows
	file *os.File
	// strangers are the requests without a valid token, forbidden those for which the role of a token is not enough. They are
	// counted apart, so that strangers cannot hide the others.
	strangers, forbidden refusals
}

// refusals counts the requests that were refused since minute.
type refusals struct {
	refused int
	minute  time.Time
}

// maxRefusedPerMinute is how many refusals of each kind are logged in a minute. Clients that may not change anything must
// not be able to fill the disk.
const maxRefusedPerMinute = 10

func openAudit(path string) (*auditLog, error) {
	a := &auditLog{path: path}
	if err := a.open(); err != nil {
		return nil, fmt.Errorf("open the audit log: %w", err)
	}
	return a, nil
}

// open opens the file at the path, unless it is the one that is open.
func (a *auditLog) open() error {
	if a.file != nil {
		there, err := os.Stat(a.path)
		have, haveErr := a.file.Stat()
		if err == nil && haveErr == nil && os.SameFile(there, have) {
			return nil
		}
	}
	f, err := os.OpenFile(a.path, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	if a.file != nil {
		_ = a.file.Close()
	}
	a.file = f
	return nil
}

// maxAudited is how many bytes of a text that a client has sent are logged.
const maxAudited = 256

func shorten(texts ...*string) {
	for _, text := range texts {
		if len(*text) > maxAudited {
			*text = strings.ToValidUTF8((*text)[:maxAudited], "") + "..."
		}
	}
}

// Audit implements httpapi.Auditor.
func (a *auditLog) Audit(entry api.AuditEntry) {
	a.mu.Lock()
	defer a.mu.Unlock()
	switch {
	case entry.Status == http.StatusUnauthorized && !a.strangers.allow(&entry):
		return
	case entry.Status == http.StatusForbidden && !a.forbidden.allow(&entry):
		return
	}
	shorten(&entry.Who, &entry.By, &entry.Client, &entry.Method, &entry.Path, &entry.Result)
	b, err := json.Marshal(entry)
	if err != nil {
		return
	}
	_ = a.open() // if it fails, the line goes to the file that is open
	_, _ = a.file.Write(append(b, '\n'))
}

// allow reports whether to log a refusal. The first one of a minute says how many were left out before.
func (r *refusals) allow(entry *api.AuditEntry) bool {
	if entry.At.Sub(r.minute) >= time.Minute {
		if omitted := r.refused - maxRefusedPerMinute; omitted > 0 {
			before := fmt.Sprintf("%d more were rejected since %s", omitted, r.minute.Format(time.RFC3339))
			entry.Result = strings.TrimPrefix(entry.Result+"; "+before, "; ")
		}
		r.minute, r.refused = entry.At, 0
	}
	r.refused++
	return r.refused <= maxRefusedPerMinute
}

// Close closes the file.
func (a *auditLog) Close() error {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.file.Close()
}
