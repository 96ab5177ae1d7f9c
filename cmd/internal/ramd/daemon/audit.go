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

// auditLog is a file with one JSON line for each request that this ramd rejected, and for each request that changes
// something or returns a secret. If the file is renamed or deleted, as by logrotate, the next entry starts a new one.
type auditLog struct {
	path string

	mu   sync.Mutex // guards the fields below
	file *os.File
	// unauthenticated counts requests without a valid token. forbidden counts requests whose token has an insufficient
	// role. The two are limited separately, so that unauthenticated clients cannot crowd out the other entries.
	unauthenticated, forbidden rejections
}

// rejections counts the rejected requests in the current minute.
type rejections struct {
	count  int
	minute time.Time
}

// maxRejectedPerMinute limits the logged rejections of each kind, so that unprivileged clients cannot fill the disk.
const maxRejectedPerMinute = 10

func openAudit(path string) (*auditLog, error) {
	a := &auditLog{path: path}
	if err := a.open(); err != nil {
		return nil, fmt.Errorf("open the audit log: %w", err)
	}
	return a, nil
}

// open opens the file at a.path, unless that file is already open.
func (a *auditLog) open() error {
	if a.file != nil {
		onDisk, err := os.Stat(a.path)
		opened, openedErr := a.file.Stat()
		if err == nil && openedErr == nil && os.SameFile(onDisk, opened) {
			return nil
		}
	}
	f, err := os.OpenFile(a.path, os.O_CREATE|os.O_APPEND|os.O_RDWR, 0o600)
	if err != nil {
		return err
	}
	endLastLine(f)
	if a.file != nil {
		_ = a.file.Close()
	}
	a.file = f
	return nil
}

// endLastLine ends a line that a power loss or a full disk has left incomplete. The next entry would otherwise continue
// that line, and readers would skip both.
func endLastLine(f *os.File) {
	info, err := f.Stat()
	if err != nil || info.Size() == 0 {
		return
	}
	var last [1]byte
	if _, err := f.ReadAt(last[:], info.Size()-1); err == nil && last[0] != '\n' {
		_, _ = f.WriteString("\n")
	}
}

// maxAudited limits the logged bytes of each client-supplied string.
const maxAudited = 256

// shorten truncates each string to maxAudited bytes.
func shorten(texts ...*string) {
	for _, text := range texts {
		if len(*text) > maxAudited {
			*text = strings.ToValidUTF8((*text)[:maxAudited], "") + "..."
		}
	}
}

// Audit implements httpapi.Auditor. It appends the entry, unless it is a rejection beyond the limit for its kind.
func (a *auditLog) Audit(entry api.AuditEntry) {
	a.mu.Lock()
	defer a.mu.Unlock()
	switch {
	case entry.Status == http.StatusUnauthorized && !a.unauthenticated.allow(&entry):
		return
	case entry.Status == http.StatusForbidden && !a.forbidden.allow(&entry):
		return
	}
	shorten(&entry.Who, &entry.By, &entry.Client, &entry.Method, &entry.Path, &entry.Action, &entry.Result)
	b, err := json.Marshal(entry)
	if err != nil {
		return
	}
	_ = a.open() // on failure, keep writing to the open file
	_, _ = a.file.Write(append(b, '\n'))
}

// allow reports whether to log a rejection. The first entry of a minute includes the number omitted before it.
func (r *rejections) allow(entry *api.AuditEntry) bool {
	if entry.At.Sub(r.minute) >= time.Minute {
		if omitted := r.count - maxRejectedPerMinute; omitted > 0 {
			before := fmt.Sprintf("%d more were rejected since %s", omitted, r.minute.Format(time.RFC3339))
			entry.Result = strings.TrimPrefix(entry.Result+"; "+before, "; ")
		}
		r.minute, r.count = entry.At, 0
	}
	r.count++
	return r.count <= maxRejectedPerMinute
}

// Close closes the file.
func (a *auditLog) Close() error {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.file.Close()
}
