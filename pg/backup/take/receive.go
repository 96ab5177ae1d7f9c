package take

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup/blocks"
	"github.com/ramhq/ram/pg/backup/internal/manifest"
)

// result describes a backup that has been received, verified against its manifest and stored.
type result struct {
	start, stop position
	fromStandby bool
	tablespaces []tablespace
	sizes       map[uint32]int64 // bytes of the files of each tablespace
}

// receive requests a backup from the server and stores it.
func (o Options) receive(w *blocks.Writer, src *source) (result, error) {
	received, err := o.receiveInto(w, src)
	if err != nil {
		if cause := context.Cause(w.Context()); cause != nil {
			// receiveInto failed because the writer's context was canceled, so report the cause.
			err = cause
		}
		return received, advise(err, src.role)
	}
	return received, advise(w.Finish(), src.role)
}

// announcesInPlace is a major version from which the server sends each in-place tablespace as a separate archive.
const announcesInPlace = 17

// recognizesRelations is the first major version that verifies page checksums only in the files of relations.
const recognizesRelations = 17

// noVerifyOption returns the option of BASE_BACKUP that disables the verification of page checksums.
func noVerifyOption(major int) string {
	if major < singleCopyMajor {
		return "NOVERIFY_CHECKSUMS"
	}
	return "VERIFY_CHECKSUMS false"
}

// receiveInto reads the server's entire response. Reading is interrupted when the writer's context is done.
func (o Options) receiveInto(w *blocks.Writer, src *source) (result, error) {
	options := slices.Clone(repositoryOptions)
	// An in-place tablespace is a directory in pg_tblspc instead of a link.
	if o.InPlaceTablespaces && src.major < announcesInPlace {
		// With this option, the server silently skips the directories in pg_tblspc. Without it, the backup fails if the
		// path of another tablespace is too long for a tar header.
		options = slices.DeleteFunc(options, func(option string) bool { return option == "TABLESPACE_MAP" })
	}
	if o.NonRelationFiles && src.major < recognizesRelations {
		// The server would report such a file as a damaged relation. A verification still checks all pages.
		options = append(options, noVerifyOption(src.major))
	}
	if o.Summaries != nil {
		if err := o.uploadManifest(w, src); err != nil {
			return result{}, err
		}
		options = append(options, "INCREMENTAL")
	}
	response, err := src.startBackup(w.Context(), baseBackupCommand(src.major, "ram "+o.ID, o.MaxRate, options...), o.Logger)
	if err != nil {
		return result{}, fmt.Errorf("begin the backup: %w", err)
	}
	r := &receiver{options: o, writer: w, source: src, stream: response}
	if err := r.receiveAll(); err != nil {
		return result{}, err
	}
	src.terminate()
	return r.result, nil
}

// receiver reads one backup from the server, verifies it and stores it.
type receiver struct {
	options  Options
	writer   *blocks.Writer
	source   *source
	stream   *stream
	progress *progressReader
	files    manifest.Received
	label    backupLabel
	manifest manifest.Manifest
	result   result

	truncations pg.Truncations // since the parent; only with Options.Summaries
}

// begin reads the backup's start position, and establishes which blocks of the parent can be reused.
func (r *receiver) begin() (err error) {
	o := r.options
	start, err := r.stream.begin()
	if err != nil && o.Summaries != nil {
		return rejectedSummaries(err)
	}
	if err != nil {
		return err
	}
	r.result.start = start
	if parent := o.Parent; parent != nil {
		// o.Descendant is a timeline whose history includes all of the parent's WAL. If the backup also starts after
		// the parent's end, pages may be compared by their LSNs, even if they come from different nodes.
		continuesParent := start.timeline == o.Descendant && start.lsn >= parent.StopLSN
		// Without checksums, hint bits can change a page without a new LSN.
		if continuesParent && parent.Checksums && r.source.checksums {
			r.writer.TrustPageLSNs()
		}
	}
	// Check rejects summaries that cannot be trusted, and returns the relations that were truncated since the parent.
	if o.Summaries != nil {
		r.truncations, err = o.Summaries.Check(r.writer.Context(), start.timeline, start.lsn)
		if err != nil {
			return summariesError{err}
		}
	}
	return nil
}

