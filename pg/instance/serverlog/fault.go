package serverlog

import (
	"bytes"
	"cmp"
	"os"
	"regexp"
	"slices"
)

// maxScan limits the number of bytes that Tail.Scan reads from one log. If more has been appended, it reads only the
// end.
const maxScan = 1 << 20

// Tail finds I/O and corruption errors in logs that grow and are rotated. The zero value is ready to use.
type Tail struct {
	started bool
	seen    []os.FileInfo // the files of the previous scan, with their sizes at that time
}

// Scan returns the kind of the last I/O or corruption error that was appended to the files since the previous call,
// such as "an invalid page", or an empty string. The first call only records their sizes. Unreadable files are skipped.
func (t *Tail) Scan(files []*os.File) (fault string) {
	var seen []os.FileInfo
	for _, f := range files {
		info, err := f.Stat()
		if err != nil {
			continue
		}
		seen = append(seen, info)
		// A new or truncated file is read from its beginning.
		from := int64(0)
		i := slices.IndexFunc(t.seen, func(old os.FileInfo) bool { return os.SameFile(old, info) })
		if i >= 0 && t.seen[i].Size() <= info.Size() {
			from = t.seen[i].Size()
		}
		if from = max(from, info.Size()-maxScan); !t.started || from == info.Size() {
			continue
		}
		text := make([]byte, info.Size()-from)
		n, _ := f.ReadAt(text, from) // the file may have been truncated since
		for line := range bytes.Lines(text[:n]) {
			fault = cmp.Or(faultIn(line), fault)
		}
	}
	t.started, t.seen = true, seen
	return fault
}

// messageStart matches a severity and the separator before the message, in the stderr, csvlog and jsonlog formats.
var messageStart = regexp.MustCompile(`\b(DEBUG|INFO|NOTICE|WARNING|ERROR|LOG|FATAL|PANIC|DETAIL|HINT|QUERY|CONTEXT|STATEMENT)` +
	`(?::  (?:[0-9A-Z]{5}: )?|,[0-9A-Z]{5},"|",(?:"state_code":"[0-9A-Z]{5}",)?"message":")`)

// faults are anchored at the start of PostgreSQL's English messages, so that client input quoted in a message cannot
// match.
var faults = []struct {
	pattern *regexp.Regexp
	kind    string
}{
	{regexp.MustCompile(`^could not (?:read|write|fsync|fdatasync|flush|open|extend|seek|truncate) .*: Input/output error`), "an I/O error"},
	{regexp.MustCompile(`^invalid page in block \d|^corrupted (?:line|item|page) (?:pointer|lengths)`), "an invalid page"},
	{regexp.MustCompile(`^could not read blocks? [\d.]+ in file .*: read only \d`), "a truncated data file"},
	{regexp.MustCompile(`^index .* contains (?:unexpected zero|corrupted) page`), "a corrupted index"},
	{regexp.MustCompile(`^found (?:xmin|xmax|multixact) \d+ from before rel|` +
		`^could not access status of transaction \d`), "an invalid transaction ID"},
}

// faultIn returns the kind of error in a line of a log, or an empty string.
func faultIn(line []byte) string {
	severe := bytes.Contains(line, []byte("ERROR")) || bytes.Contains(line, []byte("FATAL")) || bytes.Contains(line, []byte("PANIC"))
	if !severe || line[0] == '\t' { // a line that begins with a tab continues the previous message
		return ""
	}
	m := messageStart.FindSubmatchIndex(line)
	if m == nil || !slices.Contains([]string{"ERROR", "FATAL", "PANIC"}, string(line[m[2]:m[3]])) {
		return ""
	}
	for _, f := range faults {
		if f.pattern.Match(line[m[1]:]) {
			return f.kind
		}
	}
	return ""
}
