package datadir

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/guard"
)

// labelStart finds the position in backup_label at which recovery begins.
var labelStart = regexp.MustCompile(`(?m)^START WAL LOCATION: (\S+) `)

// LabelStart returns the position at which recovery begins according to backup_label, or zero if there is no such file.
// It returns an error if the file is unreadable or malformed.
func (d *Dir) LabelStart() (pg.LSN, error) {
	label, exists, err := d.User.ReadFile(filepath.Join(d.Path, "backup_label"))
	if err != nil || !exists {
		return 0, err
	}
	match := labelStart.FindSubmatch(label)
	if match == nil {
		return 0, fmt.Errorf("%s/backup_label has no start WAL location", d.Path)
	}
	return pg.ParseLSN(string(match[1]))
}

// nextWAL returns the start of the segment from which a standby would begin streaming. That is the last of the
// contiguous segments in pg_wal, which the standby requests again because it may be incomplete. hasLabel is set if
// backup_label exists.
func (d *Dir) nextWAL(control pg.ControlData, hasLabel bool) (pg.LSN, error) {
	at := control.CheckpointRedo
	if hasLabel {
		var err error
		if at, err = d.LabelStart(); err != nil {
			return 0, err
		}
	}
	entries, err := d.User.ReadDir(filepath.Join(d.Path, "pg_wal"))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return 0, err
	}
	size := int64(control.SegmentSize)
	segments := map[pg.LSN]string{}
	for _, entry := range entries {
		if file, err := pg.ParseWALFile(entry.Name()); err == nil && file.Kind == pg.WALSegment {
			segments[file.StartLSN(size)] = entry.Name()
		}
	}
	at -= at % pg.LSN(size)
	for {
		name, exists := segments[at+pg.LSN(size)]
		if !exists || !d.beginsAt(name, at+pg.LSN(size)) {
			return at, nil
		}
		at += pg.LSN(size)
	}
}

// beginsAt reports whether the first page of a segment has the address at. PostgreSQL recycles old segments under
// future names, so the name alone is not sufficient.
func (d *Dir) beginsAt(name string, at pg.LSN) bool {
	file, err := d.User.OpenRegular(filepath.Join(d.Path, "pg_wal", name))
	if err != nil {
		return false
	}
	defer file.Close()
	var header [16]byte // XLogPageHeaderData, up to the page's address
	_, err = file.ReadAt(header[:], 0)
	return err == nil && pg.LSN(binary.NativeEndian.Uint64(header[8:])) == at
}

// errIncomplete is returned for a data directory that lacks files, or shares them with another server.
var errIncomplete = errors.New("the data directory is incomplete")

// CheckPreseeded returns an error if the WAL directory or a tablespace of a pre-seeded data directory is missing, or is
// in use by another server on this host.
func (d *Dir) CheckPreseeded() error {
	if _, err := d.User.ReadDir(filepath.Join(d.Path, "pg_wal")); err != nil {
		return fmt.Errorf("%w: %w", errIncomplete, err)
	}
	if wal, err := d.User.Readlink(filepath.Join(d.Path, "pg_wal")); err == nil {
		if err := d.checkWAL(wal); err != nil {
			return err
		}
	}
	tsDirs, err := d.preseededTablespaces()
	if err != nil || len(tsDirs) == 0 {
		return err
	}
	used, err := d.usedOnHost(d.Path)
	if err != nil {
		return err
	}
	for _, tsDir := range tsDirs {
		if used[tsDir] {
			return fmt.Errorf("%w: another server on this host uses its tablespace %s", errIncomplete, tsDir)
		}
		switch empty, err := d.User.WithoutRoot().IsEmptyOrAbsent(tsDir); {
		case err != nil:
			return fmt.Errorf("%w: its tablespace %s cannot be read: %v", errIncomplete, tsDir, err)
		case empty:
			return fmt.Errorf("%w: its tablespace %s is empty", errIncomplete, tsDir)
		}
	}
	return nil
}

func (d *Dir) checkWAL(wal string) error {
	servers, err := guard.DataDirs()
	if err != nil {
		return err
	}
	for _, server := range servers {
		if other, err := d.User.Readlink(filepath.Join(server, "pg_wal")); filepath.Join(server, "pg_wal") == wal ||
			err == nil && other == wal {
			return fmt.Errorf("%w: its pg_wal points to %s, which the server in %s uses", errIncomplete, wal, server)
		}
	}
	return nil
}

// preseededTablespaces returns the tablespace directories. If tablespace_map exists, it takes precedence, because
// PostgreSQL recreates the symlinks from it.
func (d *Dir) preseededTablespaces() (tsDirs []string, err error) {
	text, exists, err := d.User.ReadFile(filepath.Join(d.Path, "tablespace_map"))
	if err != nil {
		return nil, err
	}
	if exists {
		for line := range strings.Lines(string(text)) {
			if _, tsDir, ok := strings.Cut(strings.TrimRight(line, "\n"), " "); ok {
				tsDirs = append(tsDirs, tsDir)
			}
		}
		return tsDirs, nil
	}
	links, err := TablespaceLinks(d.User, d.Path)
	return slices.Collect(maps.Values(links)), err
}

// UsePreseeded turns a stopped, pre-seeded data directory into this node's standby. The marker is written last, so an
// interrupted call must be repeated. If the directory was copied from a primary and needs no rewind, term is the term
// of the primary that the directory can follow. Otherwise term is zero.
func (d *Dir) UsePreseeded(generation, term uint64, control pg.ControlData) error {
	if err := d.SetSignalFile(filepath.Join(d.Path, StandbySignal), true); err != nil {
		return err
	}
	// These files belong to the source server.
	for _, name := range []string{"recovery.signal", "postmaster.pid"} {
		if err := RemoveIfExists(d.User, filepath.Join(d.Path, name)); err != nil {
			return err
		}
	}
	m := Marker{Cluster: d.Cluster, Node: d.Node, Generation: generation}
	if term != 0 {
		m.RewoundForTerm, m.RewoundState, m.RewoundCheckpoint = term, control.State, control.Checkpoint
	}
	return d.WriteMarker(d.Path, m)
}
