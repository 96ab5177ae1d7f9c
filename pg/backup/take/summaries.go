package take

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"iter"
	"path"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/blocks"
	"github.com/ramhq/ram/pg/backup/internal/manifest"
)

// ErrSummaries is returned if a backup failed because WAL summaries are missing or cannot be trusted. A backup without
// Options.Summaries may still succeed.
var ErrSummaries = errors.New("WAL summaries cannot be used")

// Summaries makes the server send only the blocks that its WAL summaries list as changed since the parent's start.
type Summaries struct {
	// SegmentBlocks is the number of blocks in a full segment file of a relation (segment_size).
	SegmentBlocks uint32
	// Check is called once the backup has started. It returns the truncations since the start of the parent, or an error
	// if the summaries up to that position cannot be trusted.
	Check func(ctx context.Context, timeline pg.Timeline, start pg.LSN) (pg.Truncations, error)
	// Open is used as Sample.Open. A sample of the backup is compared with the server's files before the backup is
	// published.
	Open OpenFunc
}

// summariesError is an ErrSummaries whose message is only the reason. A backup without summaries may still succeed.
type summariesError struct{ error }

func (e summariesError) Unwrap() []error { return []error{ErrSummaries, e.error} }

// SummariesReason returns the reason for an ErrSummaries, without the context of the failed backup. It returns "" for
// any other error.
func SummariesReason(err error) string {
	if found, ok := errors.AsType[summariesError](err); ok {
		return found.Error()
	}
	return ""
}

// priorManifest returns the manifest that describes the parent to the server. The server uses only the file names and
// the WAL range. The manifest lists only main forks, so the server sends all other files whole. That includes
// visibility maps, whose changes are missing from the summaries of PostgreSQL 17.10.
//
// See https://www.postgresql.org/docs/current/backup-manifest-format.html.
func priorManifest(parent backup.Entry, files iter.Seq2[string, int64]) io.Reader {
	var text bytes.Buffer
	fmt.Fprintf(&text, "{\"PostgreSQL-Backup-Manifest-Version\": 2,\n\"System-Identifier\": %d,\n\"Files\": [",
		uint64(parent.SystemID))
	separator := ""
	for name, size := range files {
		if pg.IsMainFork(name) {
			fmt.Fprintf(&text, "%s\n{\"Path\": %q, \"Size\": %d}", separator, name, size)
			separator = ","
		}
	}
	fmt.Fprintf(&text, "],\n\"WAL-Ranges\": [{\"Timeline\": %d, \"Start-LSN\": \"%s\", \"End-LSN\": \"%s\"}],\n",
		parent.Timeline, parent.StartLSN, parent.StopLSN)
	fmt.Fprintf(&text, "\"Manifest-Checksum\": \"%x\"}\n", sha256.Sum256(text.Bytes()))
	return &text
}

// uploadManifest prepares the server for an incremental backup.
func (o Options) uploadManifest(w *blocks.Writer, src *source) error {
	// The server omits unchanged blocks, so the parent must be able to supply all of them.
	if !w.CanInherit() {
		return summariesError{fmt.Errorf("backup %s is damaged, or has another key or compression method", o.Parent.ID)}
	}
	_, err := src.conn.CopyFrom(w.Context(), priorManifest(*o.Parent, w.ParentFiles()), "UPLOAD_MANIFEST")
	return rejectedSummaries(err)
}

// rejectedSummaries turns the server's rejection of an incremental backup into an ErrSummaries. Errors that end the
// session have other causes.
func rejectedSummaries(err error) error {
	if rejection, ok := errors.AsType[*pgconn.PgError](err); ok && rejection.SeverityUnlocalized == "ERROR" {
		return summariesError{errors.New(rejection.Message)}
	}
	return err
}

// incrementalPrefix marks the name of a file of which the server sends only some blocks.
const incrementalPrefix = "INCREMENTAL."

