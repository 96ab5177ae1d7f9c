package health

import (
	"fmt"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

const (
	// DiskSpace is a file system that is low on space or full. Its subject lists the contents of that file system.
	DiskSpace state.ConditionCode = "disk_space"
	// SessionTerminated is a node that has recently terminated a session whose temporary files filled a disk.
	SessionTerminated state.ConditionCode = "session_terminated"
)

var diskRules = []rule{
	{
		code: DiskSpace,
		meaning: "A disk is [low on space](monitoring.md#disk-space). It is an error once a disk of PostgreSQL is " +
			"full.",
		remedy: "The message lists what uses the space. Drop an unused slot, repair archiving, run `ramctrl nodes " +
			"clean`, or enlarge the disk. Never delete files in `pg_wal`.",
		onNode: checkSpace, failsNode: true, title: "is running out of disk space", kind: state.EventDisk,
		uncertain: isNearlyLow,
	},
	{
		code: "slow_disk",
		meaning: "A disk of PostgreSQL has needed 20 ms for a flush in three measurements, or 10 ms while another " +
			"node is four times as fast. ramd measures every 10 s while WAL is written. It is an error on the primary, " +
			"and on a standby for which commits must wait.",
		remedy: "Run the switchover that the message advises, if any; ram does not move the primary itself. Repair " +
			"the disk, raise its limits, or end the work that saturates it.",
		onNode: checkDiskSpeed, kind: state.EventDisk, delay: retryDelay, endDelay: retryDelay,
	},
	{
		code:    SessionTerminated,
		meaning: "Notice: ramd has terminated a session whose temporary files filled a disk.",
		remedy:  "Correct the statement, or [limit temporary files](monitoring.md#disk-space).",
		onNode:  checkTerminations,
	},
}

// isNearlyLow reports whether the free space is unknown or just above the threshold, around which it may fluctuate.
func isNearlyLow(n node) bool {
	disks := n.view.Report.FileSystems
	isNear := func(f state.FileSystem) bool { return f.WarnBelow() <= f.Free && f.Free <= f.WarnBelow()/4*5 }
	return len(disks) == 0 || slices.ContainsFunc(disks, isNear)
}

func checkSpace(n node) (found List) {
	for _, f := range n.view.Report.FileSystems {
		if f.Free >= f.WarnBelow() {
			continue
		}
		severity := state.Warning
		// Only a file system with PostgreSQL's files stops the server when it is full.
		if f.ForPostgres() && f.IsFull() {
			severity = state.Failure
		}
		var consumers, remedies []string
		for _, c := range n.spaceConsumers(f) {
			consumers = append(consumers, c.description)
			if c.remedy != "" {
				remedies = append(remedies, c.remedy)
			}
		}
		message := "only " + f.String()
		if len(consumers) > 0 {
			message += ": " + strings.Join(consumers, "; ")
		}
		remedies = append(remedies, "enlarge the disk, or delete other files (never those in pg_wal)")
		found = append(found, condition(severity, message, strings.Join(remedies, "; or ")).about(f.Uses())...)
	}
	return found
}

// consumer is a use of disk space, and the action that frees it, if there is a specific one.
type consumer struct{ description, remedy string }

// consumerDivisor sets the threshold for listing a consumer of space: 1/consumerDivisor of the file system.
const consumerDivisor = 20

// spaceConsumers lists the main consumers of space on a file system, according to the node's report.
func (n node) spaceConsumers(f state.FileSystem) (list []consumer) {
	server := n.view.Report.Server
	threshold := f.Size / consumerDivisor
	if slices.Contains(f.Contents, state.UseData) && server.Size > threshold {
		list = append(list, consumer{description: "the databases take " + server.Size.Human()})
	}
	wal := server.OldestWAL.Behind(server.LSN)
	if slices.Contains(f.Contents, state.UseWAL) && server.OldestWAL != 0 && wal > threshold {
		list = append(list, n.walConsumer(wal))
	}
	addUnreplicated := func(files string, size pg.Bytes, remedy string) {
		if size > min(threshold, pg.GB) {
			list = append(list, consumer{files + " take " + size.Human(), remedy})
		}
	}
	sessions := "ramctrl sessions --node " + n.name
	addUnreplicated("temporary files", f.Unreplicated.Temporary, "end the statement, which "+sessions+" shows")
	addUnreplicated("unlogged tables", f.Unreplicated.Unlogged, "truncate the unlogged tables")
	addUnreplicated("the spill files of logical decoding", f.Unreplicated.Spilled,
		"end the large transaction, which "+sessions+" shows")
	if len(f.OldDirectories) > 0 {
		list = append(list, consumer{
			"old data directories are kept: " + strings.Join(f.OldDirectories, ", "), "run ramctrl nodes clean " + n.name,
		})
	}
	return list
}

// walConsumer describes the WAL of a node, and names the replication slot or the archive that keeps most of it.
func (n node) walConsumer(wal pg.Bytes) consumer {
	r := n.view.Report
	var oldest pg.Slot
	var kept pg.Bytes
	for _, s := range slices.Concat(r.Server.Slots, r.Server.LogicalSlots) {
		if held := r.Server.HeldBy(s); held > kept {
			oldest = s
			kept = held
		}
	}
	text := "WAL takes " + wal.Human()
	// The archive or a slot is the cause only if it keeps more than half of the WAL. Otherwise the settings are.
	switch {
	case r.Archive != nil && r.Archive.Bytes > wal/2 && r.Archive.Bytes >= kept:
		text += fmt.Sprintf(", of which %s wait to be archived", r.Archive.Bytes.Human())
		if r.Archive.Failure != "" {
			text += " (" + r.Archive.Failure + ")"
		}
		return consumer{text, "repair the archive"}
	case kept > wal/2 && n.rec.Spec != nil:
		holder, remedy := describeSlot(n.rec.Spec, r, oldest)
		return consumer{fmt.Sprintf("%s, of which %s are kept by %s", text, kept.Human(), holder), remedy}
	}
	return consumer{text, "lower max_wal_size or wal_keep_size"}
}

func checkTerminations(n node) List {
	terminated := n.view.Report.Terminated
	if len(terminated) == 0 {
		return nil
	}
	action, reason := DescribeTermination(terminated[len(terminated)-1])
	return notice("it "+action+": "+reason, "") // each termination has its own event
}

// DescribeTermination returns what a node has done to a session, as a predicate, and the reason with its remedy.
func DescribeTermination(s state.TerminatedSession) (action, reason string) {
	action = fmt.Sprintf("has terminated a session of user %q in database %q (pid %d)", s.User, s.Database, s.PID)
	reason = fmt.Sprintf("its %s of temporary files filled the disk; correct the statement, which is in the server log, "+
		"or set temp_file_limit", s.Size.Human())
	return action, reason
}
