package standby

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/instance/history"
	"github.com/ramhq/ram/pg/instance/session"
)

// These directories are relative to the data directory.
const (
	slotsDir     = "pg_replslot"
	snapshotsDir = "pg_logical/snapshots"
	mappingsDir  = "pg_logical/mappings"
)

// SlotSource is a session on the primary from which a standby copies logical slots. It is not safe for concurrent use.
type SlotSource struct {
	dir     dir
	conn    *pgx.Conn
	history pg.TimelineHistory
}

// OpenSlotSource connects to the primary as a superuser. It returns an error unless that server is the primary of the
// given system and timeline. The caller must close the result.
func OpenSlotSource(
	ctx context.Context, d *datadir.Dir, primary pg.Conninfo, password string, id pg.SystemID, timeline pg.Timeline,
) (*SlotSource, error) {
	conn, err := RewindOptions{Source: primary, Password: password}.connect(ctx, d.Major)
	if err != nil {
		return nil, err
	}
	source, _, err := queryRewindSource(ctx, conn)
	if err != nil {
		session.Close(conn)
		return nil, err
	}
	if source.systemID != id || source.timeline != timeline {
		session.Close(conn)
		return nil, fmt.Errorf("the primary is on timeline %d of system %s, and this standby on timeline %d of %s",
			source.timeline, source.systemID, timeline, id)
	}
	return &SlotSource{dir{d}, conn, source.history}, nil
}

// Close ends the session.
func (s *SlotSource) Close() { session.Close(s.conn) }

// SlotCopy holds the files of a logical slot. It is immutable.
type SlotCopy struct {
	name  string
	State pg.SlotFile
	files map[string][]byte // by path in the data directory
}

// Copy reads the files of a logical slot from the primary. It returns an error that wraps fs.ErrNotExist if the slot
// has been dropped, or has advanced too far meanwhile.
//
// The state file does not suffice. Decoding begins at the restart position, and silently omits the transactions that
// commit before it has a consistent snapshot. If transactions were running at that position, it has one in time only
// if it finds the snapshot that the primary has stored. The mappings are needed after a catalog has been rewritten.
func (s *SlotSource) Copy(ctx context.Context, name string) (*SlotCopy, error) {
	state, err := s.readState(ctx, name)
	if err != nil {
		return nil, err
	}
	var paths []string
	err = s.conn.QueryRow(ctx, `SELECT array(SELECT $1 || '/' || f FROM pg_ls_dir($1) f WHERE f ~ '^map-') || array(
		SELECT $2 || '/' || f FROM pg_ls_dir($2) f, LATERAL (SELECT replace(substring(f FROM '^([0-9A-F]+-[0-9A-F]+)\.snap$'), '-', '/')::pg_lsn) s (lsn)
		WHERE lsn BETWEEN $3::text::pg_lsn AND $4::text::pg_lsn ORDER BY lsn LIMIT 1)`,
		mappingsDir, snapshotsDir, state.RestartLSN().String(), state.ConfirmedLSN().String()).Scan(&paths)
	if err != nil {
		return nil, fmt.Errorf("list the primary's files for logical decoding: %w", err)
	}
	// Unsynced clears the mark of sync_replication_slots, with which a standby could neither advance nor drop the slot.
	c := &SlotCopy{name, state.Unsynced(s.dir.Major), map[string][]byte{}}
	for _, path := range paths {
		if c.files[path], err = s.read(ctx, path); err != nil {
			return nil, err
		}
	}
	// A checkpoint removes the files that precede the restart position.
	if state, err = s.readState(ctx, name); err != nil {
		return c, err
	}
	if state.RestartLSN() != c.State.RestartLSN() {
		return c, fmt.Errorf("the slot has advanced: %w", fs.ErrNotExist)
	}
	return c, nil
}

func (s *SlotSource) readState(ctx context.Context, name string) (pg.SlotFile, error) {
	state, err := s.read(ctx, filepath.Join(slotsDir, name, "state"))
	if err != nil {
		return nil, err
	}
	return state, pg.SlotFile(state).Check(name)
}

// read returns a file of the primary's data directory, or an error that wraps fs.ErrNotExist.
func (s *SlotSource) read(ctx context.Context, path string) (content []byte, err error) {
	const chunkSize = 4 << 20
	for {
		var chunk []byte
		err := s.conn.QueryRow(ctx, "SELECT pg_read_binary_file($1, $2, $3, true)", path, len(content), chunkSize).Scan(&chunk)
		if err != nil {
			return nil, fmt.Errorf("read %s on the primary: %w", path, err)
		}
		if chunk == nil {
			return nil, fmt.Errorf("read %s on the primary: %w", path, fs.ErrNotExist)
		}
		if content = append(content, chunk...); len(chunk) < chunkSize {
			return content, nil
		}
	}
}

