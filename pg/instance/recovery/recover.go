package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/instance/history"
	"github.com/ramhq/ram/pg/instance/private"
	"github.com/ramhq/ram/pg/instance/session"
)

// The phases of a restore or verification, in order.
const (
	PhaseFetch   = "fetch"
	PhaseRecover = "recover"
	PhaseFlush   = "flush"
	PhasePages   = "pages"
	PhaseIndexes = "indexes"
)

// RecoveryProgress is the progress of a restore or verification.
type RecoveryProgress struct {
	Phase string `json:"phase"`
	// LSN is the position that the recovery has reached, or zero if it is not known.
	LSN pg.LSN `json:"lsn,omitzero"`
	// Done and Total count bytes in PhasePages and indexes in PhaseIndexes.
	Done  int64 `json:"done,omitempty"`
	Total int64 `json:"total,omitempty"`
	// History is the timeline whose history file the recovery has fetched last. An old cluster has hundreds of them, and
	// PostgreSQL fetches each before it replays.
	History pg.Timeline
	// Replayed is set once replay has ended. The checkpoint that follows reports no progress, and may take minutes.
	Replayed bool
}

// RecoveryOptions control the recovery of a base backup.
type RecoveryOptions struct {
	Target Target
	// RestoreCommand is PostgreSQL's restore_command. If it is empty, only the WAL in the backup is replayed.
	// PostgreSQL treats exit codes 1 to 125 as the end of WAL, so on any other failure the command must exit with a
	// code above 125 or by a signal.
	//
	// See https://www.postgresql.org/docs/current/continuous-archiving.html.
	RestoreCommand string
	// MinTimeline is the lowest number that the new timeline may have. Lower numbers are
	// reserved (see history.Reserve). Zero sets no limit.
	MinTimeline pg.Timeline
	// Backup becomes datadir.Recovered.Backup.
	Backup string
	// BackupEnded is the end time of the backup, according to the clock of its server. An earlier target time is
	// rejected, because PostgreSQL would stop at the first commit after the backup and report success. The zero value
	// disables this check.
	BackupEnded time.Time
	// AtLeast is a position that the recovery must reach, regardless of the target. Zero disables this check.
	AtLeast pg.LSN
	// Buffers, if not nil, returns the shared_buffers for a server that is about to replay WAL. A value below
	// private.DefaultBuffers is ignored.
	Buffers func() pg.Bytes `json:"-"`
	// Progress may be nil. It is never called concurrently.
	Progress func(RecoveryProgress) `json:"-"`
}

func (o RecoveryOptions) check() error {
	if err := o.Target.Check(); err != nil {
		return err
	}
	if o.Target.Kind == TargetTime && o.Target.Time.Before(o.BackupEnded) {
		return &TargetError{Target: o.Target, Early: true}
	}
	return nil
}

// recoverTo recovers a base backup to the target on a temporary server, promotes the server and
// shuts it down cleanly. Afterwards the directory is that of an ordinary primary on a new
// timeline. Nothing has been flushed to disk yet.
func (r *Recoverer) recoverTo(ctx context.Context, s *tempServer, o RecoveryOptions) (datadir.Recovered, error) {
	s.buffers = o.Buffers
	if err := s.deriveSettings(ctx); err != nil {
		return datadir.Recovered{}, err
	}
	if err := os.Remove(s.logFile()); err != nil && !errors.Is(err, os.ErrNotExist) {
		return datadir.Recovered{}, err
	}
	commit, missedTarget := r.promoteAtTarget(ctx, s, o.Target.settings(o.RestoreCommand), o.Target)
	if missedTarget != nil {
		// PostgreSQL misses a target at the very end of the WAL. Promote there, and check the position afterwards.
		atEnd := o.Target.mayBeAtEnd(missedTarget)
		if atEnd == nil {
			return datadir.Recovered{}, missedTarget
		}
		if _, err := r.promoteAtEnd(ctx, s, o.Target.Timeline); err != nil {
			return datadir.Recovered{}, missedTarget
		}
		commit = atEnd.Reached.Time
	}
	control, err := r.dir.Control.ReadIn(ctx, s.dir)
	if err != nil {
		return datadir.Recovered{}, err
	}
	// RecordRestore corrects the history file of the new timeline. That timeline begins exactly where recovery has
	// ended.
	h, err := history.RecordRestore(r.dir.User, s.dir, control.Timeline)
	if err != nil {
		return datadir.Recovered{}, err
	}
	end := h.Begin()
	// The WAL has really ended before the target.
	if missedTarget != nil && end < o.Target.LSN {
		return datadir.Recovered{}, missedTarget
	}
	done := datadir.Recovered{LSN: end, Timeline: control.Timeline, Time: commit}
	if done.LSN < o.AtLeast {
		return done, fmt.Errorf("%w: WAL ends at LSN %s, before %s; check that the archive has the missing WAL",
			ErrTarget, done.LSN, o.AtLeast)
	}
	first := done.Timeline
	if first < o.MinTimeline {
		if control, err = r.beginLaterTimeline(ctx, s, o.MinTimeline); err != nil {
			return done, err
		}
		done.Timeline = control.Timeline
	}
	return done, r.markForArchive(s.dir, control, first)
}

