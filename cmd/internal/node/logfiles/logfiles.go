// Package logfiles reads the ends of a node's log files, and merges their lines by time.
package logfiles

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/pg/base/sysuser"
)

// Limits in bytes: the part at the end of a file that is read, the text of one line, and that of a response.
const (
	maxRead     = 4 << 20
	maxLine     = 8 << 10
	maxResponse = 2 << 20
)

// File is a log file, which need not exist.
type File struct {
	Source api.LogSource
	Path   string
	// As is the user with whose privileges the file is opened. The zero value is ramd's user.
	As sysuser.User
	// Rotated is set if the file receives no more lines.
	Rotated bool
}

// WithRotated returns the file at path, preceded by its latest rotated version.
func WithRotated(source api.LogSource, path string) []File {
	return []File{{Source: source, Path: path + ".1", Rotated: true}, {Source: source, Path: path}}
}

// Read returns the lines of a node's files that the request selects. redact removes secrets from a line. Files that
// exist but cannot be read are listed in Unread.
func Read(node string, files []File, request api.LogsRequest, redact func(string) string) api.LogsResponse {
	r := reader{node: node, request: request, redact: redact}
	r.response.Cursor = map[string]api.LogOffsets{node: {}}
	for _, f := range files {
		if request.Source != "" && request.Source != f.Source {
			continue
		}
		if err := r.read(f); err != nil && !errors.Is(err, fs.ErrNotExist) {
			r.response.Unread = append(r.response.Unread, fmt.Sprintf("%s on node %s: %s", f.Path, node, err))
		}
	}
	r.response.KeepLatest(request.Limit)
	// Keep the newest lines that fit into maxResponse.
	size := 0
	for i, line := range slices.Backward(r.response.Lines) {
		size += len(line.Text)
		if size > maxResponse {
			r.response.KeepLatest(len(r.response.Lines) - i - 1)
			break
		}
	}
	return r.response
}

type reader struct {
	node     string
	request  api.LogsRequest
	redact   func(string) string
	response api.LogsResponse
}

// read adds the lines of a file that follow the request's cursor, and advances the cursor of the response. It reads at
// most the last maxRead bytes, and sets More if that may have omitted requested lines.
func (r *reader) read(f File) error {
	file, err := f.As.OpenRegular(f.Path)
	if err != nil {
		return err
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return err
	}
	// The inode number identifies a file that rotation has renamed.
	id := fmt.Sprint(f.Source, info.Sys().(*syscall.Stat_t).Ino)
	offsets, follows := r.request.Cursor[r.node]
	offset, known := offsets[id]
	switch {
	case follows && !known && f.Rotated:
		offset = info.Size() // logrotate has copied lines that were already read
	case offset < 0 || offset > info.Size():
		offset = 0 // the file was truncated
	}
	start := max(offset, info.Size()-maxRead)
	text, err := io.ReadAll(io.NewSectionReader(file, start, info.Size()-start))
	if err != nil {
		return err
	}
	text = text[:bytes.LastIndexByte(text, '\n')+1] // the last line may still be incomplete
	r.response.Cursor[r.node][id] = start + int64(len(text))
	skipsLines := start > offset
	if skipsLines {
		// The read may have begun within a line.
		_, text, _ = bytes.Cut(text, []byte("\n"))
	}
	if reachedSince := r.addLines(f.Source, string(text), info.ModTime()); skipsLines && !reachedSince {
		r.response.More = true
	}
	return nil
}

// addLines adds the last lines of a text to the response, and reports whether the text has lines before
// LogsRequest.Since. It works backward, so that it parses few more lines than it returns.
func (r *reader) addLines(source api.LogSource, text string, modified time.Time) (reachedSince bool) {
	var lines []api.LogLine // newest first
	dated := 0              // the number of lines whose time is final
	at := modified
	for _, raw := range slices.Backward(strings.Split(text, "\n")) {
		// One more than the limit shows that there are older lines.
		if len(lines) > r.request.Limit {
			break
		}
		if raw == "" {
			continue
		}
		written, message := parseLine(raw)
		message = r.redact(message) // before it is cut within a secret
		if len(message) > maxLine {
			message = strings.ToValidUTF8(message[:maxLine], "") + "..."
		}
		lines = append(lines, api.LogLine{At: at, Node: r.node, Source: source, Text: message})
		// A line without a time continues an earlier message, and gets the time of that message below.
		if written.IsZero() {
			continue
		}
		at = written
		for ; dated < len(lines); dated++ {
			lines[dated].At = at
		}
	}
	for _, line := range slices.Backward(lines) {
		if line.At.Before(r.request.Since) {
			reachedSince = true
			continue
		}
		r.response.Lines = append(r.response.Lines, line)
	}
	return reachedSince
}