func (r *receiver) receiveAll() error {
	err := r.begin()
	if err != nil {
		return err
	}
	r.result.tablespaces, r.result.sizes = r.stream.tablespaces, map[uint32]int64{}
	r.progress = &progressReader{from: r.stream, report: r.options.Progress, now: r.options.Now}
	for _, t := range r.stream.tablespaces {
		r.progress.total += t.size
	}
	if r.progress.total > blocks.MaxSize {
		return fmt.Errorf("the server has %s of data, but a backup holds at most %s; move some databases to another cluster",
			r.progress.total.Human(), blocks.MaxSize.Human())
	}
	if err := r.receiveContents(); err != nil {
		return err
	}
	r.result.stop, err = r.stream.end()
	if err != nil {
		return err
	}
	return r.verify()
}

// receiveContents receives all archives and then the manifest.
func (r *receiver) receiveContents() error {
	archives := 0
	hasManifest := false
	for {
		kind, tablespace, err := r.stream.next()
		if err != nil {
			return err
		}
		switch {
		case kind == contentArchive && !hasManifest:
			archives++
			err = r.receiveArchive(tablespace)
		case kind == contentManifest && !hasManifest && archives == len(r.stream.tablespaces):
			hasManifest = true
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
	name := path.Clean(prefix + h.Name)
	switch {
	case h.Typeflag == tar.TypeDir:
		return r.writer.AddDir(name)
	case h.Typeflag == tar.TypeSymlink && path.Dir(name) == "pg_tblspc":
		return nil // the catalog entry lists the tablespaces
	case h.Typeflag != tar.TypeReg:
		return fmt.Errorf("the server sent %q of type %q, which is not a file, a directory or the link to a tablespace",
			h.Name, h.Typeflag)
	}
	switch {
	case name == "backup_label" && h.Size < 64<<10:
		// The label is read into memory, hence the limit.
		return r.receiveLabel(content)
	case r.options.Summaries != nil && strings.HasPrefix(path.Base(name), incrementalPrefix):
		return r.receiveChanges(tablespace, prefix+h.Name, h, content)
	}
	// checkControlFile rejects a torn pg_control, and withoutStaleWAL zeroes the old pages of a recycled WAL segment.
	// Both pass other files through.
	content, err := checkControlFile(name, content)
	if err != nil {
		return err
	}
	sum, err := r.writer.AddFile(name, h.Size, withoutStaleWAL(name, h.Size, content))
	r.files.Add(manifest.File{Path: prefix + h.Name, Size: h.Size, CRC32C: sum})
	r.result.sizes[tablespace] += h.Size
	return err
}

// receiveLabel parses backup_label, and stores it without the lines that mark an incremental backup.
func (r *receiver) receiveLabel(content io.Reader) error {
	const name = "backup_label"
	text, err := io.ReadAll(content)
	if err != nil {
		return err
	}
	r.files.Add(manifest.File{Path: name, Size: int64(len(text)), CRC32C: crc32.Checksum(text, castagnoli)})
	r.label, err = parseBackupLabel(string(text))
	if err != nil {
		return err
	}
	text = completeLabel(text)
	_, err = r.writer.AddFile(name, int64(len(text)), bytes.NewReader(text))
	return err
}

// receiveManifest compares the received files with the server's manifest. The manifest is not stored, because the
// backup's map (see package blocks) has the same information.
func (r *receiver) receiveManifest() (err error) {
	r.manifest, err = manifest.Read(r.stream, func(f manifest.File) error {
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
	// Manifests before PostgreSQL 17 have no system identifier.
	if id := r.manifest.SystemID; id != 0 && id != r.source.systemID {
		return fmt.Errorf("the manifest has system identifier %s, but the server has %s; take another backup", id, r.source.systemID)
	}
	r.result.fromStandby = r.label.fromStandby
	if err := r.files.CheckWAL(needed, r.source.segmentSize); err != nil {
		return fmt.Errorf("%w; take another backup", err)
	}
	return nil
}
