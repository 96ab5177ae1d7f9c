package datadir

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/history"
	"github.com/ramhq/ram/pg/instance/program"
)

// HistoryIn returns the history of the current timeline of the data directory dir. The control file shows a new
// timeline only after the first checkpoint on it, so the timeline of the minimum recovery point is considered too.
func (d *Dir) HistoryIn(ctx context.Context, dir string) (pg.TimelineHistory, error) {
	control, err := d.ReadControlIn(ctx, dir)
	if err != nil {
		return pg.TimelineHistory{}, err
	}
	return d.readHistory(dir, max(control.Timeline, control.MinRecoveryEndTimeline))
}

// readHistory is like history.Read, but returns an error if a timeline other than 1 has no history file.
func (d *Dir) readHistory(dir string, timeline pg.Timeline) (pg.TimelineHistory, error) {
	h, exists, err := history.Read(d.User, dir, timeline)
	if err == nil && !exists && timeline > 1 {
		return pg.TimelineHistory{}, fmt.Errorf("%s does not exist", history.Path(dir, timeline))
	}
	return h, err
}

// Diverged summarizes the WAL that the data directory dir has written since its history diverged from other. If the
// result has no transactions, that WAL can be discarded without loss.
func (d *Dir) Diverged(ctx context.Context, dir string, other pg.TimelineHistory) (pg.DivergedWAL, error) {
	own, err := d.HistoryIn(ctx, dir)
	if err != nil {
		return pg.DivergedWAL{}, err
	}
	fork, diverged := own.Fork(other)
	if !diverged {
		return pg.DivergedWAL{}, nil
	}
	dump := pg.WALDump{DivergedWAL: pg.DivergedWAL{Timeline: own.Timeline, From: fork.LSN}}
	for _, part := range own.After(fork) {
		if err := d.DumpWAL(ctx, dir, part, &dump); err != nil {
			return dump.DivergedWAL, err
		}
	}
	return dump.DivergedWAL, nil
}

// DumpWAL runs pg_waldump on one timeline, from the given position to the end of valid WAL, and adds the records to
// dump. It returns an error only if ctx is done or pg_waldump is missing.
func (d *Dir) DumpWAL(ctx context.Context, dir string, from pg.Switchpoint, dump *pg.WALDump) error {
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
	err := d.Run(ctx, program.Command{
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

// KeepWAL copies diverged WAL and the timeline history files from the data directory dir to a new directory next to
// Path, which ram never removes automatically. It does nothing if that WAL has already been preserved.
func (d *Dir) KeepWAL(ctx context.Context, dir string, wal pg.DivergedWAL, reason string) error {
	kept, err := d.Kept()
	if err != nil || slices.ContainsFunc(kept, func(k pg.KeptFiles) bool {
		return k.WAL != nil && k.WAL.Timeline == wal.Timeline && k.WAL.From == wal.From
	}) {
		return err
	}
	control, err := d.ReadControlIn(ctx, dir)
	if err != nil {
		return err
	}
	at := time.Now().UTC()
	path, err := d.freeName(d.Path+keptWAL, at)
	if err != nil {
		return err
	}
	unfinished := d.unfinishedWAL()
	if err := errors.Join(d.User.RemoveAll(unfinished), d.User.MakeDir(unfinished)); err != nil {
		return err
	}
	defer d.User.RemoveAll(unfinished)
	if err := d.copyWAL(dir, unfinished, wal, int64(control.SegmentSize)); err != nil {
		return fmt.Errorf("keep %s that only this node has: %w; free some space (ramctrl nodes clean %s deletes "+
			"previously kept files)", wal, err, d.Node)
	}
	if err := d.WriteMarker(unfinished, Marker{
		Cluster: d.Cluster, Node: d.Node, Removed: removedText(at, reason),
		Diverged: &wal,
	}); err != nil {
		return err
	}
	if err := d.User.Rename(unfinished, path); err != nil {
		return err
	}
	d.Logger.Warn().Str("path", path).Stringer("wal", wal).Uint32("timeline", uint32(wal.Timeline)).
		Stringer("from", wal.From).Stringer("to", wal.To).Str("reason", reason).Msg("kept WAL that only this node has")
	return d.User.SyncDir(filepath.Dir(path))
}

// unfinishedWAL is the staging directory of KeepWAL.
func (d *Dir) unfinishedWAL() string { return d.Path + keptWAL + "new" }

// copyWAL copies the segments that contain wal, and all timeline history files.
func (d *Dir) copyWAL(dir, to string, wal pg.DivergedWAL, segmentSize int64) error {
	entries, err := d.User.ReadDir(filepath.Join(dir, "pg_wal"))
	if err != nil {
		return err
	}
	for _, entry := range entries {
		file, err := pg.ParseWALFile(entry.Name())
		if err != nil {
			continue
		}
		begin := file.StartLSN(segmentSize)
		// PostgreSQL preallocates segments beyond the end of WAL.
		if file.Kind != pg.TimelineHistoryFile && (begin+pg.LSN(segmentSize) <= wal.From || begin > wal.To) {
			continue
		}
		if err := d.User.CopyFile(filepath.Join(dir, "pg_wal", entry.Name()), filepath.Join(to, entry.Name())); err != nil {
			return err
		}
	}
	return d.User.SyncDir(to)
}