// keptSegments is the number of WAL segments that a checkpoint of a temporary server retains. Those of a new timeline
// have yet to be archived.
const keptSegments = 4

// maxReplayedWAL is the room that the choice of a node leaves for replayed WAL, which stays until a restartpoint.
const maxReplayedWAL = 256 * pg.MB

// deriveSettings replaces the server's settings with those that its data directory requires.
func (s *tempServer) deriveSettings(ctx context.Context) error {
	dir := s.r.dir
	control, err := dir.Control.ReadIn(ctx, s.dir)
	s.sources = private.Recovery{Major: dir.Major, Control: control, BackedUp: s.r.configuredIn(s.dir)}
	if s.own != nil {
		s.sources.Own, _ = private.Configured(*s.own)
	} else {
		s.sources.Own = s.r.configuredIn(dir.Path)
	}
	s.settings, s.segmentSize = s.sources.Settings(), control.SegmentSize
	if s.forReplay == nil {
		s.forReplay = map[string]string{} // shared with the copies of s
	}
	s.settings["wal_keep_size"] = (keptSegments * control.SegmentSize).String()
	// PostgreSQL does not start unless both limits are at least two segments.
	s.settings["min_wal_size"] = (2 * control.SegmentSize).String()
	s.settings["max_wal_size"] = max(maxReplayedWAL, 2*control.SegmentSize).String()
	return err
}

// configuredIn returns the settings of a data directory. It returns nil if the directory is of another major version,
// or they cannot be read: a backup may have a torn copy of a file, and the node's own directory may be damaged.
func (r *Recoverer) configuredIn(dataDir string) map[string]string {
	read := func(name string) string {
		text, _, _ := r.dir.User.ReadFile(filepath.Join(dataDir, name))
		return string(text)
	}
	if strings.TrimSpace(read("PG_VERSION")) != strconv.Itoa(r.dir.Major) {
		return nil
	}
	settings, _ := private.Configured(pg.ConfigFiles{Managed: read(datadir.ManagedConf), Auto: read(datadir.AutoConf)})
	return settings
}

// promoteAtTarget starts an archive recovery. PostgreSQL promotes itself at the target, and then the
// server is stopped. settings are those of the recovery, and apply only to this run. t is used only in errors. commit
// is the time of the last replayed commit, or zero.
func (r *Recoverer) promoteAtTarget(ctx context.Context, s *tempServer, settings map[string]string, t Target) (commit time.Time, err error) {
	if err := s.signalRecovery(); err != nil {
		return time.Time{}, err
	}
	// The copy keeps the recovery settings from applying to later starts.
	run := *s
	run.recovery = settings
	if err := r.promoteAndStop(ctx, s, &run); err != nil {
		if run.log != nil {
			err = cmp.Or(run.log.targetError(t), err)
		}
		return time.Time{}, fmt.Errorf("recover to %s: %w", t, err)
	}
	if err := s.removeSignals(); err != nil {
		return run.log.reached.Time, err
	}
	control, err := r.dir.Control.ReadIn(ctx, s.dir)
	if err != nil {
		return run.log.reached.Time, err
	}
	if control.State != "shut down" {
		return run.log.reached.Time, fmt.Errorf(
			"recover to %s: the data directory is %q and not \"shut down\" afterwards; see %s",
			t, control.State, run.logFile())
	}
	// Some releases leave the files of unlogged sequences filled with zeros at the end of recovery.
	err = r.dir.Sequences.ResetUnwritten(s.dir)
	return run.log.reached.Time, err
}