// incrementalMagic is the first word of such a file.
const incrementalMagic = 0xd3ae1f0d

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// receiveChanges stores an incremental file. sent is its path in the server's manifest.
func (r *receiver) receiveChanges(tablespace uint32, sent string, h *tar.Header, content io.Reader) error {
	dir, base := path.Split(path.Clean(sent))
	name := dir + strings.TrimPrefix(base, incrementalPrefix)
	file, ok := pg.ParseRelationFile(name)
	relation, segment := file.Relation, file.Segment
	if !ok {
		return fmt.Errorf("the server sent only changes of %s, which is not a main fork", name)
	}
	sum := crc32.New(castagnoli)
	content = io.TeeReader(content, sum)
	perSegment := r.options.Summaries.SegmentBlocks
	length, changed, err := readIncrementalHeader(content, h.Size, perSegment)
	if err != nil {
		return fmt.Errorf("the server's file %s: %w", sent, err)
	}
	// After a truncation, the relation may have been extended again with pages of zeros, which are not WAL-logged. The
	// header does not distinguish such pages from unchanged ones, which is why pg_combinebackup restores deleted rows
	// there. To avoid that, no block beyond the truncation point is taken from the parent.
	keep := length
	if limit, truncated := r.truncations[relation]; truncated {
		keep = uint32(min(int64(keep), max(0, int64(limit)-int64(segment)*int64(perSegment))))
	}
	err = r.writer.AddChanges(name, length, keep, changed, content)
	if errors.Is(err, backup.ErrDamaged) {
		return summariesError{err} // compaction has found a damaged pack, whose blocks the server can send
	}
	if err != nil {
		return err
	}
	size := int64(length) * blocks.Size
	r.files.Add(manifest.File{Path: sent, Size: h.Size, CRC32C: sum.Sum32()})
	r.result.sizes[tablespace] += size
	// The total is an estimate of whole files, so the omitted blocks count as done.
	r.progress.done += pg.Bytes(max(0, size-h.Size))
	return nil
}

// readIncrementalHeader reads an incremental file of size bytes up to its first block. It returns the length of the
// whole file in blocks, and the numbers of the blocks that follow.
//
// The header consists of 32-bit words in the server's byte order: a magic number, the number of blocks that follow, a
// minimum length, and the block numbers. If blocks follow, it is padded to a multiple of the block size. See
// src/backend/backup/basebackup_incremental.c in PostgreSQL.
func readIncrementalHeader(content io.Reader, size int64, maxBlocks uint32) (length uint32, changed []uint32, err error) {
	var header struct{ Magic, Count, Length uint32 }
	if err := binary.Read(content, binary.NativeEndian, &header); err != nil {
		return 0, nil, err
	}
	used := int64(binary.Size(header)) + 4*int64(header.Count)
	padded := used
	if header.Count > 0 {
		padded = (used + blocks.Size - 1) / blocks.Size * blocks.Size
	}
	if header.Magic != incrementalMagic || header.Count > maxBlocks || size != padded+int64(header.Count)*blocks.Size {
		return 0, nil, fmt.Errorf("invalid header %+v for %d bytes", header, size)
	}
	changed = make([]uint32, header.Count)
	if err := binary.Read(content, binary.NativeEndian, changed); err != nil {
		return 0, nil, err
	}
	length = min(header.Length, maxBlocks)
	for i, block := range changed {
		outOfOrder := i > 0 && block <= changed[i-1]
		if block >= maxBlocks || outOfOrder {
			return 0, nil, fmt.Errorf("block %d is out of range or out of order", block)
		}
		length = max(length, block+1)
	}
	_, err = io.CopyN(io.Discard, content, padded-used)
	return length, changed, err
}

// completeLabel removes the INCREMENTAL FROM lines from a backup_label. PostgreSQL does not start if they are present.
func completeLabel(text []byte) []byte {
	var complete []byte
	for line := range bytes.Lines(text) {
		if !bytes.HasPrefix(line, []byte("INCREMENTAL FROM ")) {
			complete = append(complete, line...)
		}
	}
	return complete
}
