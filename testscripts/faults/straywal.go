package faults

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
)

// lineage is the history of a primary's timeline, as its history file describes it.
type lineage struct {
	pg.TimelineHistory
	segmentSize int64
	// abandoned are earlier timelines of the cluster that a restore has left. Their history files may be in pg_wal, because
	// the recovery has fetched them from the archive to choose the number of the next timeline.
	abandoned []pg.Timeline
}

// lineageOf reads the history of a primary.
func (c *Cluster) lineageOf(primary string) (l lineage, err error) {
	text, err := c.tryQuery(primary, `SELECT ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::int || ' ' ||
		pg_size_bytes(current_setting('wal_segment_size'))`)
	if err != nil {
		return lineage{}, err
	}
	if _, err := fmt.Sscan(text, &l.Timeline, &l.segmentSize); err != nil || l.Timeline == 1 {
		return l, err
	}
	file, err := os.ReadFile(filepath.Join(c.DataDir(primary), "pg_wal", l.Timeline.HistoryFileName()))
	if err != nil {
		return lineage{}, err
	}
	l.TimelineHistory, err = pg.ParseTimelineHistory(l.Timeline, string(file))
	return l, err
}

// excludes reports whether a file belongs to a timeline outside the history, or is a segment that begins after the
// history has left its timeline.
func (l lineage) excludes(file pg.WALFile) bool {
	if file.Kind == pg.TimelineHistoryFile {
		return !l.Contains(file.Timeline, 0) && !slices.Contains(l.abandoned, file.Timeline)
	}
	return !l.Contains(file.Timeline, file.StartLSN(l.segmentSize))
}

// checkNoStrayWAL returns an error if the pg_wal of a node has WAL or a history file that the lineage excludes.
func (c *Cluster) checkNoStrayWAL(l lineage, nodes ...string) error {
	var errs []error
	for _, node := range nodes {
		dir := filepath.Join(c.DataDir(node), "pg_wal")
		entries, err := os.ReadDir(dir)
		errs = append(errs, err)
		var stray []string
		for _, entry := range entries {
			file, err := pg.ParseWALFile(entry.Name())
			if err == nil && l.excludes(file) && !l.isBlank(filepath.Join(dir, entry.Name()), file) {
				stray = append(stray, entry.Name())
			}
		}
		if len(stray) > 0 {
			errs = append(errs, fmt.Errorf("the pg_wal of node %s has %q, outside the history %+v", node, stray, l.TimelineHistory))
		}
	}
	return errors.Join(errs...)
}

// isBlank reports whether a file in pg_wal describes no WAL: a history file that only reserves a number, or a segment of
// an ancestor that PostgreSQL has preallocated or recycled. A file that has vanished is blank too.
func (l lineage) isBlank(path string, file pg.WALFile) bool {
	content, err := os.Open(path)
	if err != nil {
		return errors.Is(err, fs.ErrNotExist)
	}
	defer content.Close()
	head, _ := io.ReadAll(io.LimitReader(content, pageSize))
	if file.Kind == pg.TimelineHistoryFile {
		entries, err := pg.ParseHistoryFile(file.Timeline, string(head))
		return err == nil && len(entries) == 0
	}
	const addressOffset = 8 // of xlp_pageaddr in a page header
	if !l.Contains(file.Timeline, 0) || len(head) < addressOffset+8 {
		return false
	}
	return pg.LSN(binary.NativeEndian.Uint64(head[addressOffset:])) != file.StartLSN(l.segmentSize)
}

// archivedWAL returns the WAL files of all systems in the directory of a repository, by name.
func archivedWAL(repository string) map[string]pg.WALFile {
	files := map[string]pg.WALFile{}
	_ = filepath.WalkDir(repository, func(path string, _ fs.DirEntry, _ error) error {
		name, _, _ := strings.Cut(filepath.Base(path), ".zst")
		if file, err := pg.ParseWALFile(name); err == nil && strings.Contains(path, "/wal/") {
			files[name] = file
		}
		return nil
	})
	return files
}
