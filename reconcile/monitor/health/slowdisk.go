package health

import (
	"fmt"
	"slices"
	"time"

	"github.com/ramhq/ram/reconcile/state"
)

// fasterFactor is how many times faster a disk must be to count as better than another.
const fasterFactor = 4

// checkDiskSpeed reports the slow disks of a node. They are errors if commits wait for them.
func checkDiskSpeed(n node) (found List) {
	for _, disk := range n.view.Report.DiskSpeeds {
		// Half of the limit is usual for a rotating disk, but not beside much faster ones.
		isFaster := func(other node) bool { return other.isFasterThan(disk) }
		standsOut := disk.Sustained >= state.SlowFlush/2 && slices.ContainsFunc(n.reachable, isFaster)
		if disk.Sustained < state.SlowFlush && !standsOut {
			continue
		}
		f := state.FileSystem{Contents: disk.Contents}
		message := fmt.Sprintf("%s (%s) is slow: test flushes take %s",
			f.Name(), disk.Path, disk.Sustained.Round(time.Millisecond))
		found = append(found, n.slowDisk(disk, message).about(f.Uses())...)
	}
	return found
}

// slowDisk adds the severity and the remedy to the description of a slow disk.
func (n node) slowDisk(disk state.DiskSpeed, message string) List {
	const repair = "check the disk, its limits and its load"
	set := n.rec.Sync.Target()
	// prompt are the standbys that confirm commits faster than this disk could.
	prompt := slices.DeleteFunc(slices.Clone(set.Members), func(name string) bool {
		delaysWAL := func(own state.DiskSpeed) bool { return hasWAL(own) && !isFasterDisk(own, disk) }
		return !n.obs.ReceivesWAL(n.rec, name) || slices.ContainsFunc(n.obs.Nodes[name].Report.DiskSpeeds, delaysWAL)
	})
	if n.name != n.rec.Primary {
		if hasWAL(disk) && slices.Contains(set.Members, n.name) && len(prompt) < set.K {
			return failure(message+", and commits wait for it", repair)
		}
		return warning(message, repair)
	}
	for _, next := range n.reachable {
		// The commits of the next primary need standbys too, and must not wait for this disk again.
		others := slices.DeleteFunc(slices.Clone(prompt), func(name string) bool { return name == next.name })
		avoidsDisk := len(others) >= set.K || !hasWAL(disk)
		if avoidsDisk && next.isFasterThan(disk) && next.isCandidate() {
			return failure(message, "run ramctrl switchover --to "+next.name+", and then "+repair)
		}
	}
	return failure(message, repair+"; another primary would not help, because too few standbys have faster disks")
}

// isCandidate reports whether the node is a working standby that may become the primary.
func (n node) isCandidate() bool {
	declared, _ := n.rec.Spec.Node(n.name)
	return n.rec.Topology().MayPromote(declared) && n.obs.ReceivesWAL(n.rec, n.name)
}

// isFasterThan reports whether the node has measured its disks, and all are faster than a slow one.
func (n node) isFasterThan(slow state.DiskSpeed) bool {
	own := n.view.Report.DiskSpeeds
	return len(own) > 0 && !slices.ContainsFunc(own, func(d state.DiskSpeed) bool { return !isFasterDisk(d, slow) })
}

// isFasterDisk uses the latest measurement of d, because disks that slow down together are not measured together.
func isFasterDisk(d, slow state.DiskSpeed) bool {
	return d.Latest < state.SlowFlush/2 && d.Latest*fasterFactor <= slow.Sustained
}

func hasWAL(d state.DiskSpeed) bool { return slices.Contains(d.Contents, state.UseWAL) }
