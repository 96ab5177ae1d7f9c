// Package manifest parses the backup manifest that PostgreSQL sends with a base backup, and verifies the backup's files
// against it.
//
// See https://www.postgresql.org/docs/current/backup-manifest-format.html.
package manifest

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"io"

	"github.com/ramhq/ram/pg"
)

// newestVersion is the newest manifest format version that this package reads. PostgreSQL 17 introduced version 2.
const newestVersion = 2

// ErrChecksum is returned for a manifest whose content does not match its own checksum.
var ErrChecksum = errors.New("the manifest does not match its own checksum")

// File is one file that a manifest lists.
type File struct {
	Path   string // relative to the data directory
	Size   int64
	CRC32C uint32
}

// WALRange is the WAL of one timeline that is needed to restore a backup.
type WALRange struct {
	Timeline pg.Timeline
	Start    pg.LSN `json:"Start-LSN"`
	End      pg.LSN `json:"End-LSN"`
}

// Manifest holds the fields of a backup manifest other than the file list.
type Manifest struct {
	SystemID  pg.SystemID // zero in version 1 of the format
	WALRanges []WALRange
}

// Read parses a manifest and calls each for every file, in manifest order. It stops at the first error from each.
// Memory use is independent of the number of files.
//
// The manifest's own checksum is verified last, so the files are valid only if Read returns no error. Read returns
// ErrChecksum on a mismatch, and another error if the manifest is malformed or has an unsupported version.
func Read(from io.Reader, each func(File) error) (Manifest, error) {
	sum := &contentSum{hash: sha256.New()}
	text := io.TeeReader(from, sum)
	p := &parser{json: json.NewDecoder(text), each: each}
	if err := p.object(); err != nil {
		return Manifest{}, fmt.Errorf("backup manifest: %w", err)
	}
	if _, err := io.Copy(io.Discard, text); err != nil {
		return Manifest{}, err
	}
	if err := p.complete(); err != nil {
		return Manifest{}, fmt.Errorf("backup manifest: %w", err)
	}
	if got := hex.EncodeToString(sum.hash.Sum(nil)); got != p.checksum {
		return Manifest{}, fmt.Errorf("%w: computed %s, expected %s", ErrChecksum, got, p.checksum)
	}
	return p.manifest, nil
}

// parser parses a manifest incrementally, because a manifest with many files is large.
type parser struct {
	json *json.Decoder
	each func(File) error

	version  int
	hasFiles bool
	checksum string
	manifest Manifest
}

func (p *parser) object() error {
	if err := p.delimiter('{'); err != nil {
		return err
	}
	for p.json.More() {
		key, err := p.json.Token()
		if err != nil {
			return err
		}
		if err := p.value(key); err != nil {
			return err
		}
	}
	return p.delimiter('}')
}

// value parses the value of one key. Unknown keys are skipped, because complete rejects manifests of later versions
// anyway.
func (p *parser) value(key json.Token) error {
	switch key {
	case "PostgreSQL-Backup-Manifest-Version":
		return p.json.Decode(&p.version)
	case "System-Identifier":
		var id uint64
		err := p.json.Decode(&id)
		p.manifest.SystemID = pg.SystemID(id)
		return err
	case "Files":
		return p.files()
	case "WAL-Ranges":
		return p.json.Decode(&p.manifest.WALRanges)
	case "Manifest-Checksum":
		return p.json.Decode(&p.checksum)
	}
	return p.json.Decode(new(json.RawMessage))
}

func (p *parser) files() error {
	if err := p.delimiter('['); err != nil {
		return err
	}
	p.hasFiles = true
	for p.json.More() {
		var f encodedFile
		if err := p.json.Decode(&f); err != nil {
			return err
		}
		file, err := f.decode()
		if err != nil {
			return err
		}
		if err := p.each(file); err != nil {
			return err
		}
	}
	return p.delimiter(']')
}

func (p *parser) delimiter(want json.Delim) error {
	token, err := p.json.Token()
	if err != nil {
		return err
	}
	if token != want {
		return fmt.Errorf("found %v instead of %s", token, want)
	}
	return nil
}

// complete checks the manifest's version and required fields.
func (p *parser) complete() error {
	switch {
	case p.version < 1 || p.version > newestVersion:
		return fmt.Errorf("it has version %d, and this ram reads versions 1 to %d; update ram", p.version, newestVersion)
	case !p.hasFiles:
		return errors.New("it lists no files")
	case p.checksum == "":
		return errors.New("it has no Manifest-Checksum")
	}
	return nil
}

// encodedFile is the JSON form of a File. A path that is not valid UTF-8 is hex-encoded in EncodedPath.
type encodedFile struct {
	Path        string
	EncodedPath string `json:"Encoded-Path"`
	Size        int64
	Algorithm   string `json:"Checksum-Algorithm"`
	Checksum    string
}

func (f encodedFile) decode() (File, error) {
	path := f.Path
	if f.EncodedPath != "" {
		text, err := hex.DecodeString(f.EncodedPath)
		if err != nil {
			return File{}, fmt.Errorf("encoded path %q: %w", f.EncodedPath, err)
		}
		path = string(text)
	}
	// PostgreSQL writes the four bytes in host byte order, which is little-endian on every platform that ram supports.
	sum, err := hex.DecodeString(f.Checksum)
	if err != nil || len(sum) != 4 || f.Algorithm != "CRC32C" {
		return File{}, fmt.Errorf("%q has checksum %q of type %q instead of CRC32C", path, f.Checksum, f.Algorithm)
	}
	return File{Path: path, Size: f.Size, CRC32C: binary.LittleEndian.Uint32(sum)}, nil
}

// contentSum hashes everything that is written to it except the last line, which contains
// the manifest's checksum.
type contentSum struct {
	hash hash.Hash
	tail []byte // not hashed yet, because it may be the last line
}

// maxLine limits the line length in bytes. PostgreSQL writes one file per line, with a path of at most a few thousand
// bytes. Without the limit, an attacker with write access to the repository could exhaust memory with a single line.
const maxLine = 1 << 20

// Write implements io.Writer. It returns an error if a line is longer than maxLine.
func (s *contentSum) Write(p []byte) (int, error) {
	s.tail = append(s.tail, p...)
	if end := bytes.LastIndexByte(s.tail, '\n'); end >= 0 {
		// The last line may be complete already.
		begin := bytes.LastIndexByte(s.tail[:end], '\n') + 1
		s.hash.Write(s.tail[:begin])
		s.tail = append(s.tail[:0], s.tail[begin:]...)
	}
	if len(s.tail) > maxLine {
		return 0, fmt.Errorf("it has a line of more than %d bytes", maxLine)
	}
	return len(p), nil
}
