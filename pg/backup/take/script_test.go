package take

import (
	"archive/tar"
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/internal/manifest"
)

// script describes a server's response to BASE_BACKUP in a form that tests can modify.
type script struct {
	start, stop position
	tablespaces []tablespace
	archives    []scriptArchive
	listed      []manifest.File // the manifest's files; nil means those of the archives
	manifest    func(text string) string
	ranges      string
	systemID    pg.SystemID
	messages    func([]pgproto3.BackendMessage) []pgproto3.BackendMessage
}

type scriptArchive struct {
	name, location, prefix string
	files                  []scriptFile
}

type scriptFile struct{ name, content string }

const scriptSegment = 64 << 10

// validScript returns a valid backup with a tablespace and the data directory. It begins at
// 0/10028 and ends at 0/20100, so it needs two segments of 64 kB.
func validScript() script {
	label := "START WAL LOCATION: 0/10028 (file 000000020000000000000001)\nCHECKPOINT LOCATION: 0/10060\nBACKUP METHOD: streamed\nBACKUP FROM: standby\nSTART TIME: 2026-01-02 02:00:00 UTC\nLABEL: ram\nSTART TIMELINE: 2\n"
	wal := strings.Repeat("w", scriptSegment)
	return script{
		start: position{0x10028, 2}, stop: position{0x20100, 2},
		tablespaces: []tablespace{{oid: 16385, location: "/space", size: 8 * pg.KB}, {size: 100 * pg.KB}},
		archives: []scriptArchive{
			{"16385.tar", "/space", "pg_tblspc/16385/", []scriptFile{{"PG_15/1/2", "tablespace"}}},
			{"base.tar", "", "", []scriptFile{
				{"backup_label", label},
				{"base/1/1259", strings.Repeat("page", 5000)},
				{"base/1/empty", ""},
				{"global/pg_control", "control"},
				{"pg_wal/000000020000000000000001", wal},
				{"pg_wal/000000020000000000000002", wal},
				{"pg_wal/archive_status/000000020000000000000001.done", ""},
			}},
		},
		ranges:   `{ "Timeline": 2, "Start-LSN": "0/10028", "End-LSN": "0/20100" }`,
		systemID: 7,
	}
}

func (a scriptArchive) tar() []byte {
	var text bytes.Buffer
	w := tar.NewWriter(&text)
	for _, f := range a.files {
		_ = w.WriteHeader(&tar.Header{Typeflag: tar.TypeReg, Name: f.name, Size: int64(len(f.content)), Mode: 0o600, ModTime: time.Unix(1, 0)})
		_, _ = io.WriteString(w, f.content)
	}
	_ = w.Flush() // the server does not send the end of the archive
	return text.Bytes()
}

// manifestText returns the manifest with its own checksum.
func (s script) manifestText() string {
	files := s.listed
	if files == nil {
		for _, a := range s.archives {
			for _, f := range a.files {
				if !strings.HasPrefix(f.name, "pg_wal/0") {
					files = append(files, manifestFile(a.prefix+f.name, f.content))
				}
			}
		}
	}
	var b strings.Builder
	b.WriteString("{ \"PostgreSQL-Backup-Manifest-Version\": 2,\n")
	fmt.Fprintf(&b, "\"System-Identifier\": %s,\n\"Files\": [", s.systemID)
	for i, f := range files {
		if i > 0 {
			b.WriteString(",")
		}
		fmt.Fprintf(&b, "\n{ \"Path\": %q, \"Size\": %d, \"Last-Modified\": \"x\", \"Checksum-Algorithm\": \"CRC32C\", \"Checksum\": \"%x\" }",
			f.Path, f.Size, binary.LittleEndian.AppendUint32(nil, f.CRC32C))
	}
	fmt.Fprintf(&b, "\n],\n\"WAL-Ranges\": [\n%s\n],\n", s.ranges)
	text := b.String()
	text += fmt.Sprintf("\"Manifest-Checksum\": \"%x\"}\n", sha256.Sum256([]byte(text)))
	if s.manifest != nil {
		text = s.manifest(text)
	}
	return text
}

