package planner

import (
	"fmt"
	"slices"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/operation/adopt"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// hasNoData reports whether a node has none of the cluster's data yet, so that all its attributes can still change.
func hasNoData(rec *state.Record, node string) bool {
	return rec.Assignments[node].Role() == "" || rec.SystemID == 0
}

// dataDirBlocker returns why a node's data directory cannot be created at its path (S6), with the remedy. It is empty if the
// path is free or holds a standby that can be adopted.
func (d *cluster) dataDirBlocker(n spec.Node) string {
	data := d.obs.Nodes[n.Name].Report.Data
	if data.State == "" || data.State == pg.DirAbsent {
		// An empty state means that the path has not been inspected yet, or is unreadable.
		return ""
	}
	if existing := adopt.Existing(d.rec, d.desired); existing != nil {
		// An adoption is pending, so the directory must belong to the cluster that bootstrap.existing describes.
		return adopt.Mismatch(n, data, *existing)
	}
	if d.rec.SystemID == 0 || data.SystemID != d.rec.SystemID {
		return foreignData(n, d.obs.Nodes[n.Name].Report)
	}
	switch {
	case adopt.IsExternalStandby(d.desired, d.rec, d.obs, n.Name):
		return "" // it replicates, and is adopted in place
	case lacksMarker(data) && state.ExistingData(d.desired) != nil:
		return fmt.Sprintf("%s on node %s belongs to a standby that ramd did not create and that is not replicating "+
			"from this cluster: to have it adopted without cloning, start it as before, with the spec's host and "+
			"port of node %s in primary_conninfo; or move it away, and run ramctrl apply",
			state.DataDirName(n), n.Name, d.rec.Primary)
	}
	return fmt.Sprintf("%s on node %s holds a copy of this cluster's data that ramd did not create, and ram no "+
		"longer uses such copies: move it away, and run ramctrl apply", state.DataDirName(n), n.Name)
}

// lacksMarker reports whether a directory has no ram.json, and is not a base backup either.
func lacksMarker(data pg.DataDirectory) bool { return data.Generation == 0 && !data.BackupLabel }

// foreignData returns the blocker for a data directory that ramd did not create and must not touch (S6).
func foreignData(n spec.Node, r state.Report) string {
	if r.Data.State == pg.DirForeign {
		return fmt.Sprintf("%s on node %s is not empty and is not a PostgreSQL data directory: "+
			"empty it, or choose another data_dir, and run ramctrl apply", state.DataDirName(n), n.Name)
	}
	if r.Data.SystemID == 0 { // it is unknown for another major version
		return fmt.Sprintf("%s on node %s was created by PostgreSQL %d, which is not the cluster's version: move it away, "+
			"or choose another data_dir, and run ramctrl apply", state.DataDirName(n), n.Name, r.Data.Version)
	}
	return fmt.Sprintf("%s on node %s already holds a PostgreSQL cluster (system identifier %s): move it away, or "+
		"choose another data_dir, and run ramctrl apply", state.DataDirName(n), n.Name, r.Data.SystemID)
}

// wrongData returns the reason why ramd must not touch a node's data directory (S6), or an empty string when the data
// belongs to this cluster. id is the cluster's system identifier.
func wrongData(n spec.Node, view state.NodeView, id pg.SystemID) string {
	data := view.Report.Data
	switch {
	case data.State == pg.DirForeign, data.State == pg.DirCluster && (id == 0 || data.SystemID == 0):
		return foreignData(n, view.Report)
	case data.State == pg.DirCluster && data.SystemID != id:
		return fmt.Sprintf("node %s holds data of another PostgreSQL cluster (system identifier %s, this cluster "+
			"has %s): move that data away, then ramd clones the node", n.Name, data.SystemID, id)
	}
	return ""
}

// hasOtherSystem reports whether a node's data directory belongs to the inactive one of an upgrade's two systems. The
// node's agent converts or replaces such a directory.
func (d *cluster) hasOtherSystem(node string) bool {
	r := d.obs.Nodes[node].Report
	if d.rec.Upgrade == nil || r.Data.State != pg.DirCluster || r.Data.SystemID == d.rec.SystemID {
		return false
	}
	// The primary creates the new system before the leader can record its identifier.
	convertedHere := r.Upgrade.Progress != ""
	return d.rec.Assignments[node].Upgrade().Involves(r.Data.SystemID) || convertedHere
}

// sizeOnDataDisk returns a lower bound for the part of a server's databases that is on the disk of its data directory.
func sizeOnDataDisk(r state.Report) pg.Bytes { return max(r.Server.Size-usedByTablespaces(r), 0) }

// usedByTablespaces returns the used space of the disks that have a node's tablespaces, but not its data directory.
func usedByTablespaces(r state.Report) (used pg.Bytes) {
	for _, f := range r.FileSystems {
		if slices.Contains(f.Contents, state.UseTablespaces) && !slices.Contains(f.Contents, state.UseData) {
			used += f.Size - f.Free
		}
	}
	return used
}
