package status

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

// diskWarnings describes each disk of a node that is low on space, its main consumers, and the latest session
// that has recently filled one.
func diskWarnings(node string, v state.NodeView) []string {
	var list []string
	for _, f := range v.Report.FileSystems {
		if !v.Reachable || f.Free >= f.WarnBelow() {
			continue
		}
		text := fmt.Sprintf("node %s: %s", node, f)
		if used := spaceConsumers(f, v.Report); len(used) > 0 {
			text += ": " + strings.Join(used, "; ")
		}
		list = append(list, text)
	}
	if terminated := v.Report.Terminated; v.Reachable && len(terminated) > 0 {
		e := terminationEvent(node, terminated[len(terminated)-1])
		list = append(list, e.Message+": "+e.Reason)
	}
	return list
}

func terminationEvent(node string, s state.TerminatedSession) state.Event {
	return state.Event{
		Kind: state.EventDisk, Severity: state.Warning, Node: node,
		Subject: fmt.Sprintf("process %d at %s", s.PID, s.At.UTC().Format(time.RFC3339)),
		Message: fmt.Sprintf("node %s has terminated a session of user %q in database %q (pid %d)", node, s.User, s.Database, s.PID),
		Reason: fmt.Sprintf("its %s of temporary files filled the disk; correct the statement, which is in the server log, "+
			"or set temp_file_limit", s.Size.Human()),
	}
}

// sessionsTerminated returns an event for each terminated session that has none yet.
func sessionsTerminated(rec *state.Record, obs state.Observed) (events []state.Event) {
	for _, node := range slices.Sorted(maps.Keys(obs.Nodes)) {
		view := obs.Nodes[node]
		for _, s := range view.Report.Terminated {
			e := terminationEvent(node, s)
			_, reported := rec.LastEventOf(func(old state.Event) bool { return old.Node == node && old.Subject == e.Subject })
			if view.Reachable && !reported {
				events = append(events, e)
			}
		}
	}
	return events
}

// diskFinding returns the state of a node's fullest disk: Failure if it is full, Warning if it is low on space, and
// Info if all disks have enough. The severity is empty if the state is unknown. It is also empty while the free space
// is just above the warning threshold, so that small fluctuations do not cause events.
func diskFinding(r state.Report) (severity state.Severity, reason string) {
	if len(r.FileSystems) == 0 {
		return "", ""
	}
	// Choose the disk with the least free space relative to its threshold.
	fullest := slices.MinFunc(r.FileSystems, func(a, b state.FileSystem) int {
		return cmp.Compare(float64(a.Free)/float64(a.WarnBelow()), float64(b.Free)/float64(b.WarnBelow()))
	})
	reason = strings.Join(append([]string{fullest.String()}, spaceConsumers(fullest, r)...), "; ")
	switch {
	case fullest.IsFull():
		return state.Failure, reason
	case fullest.Free < fullest.WarnBelow():
		return state.Warning, reason
	case fullest.Free > fullest.WarnBelow()/4*5:
		return state.Info, ""
	}
	return "", ""
}

// consumerDivisor sets the threshold for listing a consumer of space: 1/consumerDivisor of the file system.
const consumerDivisor = 20

// spaceConsumers lists the main consumers of space on a file system, according to the node's report.
func spaceConsumers(f state.FileSystem, r state.Report) []string {
	var list []string
	if slices.Contains(f.Contents, state.UseData) && r.Server.Size > f.Size/consumerDivisor {
		list = append(list, fmt.Sprintf("the databases take %s", r.Server.Size.Human()))
	}
	if wal := r.Server.OldestWAL.Behind(r.Server.LSN); slices.Contains(f.Contents, state.UseWAL) &&
		r.Server.OldestWAL != 0 && wal > f.Size/consumerDivisor {
		list = append(list, fmt.Sprintf("WAL takes %s%s", wal.Human(), walRetentionReason(r, wal)))
	}
	addUnreplicated := func(files string, size pg.Bytes) {
		if size > min(f.Size/consumerDivisor, pg.GB) {
			list = append(list, files+" take "+size.Human())
		}
	}
	addUnreplicated("temporary files", f.Unreplicated.Temporary)
	addUnreplicated("unlogged tables", f.Unreplicated.Unlogged)
	addUnreplicated("the spill files of logical decoding", f.Unreplicated.Spilled)
	if len(f.OldDirectories) > 0 {
		list = append(list, "old data directories are kept: "+strings.Join(f.OldDirectories, ", "))
	}
	return list
}

// walRetentionReason names the replication slot, or the archive, that keeps most of the WAL; it is empty if neither does.
func walRetentionReason(r state.Report, wal pg.Bytes) string {
	var oldest pg.Slot
	for _, s := range slices.Concat(r.Server.Slots, r.Server.LogicalSlots) {
		if s.RestartLSN != 0 && (oldest.RestartLSN == 0 || s.RestartLSN < oldest.RestartLSN) {
			oldest = s
		}
	}
	kept := pg.Bytes(0)
	if oldest.RestartLSN != 0 {
		kept = oldest.RestartLSN.Behind(r.Server.LSN)
	}
	switch {
	case r.Archive != nil && r.Archive.Bytes > wal/2 && r.Archive.Bytes >= kept:
		text := fmt.Sprintf(", of which %s wait to be archived", r.Archive.Bytes.Human())
		if r.Archive.Failure != "" {
			text += " (" + r.Archive.Failure + ")"
		}
		return text
	case kept > wal/2:
		if !oldest.Active {
			return fmt.Sprintf(", of which replication slot %s keeps %s, and nothing is connected to it", oldest.Name, kept.Human())
		}
		return fmt.Sprintf(", of which replication slot %s keeps %s", oldest.Name, kept.Human())
	}
	return ""
}