func manifestFile(path, content string) manifest.File {
	return manifest.File{Path: path, Size: int64(len(content)), CRC32C: crc32.Checksum([]byte(content), crc32.MakeTable(crc32.Castagnoli))}
}

// response returns the server's messages, in the protocol with one COPY or in the older one.
func (s script) response(singleCopy bool) []pgproto3.BackendMessage {
	result := func(rows ...[][]byte) []pgproto3.BackendMessage {
		m := []pgproto3.BackendMessage{&pgproto3.RowDescription{}}
		for _, row := range rows {
			m = append(m, &pgproto3.DataRow{Values: row})
		}
		return append(m, &pgproto3.CommandComplete{})
	}
	at := func(p position) []pgproto3.BackendMessage {
		return result([][]byte{[]byte(p.lsn.String()), fmt.Append(nil, p.timeline)})
	}
	var tablespaces [][][]byte
	for _, ts := range s.tablespaces {
		row := [][]byte{nil, nil, fmt.Append(nil, int64(ts.size/pg.KB))}
		if ts.oid != 0 {
			row[0], row[1] = fmt.Append(nil, ts.oid), []byte(ts.location)
		}
		tablespaces = append(tablespaces, row)
	}
	m := append(at(s.start), result(tablespaces...)...)
	m = append(m, &pgproto3.NoticeResponse{Severity: "WARNING", Message: "careful"}, &pgproto3.ParameterStatus{})
	if singleCopy {
		m = append(m, &pgproto3.CopyOutResponse{})
	}
	content := func(head, text []byte) {
		kind := []byte("d")
		if singleCopy {
			m = append(m, &pgproto3.CopyData{Data: head})
		} else {
			m, kind = append(m, &pgproto3.CopyOutResponse{}), nil
		}
		for len(text) > 0 {
			n := min(len(text), 10000)
			m = append(m, &pgproto3.CopyData{Data: append(bytes.Clone(kind), text[:n]...)})
			text = text[n:]
		}
		if singleCopy {
			m = append(m, &pgproto3.CopyData{Data: []byte("p12345678")})
		} else {
			m = append(m, &pgproto3.CopyDone{})
		}
	}
	for _, a := range s.archives {
		content([]byte("n"+a.name+"\x00"+a.location+"\x00"), a.tar())
	}
	content([]byte("m"), []byte(s.manifestText()))
	if singleCopy {
		m = append(m, &pgproto3.CopyDone{})
	}
	m = append(m, at(s.stop)...)
	m = append(m, &pgproto3.CommandComplete{}, &pgproto3.ReadyForQuery{})
	if s.messages != nil {
		m = s.messages(m)
	}
	return m
}

// messageQueue is a messageReader that returns its elements in order.
type messageQueue []pgproto3.BackendMessage

func (q *messageQueue) Receive() (pgproto3.BackendMessage, error) {
	if len(*q) == 0 {
		return nil, io.ErrUnexpectedEOF
	}
	m := (*q)[0]
	*q = (*q)[1:]
	return m, nil
}

// receiveMessages runs a receiver on messages, and stores the backup in repository.
func receiveMessages(t *testing.T, messages messageReader, singleCopy bool, src *source, repository *backup.Repository) (*receiver, error) {
	t.Helper()
	o := Options{Repository: repository, ID: testID, PackSize: 4 * pg.MB, Workers: 1, Now: time.Now}
	w, err := o.begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	r := &receiver{options: o, writer: w, source: src, stream: &stream{messages: messages, singleCopy: singleCopy, logger: zerolog.Nop()}}
	if err = r.receiveAll(); err == nil {
		err = w.Finish()
	}
	return r, err
}
