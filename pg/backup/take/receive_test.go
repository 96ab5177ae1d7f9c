package take

import (
	"crypto/sha256"
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/ramhq/ram/pg/backup/internal/manifest"
)

func TestResponseIsVerifiedInBothProtocols(t *testing.T) {
	file := func(s *script, n int) *scriptFile { return &s.archives[1].files[n] }
	// afterManifest applies a change after the manifest has been generated.
	afterManifest := func(change func(s *script)) func(s *script) {
		return func(s *script) {
			text := s.manifestText()
			s.manifest = func(string) string { return text }
			change(s)
		}
	}
	drop := func(kind func(pgproto3.BackendMessage) bool) func(s *script) {
		return func(s *script) {
			s.messages = func(m []pgproto3.BackendMessage) []pgproto3.BackendMessage {
				for i := range m {
					if kind(m[i]) {
						return append(m[:i:i], m[i+1:]...)
					}
				}
				panic("the script has no such message")
			}
		}
	}
	insertInData := func(message pgproto3.BackendMessage) func(s *script) {
		return func(s *script) {
			s.messages = func(m []pgproto3.BackendMessage) []pgproto3.BackendMessage {
				for i := range m {
					if _, ok := m[i].(*pgproto3.CopyData); ok {
						return append(append(m[:i+1:i+1], message), m[i+1:]...)
					}
				}
				panic("the script has no data")
			}
		}
	}
	for _, test := range []struct {
		name    string
		only    string // the protocol that the case applies to; empty means both
		change  func(s *script)
		wantErr string // part of the error; empty means that the backup is valid
	}{
		{"a valid backup", "", nil, ""},
		{"a manifest in another order", "", func(s *script) {
			s.listed = []manifest.File{}
			for _, f := range []int{3, 6, 0, 2, 1} {
				s.listed = append(s.listed, manifestFile(file(s, f).name, file(s, f).content))
			}
			s.listed = append(s.listed, manifestFile("pg_tblspc/16385/PG_15/1/2", "tablespace"))
		}, ""},
		{"a backup that ends where a segment begins does not need that segment", "", func(s *script) {
			s.archives[1].files = append(s.archives[1].files[:5], s.archives[1].files[6:]...)
			s.stop.lsn = 0x20000
			s.ranges = `{ "Timeline": 2, "Start-LSN": "0/10028", "End-LSN": "0/20000" }`
		}, ""},
		{"a changed byte", "", afterManifest(func(s *script) { file(s, 1).content = "PAGE" + file(s, 1).content[4:] }), `"base/1/1259" arrived with CRC32C`},
		{"a shorter file", "", afterManifest(func(s *script) { file(s, 1).content = "x" }), `"base/1/1259" arrived with 1 bytes instead of 20000`},
		{"a missing file", "", afterManifest(func(s *script) { s.archives[1].files = append(s.archives[1].files[:1], s.archives[1].files[2:]...) }), `"base/1/1259" did not arrive`},
		{"a missing last file", "", afterManifest(func(s *script) { s.archives[1].files = s.archives[1].files[:6] }), `.done" did not arrive`},
		{"an additional file at the end", "", afterManifest(func(s *script) { s.archives[1].files = append(s.archives[1].files, scriptFile{"more", ""}) }), `"more" is not in the manifest`},
		{"an additional file in the middle", "", afterManifest(func(s *script) { s.archives[0].files = append(s.archives[0].files, scriptFile{"more", ""}) }), `"pg_tblspc/16385/more" is not in the manifest`},
		{"a duplicate file", "", afterManifest(func(s *script) { s.archives[1].files = append(s.archives[1].files, *file(s, 1)) }), `"base/1/1259" is not in the manifest`},
		{"many wrong files", "", afterManifest(func(s *script) {
			for n := range 30 {
				s.archives[1].files = append(s.archives[1].files, scriptFile{fmt.Sprintf("more%02d", n), ""})
			}
		}), `"more04" is not in the manifest and 25 more; take another backup`},
		{"a file outside the directory", "", func(s *script) { file(s, 2).name = "../base/1/x" }, "outside of its directory"},
		{"a missing segment", "", func(s *script) { file(s, 5).name = "pg_wal/000000020000000000000003" }, "WAL segment 000000020000000000000002, which the backup needs, arrived with 0 bytes"},
		{"a short segment", "", func(s *script) { file(s, 4).content = "short" }, "000000020000000000000001, which the backup needs, arrived with 5 bytes instead of 65536"},
		{"a changed manifest", "", func(s *script) {
			s.manifest = func(text string) string { return strings.Replace(text, `"x"`, `"y"`, 1) }
		}, "it was damaged on the way from the server"},
		{"a truncated manifest", "", func(s *script) { s.manifest = func(text string) string { return text[:len(text)/2] } }, "manifest: unexpected EOF"},
		{"an empty manifest", "", func(s *script) { s.manifest = func(string) string { return "" } }, "manifest: EOF"},
		{"a manifest of a later version", "", func(s *script) {
			s.manifest = func(text string) string {
				return updateChecksum(strings.Replace(text, `Version": 2`, `Version": 3`, 1))
			}
		}, "it has version 3, and this ram reads versions 1 to 2; update ram"},
		{"a different checksum algorithm", "", func(s *script) {
			s.manifest = func(text string) string { return updateChecksum(strings.Replace(text, `"CRC32C"`, `"SHA224"`, 1)) }
		}, "instead of CRC32C"},
		{"a manifest without files", "", func(s *script) {
			s.manifest = func(text string) string { return updateChecksum(strings.Replace(text, `"Files"`, `"Filed"`, 1)) }
		}, "it lists no files"},
		{"another system identifier in the manifest", "", func(s *script) { s.systemID = 8 }, "manifest has system identifier 8, but the server has 7"},
		{"a new timeline at the end", "", func(s *script) { s.stop.timeline = 3 }, "timeline changed during the backup"},
		{"two timelines in the manifest", "", func(s *script) {
			s.ranges += `, { "Timeline": 1, "Start-LSN": "0/0", "End-LSN": "0/10000" }`
		}, "timeline changed during the backup"},
		{"a different end LSN in the manifest", "", func(s *script) { s.ranges = strings.Replace(s.ranges, "20100", "20200", 1) }, "the manifest lists the WAL ranges"},
		{"a different start LSN in backup_label", "", func(s *script) {
			file(s, 0).content = strings.Replace(file(s, 0).content, "0/10028", "0/10030", 1)
		}, "backup_label shows that the backup started at 0/10030"},
		{"a backup_label without a role", "", func(s *script) {
			file(s, 0).content = strings.Replace(file(s, 0).content, "BACKUP FROM", "BACKUP OF", 1)
		}, "instead of primary or standby"},
		{"no backup_label", "", func(s *script) { s.archives[1].files = s.archives[1].files[1:] }, "backup_label shows"},
		{"no archive of a tablespace", "one COPY", func(s *script) { s.archives = s.archives[1:] }, `sent archive "base.tar" of "" instead of "16385.tar" of "/space"`},
		{"archives in another order", "one COPY", func(s *script) { s.archives[0], s.archives[1] = s.archives[1], s.archives[0] }, `instead of "16385.tar"`},
		{"an additional archive", "one COPY", func(s *script) { s.archives = append(s.archives, s.archives[1]) }, "that it had not announced"},
		{"the manifest too early", "one COPY", func(s *script) { s.archives = s.archives[:1] }, "sent 1 of 2 archives"},
		{"no manifest", "many COPYs", func(s *script) {
			s.messages = func(m []pgproto3.BackendMessage) []pgproto3.BackendMessage {
				last := 0
				for i := range m {
					if _, ok := m[i].(*pgproto3.CopyOutResponse); ok {
						last = i
					}
				}
				return append(m[:last:last], m[len(m)-5:]...)
			}
		}, "instead of the beginning of a COPY"},
		{"an error in the middle", "", insertInData(&pgproto3.ErrorResponse{Code: "58P01", Message: "no such file"}), "PostgreSQL aborted the backup: : no such file"},
		{"an unexpected message among the data", "", insertInData(&pgproto3.BindComplete{}), "instead of backup data"},
		{"an unknown message type", "one COPY", insertInData(&pgproto3.CopyData{Data: []byte("x")}), `of unknown kind 'x'; update ram`},
		{"an empty message", "one COPY", insertInData(&pgproto3.CopyData{}), "an empty message"},
		{"lost data", "", drop(func(m pgproto3.BackendMessage) bool {
			d, ok := m.(*pgproto3.CopyData)
			return ok && len(d.Data) >= 10000
		}), "the server's archive: "},
		{"a connection lost among the data", "", func(s *script) {
			s.messages = func(m []pgproto3.BackendMessage) []pgproto3.BackendMessage { return m[:len(m)/2] }
		}, "lost the connection to PostgreSQL"},
		{"a connection lost before the last message", "", func(s *script) {
			s.messages = func(m []pgproto3.BackendMessage) []pgproto3.BackendMessage { return m[:len(m)-1] }
		}, "lost the connection to PostgreSQL"},
		{"no data directory", "", func(s *script) { s.tablespaces = nil }, "announced no data directory"},
		{"a tablespace without a location", "", func(s *script) { s.tablespaces[0].location = "" }, "announced an invalid tablespace"},
		{"no position", "", func(s *script) { s.start.lsn = 0 }, "invalid position for the start or end"},
	} {
		for _, protocol := range []string{"one COPY", "many COPYs"} {
			if test.only != "" && test.only != protocol {
				continue
			}
			t.Run(test.name+", "+protocol, func(t *testing.T) {
				s := validScript()
				if test.change != nil {
					test.change(&s)
				}
				messages := messageQueue(s.response(protocol == "one COPY"))
				repository, _ := newRepository(t, "zstd", false)
				r, err := receiveMessages(t, &messages, protocol == "one COPY", &source{systemID: 7, segmentSize: scriptSegment}, repository)
				if test.wantErr != "" {
					wantError(t, err, nil, test.wantErr)
					return
				}
				if err != nil {
					t.Fatal(err)
				}
				if !r.result.fromStandby || r.result.start != s.start || r.result.stop != s.stop || len(messages) != 0 {
					t.Errorf("%+v, %d messages are left", r.result, len(messages))
				}
			})
		}
	}
}

// updateChecksum recomputes the manifest's checksum after a change.
func updateChecksum(text string) string {
	text = text[:strings.LastIndex(text, `"Manifest-Checksum"`)]
	return text + fmt.Sprintf("\"Manifest-Checksum\": \"%x\"}\n", sha256.Sum256([]byte(text)))
}
