package take

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"path/filepath"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/internal/manifest"
)

// result describes a backup that has been received, verified against its manifest and stored.
type result struct {
	start, stop position
	fromStandby bool
	tablespaces []tablespace
	parts       []backup.Part
	manifest    backup.Stored
	size        pg.Bytes // uncompressed size of the parts and the manifest
	stored      pg.Bytes // stored size of the parts and the manifest
}

// receive requests a backup from the server and stores it. After an error no upload is still running, but parts may
// remain in the repository.
func (o Options) receive(ctx context.Context, src *source) (result, error) {
	parts := newPartWriter(ctx, o)
	received, err := o.receiveInto(parts, src)
	if err == nil {
		err = parts.wait()
	} else if cause := context.Cause(parts.ctx); cause != nil {
		// receiveInto failed because the context of parts was canceled, so report the cause.
		err = cause
	}
	if err != nil {
		parts.abort()
		return result{}, advise(err, src.role)
	}
	received.parts, received.size, received.stored = parts.entries()
	received.size += pg.Bytes(received.manifest.Plain)
	received.stored += pg.Bytes(received.manifest.Size)
	return received, nil
}

// receiveInto reads the server's entire response. Reading is interrupted when the context of parts is done.
func (o Options) receiveInto(parts *partWriter, src *source) (result, error) {
	frontend, err := src.startBackup(baseBackupCommand(src.major, "ram "+o.ID, o.MaxRate))
	if err != nil {
		return result{}, fmt.Errorf("begin the backup: %w", err)
	}
	stop := context.AfterFunc(parts.ctx, func() { _ = src.raw.SetDeadline(time.Unix(1, 0)) })
	defer stop()
	r := &receiver{
		options: o, parts: parts, source: src,
		stream: &stream{messages: frontend, singleCopy: src.major >= singleCopyMajor, logger: o.Logger},
		buffer: make([]byte, 64<<10),
	}
	if err := r.receiveAll(); err != nil {
		return result{}, err
	}
	// The backup is complete. Without Terminate, the server would log a lost connection.
	frontend.Send(&pgproto3.Terminate{})
	_ = frontend.Flush()
	return r.result, nil
}

// receiver reads one backup from the server, verifies it and stores it.
type receiver struct {
	options  Options
	parts    *partWriter
	source   *source
	stream   *stream
	progress *progressReader
	buffer   []byte
	files    manifest.Received
	label    backupLabel
	manifest manifest.Manifest
	result   result
}

func (r *receiver) receiveAll() error {
	var err error
	if r.result.start, err = r.stream.begin(); err != nil {
		return err
	}
	r.result.tablespaces = r.stream.tablespaces
	r.progress = &progressReader{from: r.stream, report: r.options.Progress, now: r.options.Now}
	for _, t := range r.stream.tablespaces {
		r.progress.total += t.size
	}
	if err := r.receiveContents(); err != nil {
		return err
	}
	if r.result.stop, err = r.stream.end(); err != nil {
		return err
	}
	return r.verify()
}

// receiveContents receives all archives and then the manifest.
func (r *receiver) receiveContents() error {
	for archives := 0; ; {
		kind, tablespace, err := r.stream.next()
		if err != nil {
			return err
		}
		hasManifest := r.result.manifest.Object != ""
		switch {
		case kind == contentArchive && !hasManifest:
			archives++
			err = r.receiveArchive(tablespace)
		case kind == contentManifest && !hasManifest && archives == len(r.stream.tablespaces):
			err = r.receiveManifest()
		case kind == contentEnd && hasManifest:
			return nil
		default:
			err = fmt.Errorf("the server sent %d of %d archives before the manifest or the end", archives, len(r.stream.tablespaces))
		}
		if err != nil {
			return err
		}
	}
}

// receiveArchive stores the files of one archive.
func (r *receiver) receiveArchive(t tablespace) error {
	archive := tar.NewReader(r.progress)
	prefix := ""
	if t.oid != 0 {
		prefix = "pg_tblspc/" + strconv.FormatUint(uint64(t.oid), 10) + "/"
	}
	for {
		h, err := archive.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return fmt.Errorf("the server's archive: %w", err)
		}
		if err := r.receiveFile(t.oid, prefix, h, archive); err != nil {
			return err
		}
	}
}