// Install writes the copy into the data directory of a stopped standby, which loads it when it starts. It replaces a
// slot of the same name. The standby must have the primary's WAL up to State.ConfirmedLSN.
func (c *SlotCopy) Install(d *datadir.Dir) error {
	for path, content := range c.files {
		if err := d.User.WriteFile(filepath.Join(d.Path, path), content); err != nil {
			return err
		}
	}
	// A slot without its state file would prevent the start. PostgreSQL deletes a directory with this suffix itself.
	slot := filepath.Join(d.Path, slotsDir, c.name)
	if _, err := d.User.Lstat(slot); err == nil {
		return d.User.WriteFile(filepath.Join(slot, "state"), c.State)
	}
	if err := d.User.MakeDir(slot + ".tmp"); err != nil {
		return err
	}
	if err := d.User.WriteFile(filepath.Join(slot+".tmp", "state"), c.State); err != nil {
		return err
	}
	return d.User.Rename(slot+".tmp", slot)
}

// MissingWAL returns the numbers of the segments that a standby lacks from the position from up to the segment that it
// is replaying, newest first, and the size of a segment. A segment of another timeline is no substitute.
func MissingWAL(ctx context.Context, d *datadir.Dir, from pg.LSN, standby pg.Server) (numbers []uint64, size int64, err error) {
	h, _, err := history.Read(d.User, d.Path, standby.Timeline)
	if err != nil {
		return nil, 0, err
	}
	control, err := d.Control.Read(ctx)
	if err != nil {
		return nil, 0, err
	}
	entries, err := d.User.ReadDir(filepath.Join(d.Path, "pg_wal"))
	if err != nil {
		return nil, 0, err
	}
	size, present := int64(control.SegmentSize), map[string]bool{}
	for _, e := range entries {
		present[e.Name()] = true
	}
	for n := uint64(standby.ReplayLSN) / uint64(size); n > uint64(from)/uint64(size); n-- {
		if !present[pg.SegmentName(h.SegmentTimeline(n-1, size), n-1, size)] {
			numbers = append(numbers, n-1)
		}
	}
	return numbers, size, nil
}

// FetchWAL copies a complete segment from the primary to the standby, which may be running. It is not archived again.
// The error wraps fs.ErrNotExist if the primary has removed the segment.
func (s *SlotSource) FetchWAL(ctx context.Context, number uint64, size int64) error {
	name := pg.SegmentName(s.history.SegmentTimeline(number, size), number, size)
	content, err := s.read(ctx, "pg_wal/"+name) // its last read fails if the file has been recycled meanwhile
	if err != nil {
		return err
	}
	wal := filepath.Join(s.dir.Path, "pg_wal")
	if err := s.dir.User.WriteFile(filepath.Join(wal, "archive_status", name+".done"), nil); err != nil {
		return err
	}
	return s.dir.User.WriteFile(filepath.Join(wal, name), content)
}

// UnsyncSlots clears the mark of sync_replication_slots in the slots of a stopped server, because a standby can neither
// advance nor drop a slot with that mark. An adopted server may have such slots.
func UnsyncSlots(d *datadir.Dir) error {
	if d.Major < pg.FailoverSlotVersion {
		return nil
	}
	entries, err := d.User.ReadDir(filepath.Join(d.Path, slotsDir))
	if errors.Is(err, fs.ErrNotExist) {
		return nil // PostgreSQL reports that
	}
	for _, e := range entries {
		path := filepath.Join(d.Path, slotsDir, e.Name(), "state")
		state, _, _ := d.User.ReadFile(path) // PostgreSQL reports an unusable file
		if pg.SlotFile(state).Check(e.Name()) != nil {
			continue
		}
		if unsynced := pg.SlotFile(state).Unsynced(d.Major); !bytes.Equal(unsynced, state) {
			err = errors.Join(err, d.User.WriteFile(path, unsynced))
		}
	}
	return err
}

// RemoveTableCopySlots removes the slots that serve the copy of a table (pg.Slot.CopiesTable) from the directory of a
// stopped server.
func RemoveTableCopySlots(d *datadir.Dir) error {
	entries, err := d.User.ReadDir(filepath.Join(d.Path, slotsDir))
	if errors.Is(err, fs.ErrNotExist) {
		return nil // PostgreSQL reports that
	}
	for _, e := range entries {
		isRemoved := strings.HasSuffix(e.Name(), ".tmp") // see RemoveSlot
		if !isRemoved && (pg.Slot{Name: e.Name()}).CopiesTable() {
			err = errors.Join(err, RemoveSlot(d, e.Name()))
		}
	}
	return err
}

// RemoveSlot removes a slot from the directory of a stopped server. The error wraps fs.ErrNotExist if there is none.
func RemoveSlot(d *datadir.Dir, name string) error {
	// A slot without its state file would prevent the start. PostgreSQL deletes a directory with this suffix itself.
	slot := filepath.Join(d.Path, slotsDir, name)
	return errors.Join(d.User.RemoveAll(slot+".tmp"), d.User.Rename(slot, slot+".tmp"))
}
