package daemon

import (
	"bufio"
	"cmp"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
)

// maxAuditRead limits the bytes read from the end of an uncompressed file.
const maxAuditRead = 32 << 20

// readAudit handles operator.Calls.ReadAudit.
func (l *logCalls) readAudit(_ context.Context, r api.AuditRequest) ([]api.AuditEntry, error) {
	// The additional entry lets the caller detect that there are more.
	return readAuditFiles(filepath.Join(l.dataDir, auditFile), r.Since, r.Limit+1)
}

// readAuditFiles returns the latest entries of an audit log since the given time, oldest first. It includes rotated
// files such as audit.log.1 and audit.log.2.gz.
func readAuditFiles(path string, since time.Time, limit int) ([]api.AuditEntry, error) {
	type file struct {
		path    string
		written time.Time
	}
	var files []file
	names, err := filepath.Glob(path + "*")
	if err != nil {
		return nil, err
	}
	for _, name := range names {
		if info, err := os.Lstat(name); err == nil && info.Mode().IsRegular() {
			files = append(files, file{name, info.ModTime()})
		}
	}
	// Newest first. For equal times, the names decide: audit.log precedes audit.log.2, which precedes audit.log.10.
	slices.SortFunc(files, func(a, b file) int {
		return cmp.Or(b.written.Compare(a.written), cmp.Compare(len(a.path), len(b.path)), strings.Compare(a.path, b.path))
	})
	entries := []api.AuditEntry{}
	for _, f := range files {
		if f.written.Before(since) || len(entries) >= limit {
			break
		}
		older, err := readAuditFile(f.path, since, limit-len(entries))
		if errors.Is(err, fs.ErrNotExist) {
			continue // it was rotated just now
		}
		if err != nil {
			return nil, fmt.Errorf("read %s: %w", f.path, err)
		}
		entries = append(older, entries...)
	}
	return entries, nil
}

// readAuditFile returns the last entries of one file since the given time. It skips damaged lines.
func readAuditFile(path string, since time.Time, limit int) ([]api.AuditEntry, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	var text io.Reader = f
	if strings.HasSuffix(path, ".gz") {
		if text, err = gzip.NewReader(f); err != nil {
			return nil, err
		}
	} else if info, err := f.Stat(); err == nil && info.Size() > maxAuditRead {
		if _, err := f.Seek(-maxAuditRead, io.SeekEnd); err != nil {
			return nil, err
		}
	}
	var entries []api.AuditEntry
	lines := bufio.NewScanner(text)
	lines.Buffer(nil, 1<<20)
	for lines.Scan() {
		var e api.AuditEntry
		if json.Unmarshal(lines.Bytes(), &e) != nil || e.At.IsZero() || e.At.Before(since) {
			continue
		}
		entries = append(entries, e)
		if len(entries) >= 2*limit { // bound memory use for long files
			entries = append(entries[:0], entries[len(entries)-limit:]...)
		}
	}
	return entries[max(0, len(entries)-limit):], lines.Err()
}
