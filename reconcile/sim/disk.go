package sim

import (
	"cmp"
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

// major is the PostgreSQL version of every simulated server that has not been upgraded.
const major = 15

// walRecord is a WAL record with a unique id.
type walRecord struct {
	timeline pg.Timeline
	id       uint64
	at       time.Duration // when it was written
	kind     recordKind
	writer   string // the host
}

// timelineStart is a timeline and the number of records that precede it.
type timelineStart struct {
	timeline pg.Timeline
	at       int
}

// disk is a data directory. The zero value is an absent directory.
type disk struct {
	state      pg.DirState
	systemID   pg.SystemID
	version    int // zero stands for the constant major
	generation uint64
	wal        []walRecord
	flushed    int
	oldest     int // the number of removed records
	history    []timelineStart
	files      pg.ConfigFiles
	slots      map[string]*slot
	logical    logicalSlot
	// hasReplicationRole is set once the role that standbys connect as exists.
	hasReplicationRole bool

	// damaged is the position of an unreadable record, or zero. If a server start has truncated the WAL at that record,
	// beyondDamage is the previous end of WAL. It is cleared once the standby has received that much WAL again.
	damaged, beyondDamage int
	page                  pageDamage

	// lastStart identifies the latest postmaster, as rejoin.Host.Start does. hiddenStart is the start whose postmaster.opts
	// was removed, and trustedStart is as in datadir.Marker.
	lastStart, hiddenStart, trustedStart int64
	// hasStrayWAL is set if a server without a grant has written some of the WAL. Only the checks read it.
	hasStrayWAL bool

	// The remaining fields are as in pg.DataDirectory.
	controlState   string
	checkpoint     pg.LSN
	backupLabel    bool
	rewoundForTerm uint64
	rewinding      bool
	walLink        string
}

// fileSystemWith returns a 100 GB file system that contains the data, the WAL and ramd's directory.
func fileSystemWith(free pg.Bytes) state.FileSystem {
	return state.FileSystem{Contents: []state.DiskUse{state.UseData, state.UseWAL, state.UseRamd}, Size: 100 * pg.GB, Free: free}
}

// slot is a replication slot.
type slot struct {
	keeps int // the number of records before the oldest retained one
	lost  bool
}

// lsn returns the position after a number of records.
func lsn(records int) pg.LSN { return 0x400 + 0x40*pg.LSN(records) }

func (d *disk) timeline() pg.Timeline {
	if len(d.history) == 0 {
		return 0
	}
	return d.history[len(d.history)-1].timeline
}

// loseUnflushed removes the WAL that a crash loses. A walreceiver flushes a timeline before it requests the next one, so
// no standby is left on a timeline without the WAL that precedes it.
func (d *disk) loseUnflushed() {
	d.wal = slices.Clip(d.wal[:d.flushed])
	for n := len(d.history); n > 1 && d.history[n-1].at > d.flushed; n-- {
		d.history = slices.Clip(d.history[:n-1])
	}
}

// canConnect reports whether a walsender on up would serve a standby on d, even a diverged one.
func canConnect(d, up *disk) bool {
	hasTimeline := slices.ContainsFunc(up.history, func(b timelineStart) bool { return b.timeline == d.timeline() })
	if d.systemID != up.systemID || len(d.wal) < up.oldest || !hasTimeline {
		return false
	}
	isAhead := d.timeline() == up.timeline() && len(d.wal) > up.flushed
	return !isAhead
}

// canFollow reports whether a connected standby on d can continue with the WAL of up. Like PostgreSQL, it compares
// timelines and positions, not WAL contents.
func canFollow(d, up *disk) bool {
	if d.timeline() == up.timeline() {
		return len(d.wal) <= up.flushed
	}
	for i, b := range up.history[:len(up.history)-1] {
		if b.timeline == d.timeline() {
			return len(d.wal) <= up.history[i+1].at
		}
	}
	return false
}

// receive appends the upstream's WAL records up to position upTo.
func (d *disk) receive(up *disk, upTo int) {
	d.wal = append(d.wal, up.wal[len(d.wal):upTo]...)
	history := slices.Clone(up.history)
	for len(history) > 1 && history[len(history)-1].at >= len(d.wal) && history[len(history)-1].timeline != d.timeline() {
		history = history[:len(history)-1]
	}
	if len(d.wal) >= d.beyondDamage || history[len(history)-1].timeline != d.timeline() {
		d.beyondDamage = 0
	}
	d.history = history
}

// copyFrom replaces the WAL and the configuration files with those of another server.
func (d *disk) copyFrom(up *disk) {
	d.state = pg.DirCluster
	d.controlState = "in archive recovery"
	d.systemID = up.systemID
	d.version = up.version
	d.files = up.files
	d.hasReplicationRole = up.hasReplicationRole
	d.wal = slices.Clip(up.wal[:up.flushed])
	d.flushed = up.flushed
	d.oldest = up.oldest
	d.history = slices.Clip(up.history)
	d.damaged = 0
	d.beyondDamage = 0
	d.logical = logicalSlot{}
	d.lastStart, d.trustedStart = 0, 0
}

// removeOldWAL removes the WAL that no slot retains, as a checkpoint does.
func (d *disk) removeOldWAL() {
	keep := d.flushed
	for _, s := range d.slots {
		if !s.lost {
			keep = min(keep, s.keeps)
		}
	}
	d.oldest = max(d.oldest, keep)
}

// changeSlots drops and creates replication slots.
func (d *disk) changeSlots(drop, create []string) {
	if d.slots == nil {
		d.slots = map[string]*slot{}
	}
	for _, name := range drop {
		if delete(d.slots, name); name == consumerSlot.Name {
			d.logical = logicalSlot{}
		}
	}
	for _, name := range create {
		d.slots[name] = &slot{keeps: d.flushed}
	}
}

// reportedSlots returns the replication slots as pg_replication_slots would show them.
func (d *disk) reportedSlots() []pg.Slot {
	slots := slices.Grow([]pg.Slot(nil), len(d.slots))
	for name, s := range d.slots {
		if s.lost {
			slots = append(slots, pg.Slot{Name: name, WALStatus: "lost"})
		} else {
			slots = append(slots, pg.Slot{Name: name, RestartLSN: lsn(s.keeps), WALStatus: "reserved"})
		}
	}
	slices.SortFunc(slots, func(a, b pg.Slot) int { return cmp.Compare(a.Name, b.Name) })
	return slots
}

// dataDirectory returns the data directory as an agent observes it.
func (d *disk) dataDirectory() pg.DataDirectory {
	switch d.state {
	case "":
		return pg.DataDirectory{State: pg.DirAbsent}
	case pg.DirCluster:
		return pg.DataDirectory{
			State: pg.DirCluster, Version: cmp.Or(d.version, major), SystemID: d.systemID, Generation: d.generation, Timeline: d.timeline(),
			ControlState: d.controlState, Checkpoint: d.checkpoint, BackupLabel: d.backupLabel, Standby: d.files.Standby,
			RewoundForTerm: d.rewoundForTerm, Rewinding: d.rewinding, SegmentSize: segmentSize, WALLink: d.walLink,
		}
	}
	return pg.DataDirectory{State: d.state}
}
