package datadir

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/history"
	"github.com/ramhq/ram/pg/instance/program"
)

// WAL reads the WAL and the timeline history of a data directory. It modifies nothing.
type WAL struct {
	dir     *Location
	control *ControlFile
}

// HistoryIn returns the history of the current timeline of the data directory dir. The control file shows a new
// timeline only after the first checkpoint on it, so the timeline of the minimum recovery point is considered too.
func (w *WAL) HistoryIn(ctx context.Context, dir string) (pg.TimelineHistory, error) {
	control, err := w.control.ReadIn(ctx, dir)
	if err != nil {
		return pg.TimelineHistory{}, err
	}
	return w.readHistory(dir, max(control.Timeline, control.MinRecoveryEndTimeline))
}

// readHistory is like history.Read, but returns an error if a timeline other than 1 has no history file.
func (w *WAL) readHistory(dir string, timeline pg.Timeline) (pg.TimelineHistory, error) {
	h, exists, err := history.Read(w.dir.User, dir, timeline)
	if err != nil {
		return h, err
	}
	if !exists && timeline > 1 {
		return pg.TimelineHistory{}, fmt.Errorf("%s does not exist", history.Path(dir, timeline))
	}
	return h, nil
}

// Diverged summarizes the WAL that the data directory dir has written since its history diverged from other. If the
// result has no transactions, that WAL can be discarded without loss.
func (w *WAL) Diverged(ctx context.Context, dir string, other pg.TimelineHistory) (pg.DivergedWAL, error) {
	own, err := w.HistoryIn(ctx, dir)
	if err != nil {
		return pg.DivergedWAL{}, err
	}
	// diverged is false if the histories are identical or have nothing in common.
	fork, diverged := own.Fork(other)
	if !diverged {
		return pg.DivergedWAL{}, nil
	}
	return w.summarize(ctx, dir, own, fork.LSN)
}

// Since summarizes the WAL of the data directory from the given position on. It returns the errors of Open and Dump.
func (w *WAL) Since(ctx context.Context, from pg.LSN) (pg.DivergedWAL, error) {
	r, err := w.Open(ctx, from)
	if err != nil {
		return pg.DivergedWAL{}, err
	}
	defer r.Close()
	return w.summarize(ctx, w.dir.Path, r.History(), from)
}

func (w *WAL) summarize(ctx context.Context, dir string, own pg.TimelineHistory, from pg.LSN) (pg.DivergedWAL, error) {
	dump := pg.WALDump{DivergedWAL: pg.DivergedWAL{Timeline: own.Timeline, From: from}}
	for _, part := range own.After(pg.Switchpoint{LSN: from}) {
		if err := w.Dump(ctx, dir, part, &dump); err != nil {
			return dump.DivergedWAL, err
		}
	}
	return dump.DivergedWAL, nil
}

// Dump runs pg_waldump on one timeline, from the given position to the end of valid WAL, and adds the records to
// dump. It returns an error only if ctx is done or pg_waldump is missing.
func (w *WAL) Dump(ctx context.Context, dir string, from pg.Switchpoint, dump *pg.WALDump) error {
	in, out := io.Pipe()
	read := make(chan struct{})
	go func() {
		defer close(read)
		lines := bufio.NewScanner(in)
		for lines.Scan() {
			dump.Add(lines.Text())
		}
		_, _ = io.Copy(io.Discard, in) // the scanner stops at a very long line
	}()
	err := w.dir.Run(ctx, program.Command{
		Program: "pg_waldump", Env: []string{"TZ=UTC"}, Stdout: out,
		Args: []string{"-p", filepath.Join(dir, "pg_wal"), "-t", fmt.Sprint(from.Timeline), "-s", from.LSN.String()},
	})
	out.Close()
	<-read
	if ctx.Err() != nil || errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("read the WAL of %s: %w", dir, err)
	}
	return nil // pg_waldump always fails at the end of WAL, where no valid record follows
}

// Unarchived returns the number of WAL segments that the server has yet to archive.
func (w *WAL) Unarchived() (int, error) {
	entries, err := w.dir.User.ReadDir(filepath.Join(w.dir.Path, "pg_wal", "archive_status"))
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	waiting := 0
	for _, entry := range entries {
		if strings.HasSuffix(entry.Name(), ".ready") {
			waiting++
		}
	}
	return waiting, err
}

// labelStart finds the position in backup_label at which recovery begins.
var labelStart = regexp.MustCompile(`(?m)^START WAL LOCATION: (\S+) `)

// LabelStartIn returns the position at which recovery of the data directory dir begins according to backup_label, or zero if
// there is no such file. It returns an error if the file is unreadable or malformed.
func (w *WAL) LabelStartIn(dir string) (pg.LSN, error) {
	label, exists, err := w.dir.User.ReadFile(filepath.Join(dir, "backup_label"))
	if err != nil || !exists {
		return 0, err
	}
	match := labelStart.FindSubmatch(label)
	if match == nil {
		return 0, fmt.Errorf("%s/backup_label has no start WAL location", dir)
	}
	return pg.ParseLSN(string(match[1]))
}

// BeginsAt reports whether the first page of a segment has the address at. PostgreSQL recycles old segments under
// future names, so the name alone is not sufficient.
func (w *WAL) BeginsAt(name string, at pg.LSN) bool {
	file, err := w.dir.User.OpenRegular(filepath.Join(w.dir.Path, "pg_wal", name))
	if err != nil {
		return false
	}
	defer file.Close()
	var header [16]byte // XLogPageHeaderData, up to the page's address
	_, err = file.ReadAt(header[:], 0)
	return err == nil && pg.LSN(binary.NativeEndian.Uint64(header[8:])) == at
}