// promoteAndStop starts run, which is s with recovery settings, and stops it after the promotion.
func (r *Recoverer) promoteAndStop(ctx context.Context, s, run *tempServer) error {
	if err := run.start(ctx); err != nil {
		return err
	}
	r.dir.Failpoint("promoted")
	if s.afterRecovery == nil {
		return run.stop(ctx)
	}
	// A library may reject the statements of afterRecovery, as credcheck does with a password verifier.
	if len(s.forReplay) > 0 {
		if err := run.stop(ctx); err != nil {
			return err
		}
		run = s
		if err := run.start(ctx); err != nil {
			return err
		}
	}
	if err := s.afterRecovery(ctx, run); err != nil {
		return errors.Join(err, run.stop(ctx))
	}
	s.afterRecovery = nil // it is not repeated after it has succeeded once
	return run.stop(ctx)
}

// promoteAtEnd promotes a directory that has already replayed all WAL. A zero timeline means the directory's current
// timeline.
//
// PostgreSQL detects that it has reached TargetImmediate or TargetLSN only when it reads the next record, and a backup
// or archive may end just before that record. promoteAtEnd therefore sets no target, so that recovery simply ends at
// the end of WAL. PostgreSQL still fails if the WAL ends before the backup does.
func (r *Recoverer) promoteAtEnd(ctx context.Context, s *tempServer, timeline pg.Timeline) (commit time.Time, err error) {
	settings := map[string]string{"restore_command": "false", "recovery_target_timeline": "current"}
	if timeline != 0 {
		settings["recovery_target_timeline"] = strconv.FormatUint(uint64(timeline), 10)
	}
	return r.promoteAtTarget(ctx, s, settings, Target{})
}

// setSuperuserPassword creates or corrects pg.OwnSuperuser, so that ramd can log in. The backup may come from
// another cluster.
func (s *tempServer) setSuperuserPassword(ctx context.Context) error {
	conn, err := s.session(ctx, "")
	if err != nil {
		return err
	}
	defer conn.Close(context.WithoutCancel(ctx))
	_, err = session.OwnSuperuser(s.r.login().Password).Ensure(ctx, conn)
	return err
}

// beginLaterTimeline promotes the directory again, so that its timeline number is at least minTimeline. The lower
// numbers cannot be reserved before the first recovery, because a recovery to the latest timeline would follow the
// reserved timelines.
func (r *Recoverer) beginLaterTimeline(ctx context.Context, s *tempServer, minTimeline pg.Timeline) (pg.ControlData, error) {
	// Reserve writes placeholder history files, so that PostgreSQL skips the lower numbers.
	if err := history.Reserve(r.dir.User, s.dir, minTimeline); err != nil {
		return pg.ControlData{}, err
	}
	if _, err := r.promoteAtEnd(ctx, s, 0); err != nil {
		return pg.ControlData{}, err
	}
	control, err := r.dir.Control.ReadIn(ctx, s.dir)
	if err != nil {
		return control, err
	}
	if control.Timeline < minTimeline {
		return control, fmt.Errorf("the new timeline is %d, but must be %d or later", control.Timeline, minTimeline)
	}
	return control, nil
}

// flushTree flushes the file systems of a data directory, its WAL and its tablespaces to disk.
func (r *Recoverer) flushTree(dir string) error {
	systems, err := datadir.OpenFileSystems(r.dir.User, dir)
	if err != nil {
		return err
	}
	defer systems.Close()
	return systems.Flush()
}
