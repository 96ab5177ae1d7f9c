package standby

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/instance/history"
)

// RewindOptions are the options of Rewind. Compare and Follow use some of them.
type RewindOptions struct {
	// Source has the host and port of the primary, and any other libpq option except the password. The role and
	// database are chosen automatically; see session.LoginCache.
	Source   pg.Conninfo
	Password string
	// Generation is the generation of the data directory, which a rewind does not change.
	Generation uint64
	// Term is the term of the primary. If it is not zero, it is written into the marker, and a directory that was
	// already rewound for this term is not modified.
	Term uint64
	// RestoreWAL lets pg_rewind fetch missing WAL with the restore_command of the directory's
	// configuration.
	RestoreWAL bool
	// CheckWAL may be nil. A rewound directory that does not pass it must be re-cloned.
	CheckWAL WALCheck `json:"-"`
	// OpenArchived opens a segment in the archive, for CheckWAL. It is nil if there is no archive.
	OpenArchived func(ctx context.Context, name string) (*os.File, error) `json:"-"`
	// KeepWAL, if not empty, makes Rewind preserve diverged WAL next to the data directory, provided that the WAL
	// contains transactions. The value is recorded as the reason.
	KeepWAL string
	// Progress is called periodically with the number of copied bytes and the total. It may be nil.
	Progress func(done, total pg.Bytes) `json:"-"`
}

// ErrRewindImpossible is returned when a rewind can never succeed. The node must be re-cloned.
var ErrRewindImpossible = errors.New("the data directory cannot be rewound and must be re-cloned")

// Rewind resynchronizes the data directory of a stopped primary with the primary that has replaced it, using pg_rewind.
// A crashed server is recovered first. Afterwards the directory has this node's marker and configuration and a
// standby.signal.
//
// The caller must have established with Compare that the directory cannot follow unchanged, and that this server wrote
// the last checkpoint that both servers have (S11). pg_rewind copies only the pages that WAL records name, and a page
// that is still dirty from replay takes hints without any record.
//
// It returns ErrRewindImpossible if the caller must clone instead, and datadir.ErrWrongSystem if the primary belongs to
// another cluster. Any other error may be retried. If pg_rewind is interrupted while copying, no server may be started
// on the directory: Inspect reports it as Rewinding until Clone replaces it.
//
// See https://www.postgresql.org/docs/current/app-pgrewind.html.
func Rewind(ctx context.Context, d *datadir.Dir, o RewindOptions) error {
	return d.Change(func() error { return dir{d}.rewind(ctx, o) })
}

func (d dir) rewind(ctx context.Context, o RewindOptions) error {
	if done, err := d.checkRewindable(ctx, o); done || err != nil {
		return err
	}
	lock, err := datadir.Lock(d.User, d.Path) // a guard takes the same lock, so no server can start meanwhile
	if err != nil {
		return err
	}
	defer lock.Close()
	source, err := d.readRewindSource(ctx, o)
	if err != nil {
		return fmt.Errorf("rewind: %w", err)
	}
	o.Source = maps.Clone(o.Source)
	o.Source["user"], o.Source["dbname"] = source.role, source.database
	files, err := d.Conf.Read()
	if err != nil {
		return err
	}
	before, _, err := datadir.ReadMarker(d.User, d.Path)
	if err != nil {
		return err
	}
	// pg_rewind replaces this node's certificate, log directory, configuration and marker with those of the primary.
	// Preserve and End put them back.
	if err := d.Certificate.Save(files); err != nil {
		return err
	}
	return d.Log.Preserve(files, func() error {
		if err := d.rewindTo(ctx, o, source, files); err != nil {
			return fmt.Errorf("rewind to %s: %w", o.Source.Redacted(), err)
		}
		return d.Rewind.End(ctx, o.Generation, o.Term, files, before.Tablespaces)
	})
}

// checkRewindable reports whether the directory was rewound for this term already.
func (d dir) checkRewindable(ctx context.Context, o RewindOptions) (done bool, err error) {
	if err := errors.Join(d.CheckStopped(), d.State.Prepare()); err != nil {
		return false, err
	}
	current, err := d.Read(ctx)
	switch {
	case err != nil:
		return false, err
	case current.State != pg.DirCluster:
		return false, fmt.Errorf("%w: there is no data directory at %s", ErrRewindImpossible, d.Path)
	case current.Rewinding:
		return false, fmt.Errorf("%w: %w", ErrRewindImpossible, datadir.ErrRewinding)
	}
	rewoundForThisTerm := o.Term != 0 && current.RewoundForTerm == o.Term
	return rewoundForThisTerm && current.Standby && current.Generation == o.Generation, nil
}

