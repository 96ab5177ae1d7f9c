// Package extraction decides where a table, schema or database is recovered from a backup. An extraction is a job, which
// the core schedules like any other, so the package has no hooks.
package extraction

import (
	"cmp"
	"fmt"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/backups"
	"github.com/ramhq/ram/reconcile/state"
)

// Place chooses the node and the disk limit of an extraction from a backup of size bytes. node and limit are the
// operator's choices, or zero. The default node is a standby, if one has enough space. The default limit is half of the
// node's free space, because the node's PostgreSQL server uses the same disk.
//
// It returns an error if the node is unknown, unreachable or a witness, or if the limit exceeds the free space. The
// backup may exceed the limit, because a node with FUSE restores only a part of it.
func Place(rec *state.Record, obs state.Observed, size pg.Bytes, node string, limit pg.Bytes) (string, pg.Bytes, error) {
	if node == "" {
		var err error
		// The default limit is half of the free space, so the node needs twice the size.
		node, err = backups.VerifyNode(rec, obs, state.CatalogBackup{ID: "the files", Size: cmp.Or(limit, 2*size)})
		if err != nil && limit == 0 {
			// No node has room for the whole backup.
			node, err = backups.VerifyNode(rec, obs, state.CatalogBackup{ID: "the files"})
		}
		if err != nil {
			return "", 0, fmt.Errorf("%w; free some space, or set --node and --disk-limit", err)
		}
	}
	v := obs.Nodes[node]
	if n, known := rec.Spec.Node(node); !known || !n.HasData() || !v.Reachable {
		return "", 0, fmt.Errorf("node %q holds no data, or its ramd is unreachable: choose another node", node)
	}
	limit = cmp.Or(limit, v.Report.FreeSpace/2)
	if limit > v.Report.FreeSpace {
		return "", 0, fmt.Errorf("node %s has only %s of free disk space: lower --disk-limit, or choose another node",
			node, v.Report.FreeSpace.Human())
	}
	return node, limit, nil
}

// SpaceWarnings returns a warning for each reachable data node whose disk may be too small for a loaded copy of up to
// size bytes. Every node stores the copy, and about as much WAL.
func SpaceWarnings(rec *state.Record, obs state.Observed, size pg.Bytes) (warnings []string) {
	for _, n := range rec.DataNodes() {
		if v := obs.Nodes[n.Name]; v.Reachable && size > v.Report.FreeSpace/2 {
			warnings = append(warnings, fmt.Sprintf("a copy of more than %s may fill the disk of node %s with its WAL",
				(v.Report.FreeSpace/2).Human(), n.Name))
		}
	}
	return warnings
}
