package manifest

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
)

const content = `{ "PostgreSQL-Backup-Manifest-Version": 2,
"System-Identifier": 7,
"Files": [
{ "Path": "backup_label", "Size": 5, "Last-Modified": "x", "Checksum-Algorithm": "CRC32C", "Checksum": "01020304" },
{ "Encoded-Path": "62ff", "Size": 0, "Last-Modified": "x", "Checksum-Algorithm": "CRC32C", "Checksum": "00000000" }
],
"WAL-Ranges": [
{ "Timeline": 2, "Start-LSN": "0/10028", "End-LSN": "0/20100" }
],
`

// withChecksum appends the Manifest-Checksum member to content.
func withChecksum(content string) string {
	return content + fmt.Sprintf("\"Manifest-Checksum\": \"%x\"}\n", sha256.Sum256([]byte(content)))
}

func TestReadAcceptsShortReads(t *testing.T) {
	text := withChecksum(content)
	wantFiles := []File{{"backup_label", 5, 0x04030201}, {"b\xff", 0, 0}}
	want := Manifest{SystemID: 7, WALRanges: []WALRange{{2, 0x10028, 0x20100}}}
	for _, size := range []int{1, 2, 7, 100, len(text) - 1, len(text)} {
		var files []File
		got, err := Read(&pieces{text, size}, func(f File) error { files = append(files, f); return nil })
		if diff := cmp.Diff(want, got) + cmp.Diff(wantFiles, files); err != nil || diff != "" {
			t.Errorf("in pieces of %d bytes: %v\n%s", size, err, diff)
		}
	}
}

func TestReadRejectsInvalidManifests(t *testing.T) {
	for _, c := range []struct{ rule, text, wantErr string }{
		{"a changed file name", strings.Replace(withChecksum(content), "backup_label", "backup_lapel", 1), "does not match its own checksum"},
		{"a truncated manifest", withChecksum(content)[:200], "unexpected EOF"},
		{"invalid JSON", withChecksum(strings.Replace(content, `"Files": [`, `"Files": (`, 1)), "invalid character"},
		{"a later version", withChecksum(strings.Replace(content, "Version\": 2", "Version\": 3", 1)), "version 3"},
		{"another checksum algorithm", withChecksum(strings.Replace(content, "CRC32C", "SHA224", 1)), "instead of CRC32C"},
		{"an oversized line", withChecksum(strings.Replace(content, "backup_label", strings.Repeat("x", 3*maxLine), 1)), "a line of more than"},
		{"a manifest without files", withChecksum(strings.Replace(content, "Files", "Filez", 1)), "lists no files"},
		{"a manifest without a checksum", strings.TrimSuffix(content, ",\n") + "}\n", "no Manifest-Checksum"},
	} {
		if _, err := Read(strings.NewReader(c.text), func(File) error { return nil }); err == nil || !strings.Contains(err.Error(), c.wantErr) {
			t.Errorf("%s: %v", c.rule, err)
		}
	}
	stop := errors.New("stop")
	if _, err := Read(strings.NewReader(withChecksum(content)), func(File) error { return stop }); !errors.Is(err, stop) {
		t.Errorf("Read did not return the callback's error: %v", err)
	}
}

func TestCheckWALRequiresEverySegmentOfTheRange(t *testing.T) {
	const size = 1 << 20
	needed := WALRange{Timeline: 2, Start: size + 40, End: 3 * size}
	var received Received
	for _, segment := range []string{pg.SegmentName(2, 1, size), pg.SegmentName(2, 2, size)} {
		if err := received.CheckWAL(needed, size); err == nil || !strings.Contains(err.Error(), segment) {
			t.Errorf("%v does not name %s", err, segment)
		}
		received.Add(File{Path: "pg_wal/" + segment, Size: size})
	}
	if err := received.CheckWAL(needed, size); err != nil {
		t.Errorf("a range that ends where segment 3 begins needs no segment 3: %v", err)
	}
}

// pieces is an io.Reader that returns at most size bytes of text per call.
type pieces struct {
	text string
	size int
}

func (p *pieces) Read(b []byte) (int, error) {
	if p.text == "" {
		return 0, io.EOF
	}
	n := copy(b, p.text[:min(p.size, len(p.text))])
	p.text = p.text[n:]
	return n, nil
}
