package instance

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/strictjson"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/instance/history"
)

// History records starts and promotions in ramd's directory, and inspects the timelines and WAL of the data directory.
// Its methods return an error if a file cannot be read or written.
type History struct {
	*installation
	process *Process
}

const launchFile = "launched.json"

// launch records the assignment for which the server was last started or promoted. An assignment is the desired state
// that the leader issues to a node, and Serial is its version. The leader permits each start or promotion of a primary
// only once, and identifies the permit by that serial.
type launch struct {
	Serial uint64 `json:"serial"`
	// Promoted is the process ID of the postmaster that was running at the time, as in a promotion; zero for none.
	Promoted int `json:"promoted,omitempty"`
	// Timeline is the timeline that the last promotion was expected to create, and Generation is the generation of the
	// data directory at that time.
	Timeline   pg.Timeline `json:"timeline,omitempty"`
	Generation uint64      `json:"generation,omitempty"`
	// StandbyTimeline is the timeline on which the server was last seen as a standby, since the last
	// promotion.
	StandbyTimeline pg.Timeline `json:"standby_timeline,omitempty"`
}

// RecordStart durably records the serial (version) of the assignment for which the server is being started or promoted,
// and the timeline that the promotion creates. The timeline is zero if the server was never promoted.
func (hist *History) RecordStart(serial uint64, timeline pg.Timeline) error {
	pid, _ := hist.process.postmaster()
	mark, _, err := datadir.ReadMarker(hist.dir.User, hist.cfg.DataDir)
	if err != nil {
		return fmt.Errorf("record the start or promotion: %w", err)
	}
	err = hist.dir.State.Write(launchFile, launch{Serial: serial, Promoted: pid, Timeline: timeline, Generation: mark.Generation})
	if err != nil {
		return fmt.Errorf("record the start or promotion: %w", err)
	}
	return nil
}

// readLaunch reads launchFile, and leaves l unchanged if the file is missing. It replaces a damaged file with an empty
// record. The replacement is as safe as the loss of the file: after a cold start (a new ramd process, whose disks may
// come from a snapshot), no earlier permit is valid.
func (in *installation) readLaunch(l *launch) error {
	_, err := in.dir.State.Read(launchFile, l)
	if !errors.Is(err, strictjson.ErrDamaged) {
		return err
	}
	in.logger.Warn().Str("file", launchFile).Msg("replacing a damaged state file; check the disk")
	*l = launch{}
	return in.dir.State.Write(launchFile, *l)
}

// RecordStandby durably records that the server is running as a standby on timeline. Until the next RecordStart, a
// later timeline indicates a manual promotion; see PromotedManually.
func (hist *History) RecordStandby(timeline pg.Timeline) error {
	var l launch
	if err := hist.readLaunch(&l); err != nil {
		return err
	}
	if l.StandbyTimeline == timeline {
		return nil
	}
	l.StandbyTimeline = timeline
	return hist.dir.State.Write(launchFile, l)
}

// ForgetTimelines durably discards the timelines recorded by RecordStart and RecordStandby. Call it after a major
// upgrade, which resets the timeline to 1.
func (hist *History) ForgetTimelines() error {
	var l launch
	if err := hist.readLaunch(&l); err != nil {
		return err
	}
	if l.Timeline == 0 && l.StandbyTimeline == 0 {
		return nil
	}
	return hist.dir.State.Write(launchFile, launch{Serial: l.Serial})
}

// PromotedManually reports whether the server was promoted manually rather than by ramd. If so, it also returns the
// history of the resulting timeline.
func (hist *History) PromotedManually(ctx context.Context) (pg.TimelineHistory, bool, error) {
	var l launch
	if err := hist.readLaunch(&l); err != nil {
		return pg.TimelineHistory{}, false, err
	}
	if l.StandbyTimeline == 0 {
		return pg.TimelineHistory{}, false, nil // the server has not been seen as a standby since the last RecordStart
	}
	h, err := hist.dir.WAL.HistoryIn(ctx, hist.cfg.DataDir)
	return h, err == nil && h.Timeline > l.StandbyTimeline, err
}

// Granted reports whether ramd has started or promoted the given generation of the data directory as a primary, and has
// not seen it run as a standby since.
func (hist *History) Granted(generation uint64) (bool, error) {
	var l launch
	if err := hist.readLaunch(&l); err != nil {
		return false, fmt.Errorf("read the record of the last start: %w", err)
	}
	return l.Serial != 0 && l.Generation == generation && l.StandbyTimeline == 0, nil
}

// DumpWAL reads the WAL of the data directory; see datadir.WAL.Dump.
func (hist *History) DumpWAL(ctx context.Context, from pg.Switchpoint, dump *pg.WALDump) error {
	return hist.dir.WAL.Dump(ctx, hist.cfg.DataDir, from, dump)
}

// LastStart returns the serial last recorded by RecordStart, and the process ID of the postmaster at that time. Both
// are zero if nothing has been recorded.
func (hist *History) LastStart() (serial uint64, promoted int, err error) {
	var l launch
	if err := hist.readLaunch(&l); err != nil {
		return 0, 0, fmt.Errorf("read the record of the last start: %w", err)
	}
	return l.Serial, l.Promoted, nil
}

// ForgetStarts discards what RecordStart has recorded. It is for a node that has left its Raft group and retired its data:
// the next group may issue lower serials.
func (hist *History) ForgetStarts() error { return hist.dir.State.Write(launchFile, launch{}) }

// ReserveTimelines ensures that the next promotion creates timeline next or a later one; see history.Reserve.
func (hist *History) ReserveTimelines(next pg.Timeline) error {
	return history.Reserve(hist.dir.User, hist.cfg.DataDir, next)
}

// undoPromotion turns a stopped server whose promotion was interrupted back into a standby, so that it can be promoted
// again. On every server, it also removes the history files of unreached timelines; see history.RemoveUnfollowed.
//
// PostgreSQL removes standby.signal before it switches to the new timeline (StartupXLOG, versions 13 to 18). A server
// that exited between these two steps would start as a primary on the old timeline, and its WAL would diverge from that
// of other servers on that timeline.
func (p *Process) undoPromotion(ctx context.Context) error {
	dir := p.cfg.DataDir
	control, err := p.dir.Control.Read(ctx)
	if err != nil {
		return err
	}
	mark, _, err := datadir.ReadMarker(p.dir.User, dir)
	if err != nil {
		return err
	}
	var last launch
	if err := p.readLaunch(&last); err != nil {
		return err
	}
	// The record of a promotion does not apply to a data directory that has been replaced since.
	promoted := last.Timeline != 0 && last.Generation == mark.Generation
	// Once the new timeline has begun, it appears in the control file, and crash recovery continues on it.
	begun := promoted && max(control.Timeline, control.MinRecoveryEndTimeline) >= last.Timeline
	if control.InRecovery() && !begun {
		// Only the files of the server's own promotion are removed. Any other files of that timeline came from the
		// archive, and a new clone may need them.
		if promoted {
			if err := history.Remove(p.dir.User, dir, last.Timeline); err != nil {
				return err
			}
		}
		if err := p.dir.Conf.SetSignalFile(filepath.Join(dir, datadir.StandbySignal), true); err != nil {
			return err
		}
	}
	return history.RemoveUnfollowed(p.dir.User, dir, max(control.Timeline, control.MinRecoveryEndTimeline))
}
