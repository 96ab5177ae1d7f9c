package planner

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// sizingWarnings returns warnings about settings that are far too large or too small for the host of node n. It returns
// none for a host that was not checked, as in an offline plan.
func (d *reviewer) sizingWarnings(n spec.Node, host state.HostCheck) []string {
	if host.Memory == 0 {
		return nil
	}
	warnings := d.memoryWarnings(n, host.Memory)
	// A few idle workers too many do no harm.
	if cpus := d.desired.ResourcesOf(n).CPUs; cpus > 2*host.CPUs {
		warnings = append(warnings, fmt.Sprintf("resources has cpus = %d, but the host has %d: lower it", cpus, host.CPUs))
	}
	// The other half is for the data, and for WAL that slots or the archive retain beyond this soft limit.
	walSize := d.desired.MaxWALSize(n)
	if disk := d.walDiskSize(n, host); disk > 0 && walSize > disk/2 {
		warnings = append(warnings, fmt.Sprintf("max_wal_size = %s is more than half of the %s on the disk for WAL: "+
			"set a lower value in parameters", walSize, disk.Human()))
	}
	return warnings
}

// memoryWarnings compares the settings of node n with the memory of its host.
func (d *reviewer) memoryWarnings(n spec.Node, memory pg.Bytes) []string {
	if stated := d.desired.ResourcesOf(n).Memory; stated > 0 {
		// Validation has compared the parameters with the stated memory, and less than the host's may be deliberate.
		// The kernel reports somewhat less than the nominal size of a host.
		if stated <= memory+memory/4 {
			return nil
		}
		return []string{fmt.Sprintf("resources has memory = %s, but the host provides %s: lower it, "+
			"or PostgreSQL may run out of memory", stated, memory.Human())}
	}
	problems := d.desired.TooLargeFor(n, memory)
	// Nodes on loopback addresses share a developer's machine, whose memory is not meant for them.
	if !isLoopback(n.Host) {
		// Small settings are safe, so only the plan that introduces them has the warning.
		var known []spec.Problem
		if was, existed := nodesByName(d.rec.Spec)[n.Name]; existed {
			known = d.rec.Spec.TooSmallFor(was, memory)
		}
		if small := d.desired.TooSmallFor(n, memory); !slices.Equal(small, known) {
			problems = append(problems, small...)
		}
	}
	var warnings []string
	for _, p := range problems {
		warnings = append(warnings, p.Summary+": "+p.Detail)
	}
	return warnings
}

// walDiskSize returns the size of the file system that has the WAL of node n. For a node without a data directory, it
// returns the free space at that place. Zero means unknown.
func (d *reviewer) walDiskSize(n spec.Node, host state.HostCheck) pg.Bytes {
	if !host.Data.HasWALIn(d.desired.WALDirOf(n)) {
		return 0 // the WAL goes to a disk that has not been measured
	}
	for _, f := range d.obs.Nodes[n.Name].Report.FileSystems {
		if slices.Contains(f.Contents, state.UseWAL) {
			return f.Size
		}
	}
	if host.Data.State == pg.DirAbsent {
		return host.FreeSpace
	}
	return 0
}

func isLoopback(host string) bool {
	addr, err := netip.ParseAddr(host)
	return host == "localhost" || err == nil && addr.IsLoopback()
}