// receiveFile stores one entry of an archive. prefix is the path from the data directory to
// the root of the archive.
func (r *receiver) receiveFile(tablespace uint32, prefix string, h *tar.Header, content io.Reader) error {
	if !filepath.IsLocal(h.Name) {
		return fmt.Errorf("the server sent a file %q outside of its directory", h.Name)
	}
	switch h.Typeflag {
	case tar.TypeReg, tar.TypeDir, tar.TypeSymlink:
	default:
		return fmt.Errorf("the server sent %q of type %q, which is not a file, directory or symbolic link", h.Name, h.Typeflag)
	}
	h.Format = tar.FormatUnknown // let the writer choose the oldest format that can represent the entry
	if err := r.parts.WriteHeader(tablespace, h); err != nil {
		return err
	}
	if h.Typeflag != tar.TypeReg {
		return nil
	}
	sum := &crc32c{}
	var text bytes.Buffer
	to := io.MultiWriter(r.parts, sum)
	isLabel := prefix == "" && h.Name == "backup_label"
	if isLabel && h.Size < 64<<10 {
		to = io.MultiWriter(r.parts, sum, &text)
	}
	if _, err := io.CopyBuffer(to, content, r.buffer); err != nil {
		return err
	}
	r.files.Add(manifest.File{Path: prefix + h.Name, Size: h.Size, CRC32C: sum.value})
	if !isLabel {
		return nil
	}
	var err error
	r.label, err = parseBackupLabel(text.String())
	return err
}

// receiveManifest stores the server's manifest and compares the received files with it.
func (r *receiver) receiveManifest() error {
	if err := r.parts.finishPart(); err != nil {
		return err
	}
	object, err := r.options.Repository.Create(r.parts.ctx, backup.ManifestName(r.options.ID), backup.CreateOptions{Workers: 1})
	if err != nil {
		return fmt.Errorf("begin the manifest: %w", err)
	}
	defer object.Abort()
	r.manifest, err = manifest.Read(io.TeeReader(r.stream, object), func(f manifest.File) error {
		r.files.Compare(f)
		return nil
	})
	if errors.Is(err, manifest.ErrChecksum) {
		return fmt.Errorf("%w: it was damaged on the way from the server; take another backup", err)
	}
	if err != nil {
		return err
	}
	if err := r.files.Err(); err != nil {
		return fmt.Errorf("%w; take another backup, and check the host's memory and network if it happens again", err)
	}
	if r.result.manifest, err = object.Commit(); err != nil {
		return fmt.Errorf("write the manifest: %w", err)
	}
	return nil
}

// verify checks that the server's response, the manifest and backup_label are consistent.
func (r *receiver) verify() error {
	start, stop := r.result.start, r.result.stop
	if start.timeline != stop.timeline || len(r.manifest.WALRanges) > 1 {
		return fmt.Errorf("%w: it began on timeline %d and ended on %d; take another backup", errTimelineChanged,
			start.timeline, stop.timeline)
	}
	needed := manifest.WALRange{Timeline: start.timeline, Start: start.lsn, End: stop.lsn}
	if len(r.manifest.WALRanges) != 1 || r.manifest.WALRanges[0] != needed {
		return fmt.Errorf("the manifest lists the WAL ranges %+v, but the server reported %+v; take another backup",
			r.manifest.WALRanges, needed)
	}
	if r.label.start != start {
		return fmt.Errorf("backup_label shows that the backup started at %s on timeline %d, "+
			"but the server reported %s on %d; take another backup",
			r.label.start.lsn, r.label.start.timeline, start.lsn, start.timeline)
	}
	if id := r.manifest.SystemID; id != 0 && id != r.source.systemID {
		return fmt.Errorf("the manifest has system identifier %s, but the server has %s; take another backup", id, r.source.systemID)
	}
	r.result.fromStandby = r.label.fromStandby
	if err := r.files.CheckWAL(needed, r.source.segmentSize); err != nil {
		return fmt.Errorf("%w; take another backup", err)
	}
	return nil
}

// crc32c computes the CRC-32C of the bytes written to it.
type crc32c struct{ value uint32 }

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Write never fails.
func (c *crc32c) Write(p []byte) (int, error) {
	c.value = crc32.Update(c.value, castagnoli, p)
	return len(p), nil
}