// rewindTo makes the directory able to follow the source, running pg_rewind only if necessary.
func (d dir) rewindTo(ctx context.Context, o RewindOptions, source rewindSource, files pg.ConfigFiles) error {
	control, err := d.Control.Read(ctx)
	if err != nil {
		return err
	}
	if err := source.checkSystem(o, control); err != nil {
		return err
	}
	if control.InRecovery() {
		return fmt.Errorf("%w: it belongs to a standby", ErrRewindImpossible)
	}
	timeline := max(control.Timeline, control.MinRecoveryEndTimeline)
	if timeline == source.timeline {
		// pg_rewind compares only the numbers of timelines, and would change nothing.
		return fmt.Errorf("%w: its timeline %d has the same number as the primary's", ErrRewindImpossible, timeline)
	}
	if err := d.keepDiverged(ctx, o, source); err != nil {
		return err
	}
	fork, err := d.findFork(source, timeline)
	if err != nil {
		return err
	}
	if err := d.checkWALSpace(ctx, o); err != nil {
		return err
	}
	if err := d.checkReachesSwitchpoint(ctx, source, control, timeline); err != nil {
		return err
	}
	if err := d.prepareBothServers(ctx, o, control); err != nil {
		return err
	}
	// Keep the segments before the fork open, so that they can be written back if pg_rewind removes them.
	wal, err := d.openRewindWAL(source, fork, control.SegmentSize)
	if err != nil {
		return err
	}
	defer wal.close()
	if err := d.Rewind.Begin(o.Generation, o.Term, control.SystemID); err != nil {
		return fmt.Errorf("record the start of the rewind: %w", err)
	}
	d.Failpoint("rewind recorded")
	// pg_rewind fails on read-only files and on symbolic links.
	if err := d.Certificate.Remove(files); err != nil {
		return errors.Join(err, d.cancelRewind(files))
	}
	saved, err := d.Kept.SaveForeign(source.entries)
	if err != nil {
		// A clone keeps those files without reading or copying them.
		return errors.Join(fmt.Errorf("%w: %w", ErrRewindImpossible, err), d.cancelRewind(files))
	}
	err = d.runRewind(ctx, o, files, wal)
	if err := d.Kept.Discard(saved); err != nil {
		d.Logger.Warn().Err(err).Str("path", saved).Msg("could not sort the saved files; retrying once the standby works")
	}
	return err
}

// findFork returns the position at which the directory left the primary's history. It returns ErrRewindImpossible if
// pg_rewind would keep WAL that the primary lacks. pg_rewind takes the first switchpoint in which the two history files
// differ for the point of divergence, even if a later entry has a lower one.
func (d dir) findFork(source rewindSource, timeline pg.Timeline) (pg.LSN, error) {
	text, _, err := d.User.ReadFile(history.Path(d.Path, timeline))
	if err != nil {
		return 0, err
	}
	own, ownErr := pg.ParseHistoryFile(timeline, string(text))
	theirs, err := pg.ParseHistoryFile(source.timeline, source.historyFile)
	if err = errors.Join(ownErr, err); err != nil {
		return 0, fmt.Errorf("%w: %w", ErrRewindImpossible, err)
	}
	listed, _ := listedHistory(own, timeline).Fork(listedHistory(theirs, source.timeline))
	fork, _ := own.History(timeline).Fork(source.history)
	if fork.LSN < listed.LSN {
		return 0, fmt.Errorf("%w: it left the primary's history at %s, but pg_rewind would return only to %s",
			ErrRewindImpossible, fork.LSN, listed.LSN)
	}
	return fork.LSN, nil
}

// listedHistory returns the history of a timeline as pg_rewind reads it.
func listedHistory(f pg.HistoryFile, timeline pg.Timeline) pg.TimelineHistory {
	h := pg.TimelineHistory{Timeline: timeline}
	for _, e := range f {
		h.Ancestors = append(h.Ancestors, e.Switchpoint)
	}
	return h
}

// keepDiverged preserves the WAL that the primary lacks, if that WAL contains transactions. keepDiverged must precede
// crash recovery, which may remove old WAL.
func (d dir) keepDiverged(ctx context.Context, o RewindOptions, source rewindSource) error {
	if o.KeepWAL == "" {
		return nil
	}
	wal, err := d.WAL.Diverged(ctx, d.Path, source.history)
	if err != nil || wal.Transactions == 0 {
		return err
	}
	return d.Kept.AddWAL(ctx, d.Path, wal, o.KeepWAL)
}

// prepareBothServers performs the primary's checkpoint and the directory's recovery, if they are needed.
func (d dir) prepareBothServers(ctx context.Context, o RewindOptions, control pg.ControlData) error {
	// Each may write all of shared_buffers, on a different host.
	checkpointed := make(chan error, 1)
	go func() { checkpointed <- d.prepareRewindSource(ctx, o) }()
	var err error
	if control.State != "shut down" {
		err = d.recoverSingleUser(ctx, control)
	}
	return errors.Join(err, <-checkpointed)
}

// checkReachesSwitchpoint returns ErrRewindImpossible if the WAL that the server has written while it ran ends before
// the primary has left its timeline, as after the return to a snapshot. pg_rewind undoes only records beyond the
// switchpoint, and reports success if there are none.
//
// The check must precede the recovery. That writes checkpoints which no other server has, and one of them can have the
// position of one of the cluster's.
func (d dir) checkReachesSwitchpoint(
	ctx context.Context, source rewindSource, control pg.ControlData, timeline pg.Timeline,
) error {
	left, hasLeft := source.history.Switchpoint(timeline)
	if !hasLeft || control.Checkpoint >= left {
		return nil
	}
	end := control.Checkpoint // a shutdown checkpoint that differs from the primary's record
	if control.State != "shut down" {
		var err error
		if _, end, err = d.WAL.End(ctx); err != nil {
			return err
		}
	}
	if end < left {
		return fmt.Errorf("%w: its WAL ends at %s, before %s where the primary left timeline %d", ErrRewindImpossible,
			end, left, timeline)
	}
	return nil
}
