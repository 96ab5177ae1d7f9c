package architecture

import (
	"slices"
	"strings"
	"testing"
)

// reconcileFolders lists the folders of reconcile from the bottom up, as ARCHITECTURE.md does.
var reconcileFolders = []string{
	"state", "config", "routing", "backups", "nodeplan", "review", "failover", "operation", "planner", "source", "monitor",
	"reservation", "round", "agent", "leader", "sim", "reconciletest",
}

// The levels of packages alone would let two folders import each other, through different subpackages.
func TestLayeringFoldersOfReconcileImportOneWay(t *testing.T) {
	position := func(importPath string) (index int, inReconcile bool) {
		below, inReconcile := strings.CutPrefix(importPath, modulePath+"/reconcile/")
		folder, _, _ := strings.Cut(below, "/")
		return slices.Index(reconcileFolders, folder), inReconcile
	}
	for _, p := range listPackages(t) {
		from, inReconcile := position(p.ImportPath)
		if !inReconcile {
			continue
		}
		if from < 0 {
			t.Errorf("the folder of %s is not in reconcileFolders", p.name())
		}
		for _, imported := range p.Imports {
			if to, inReconcile := position(imported); inReconcile && to > from {
				t.Errorf("%s imports %s, whose folder is above its own", p.name(), imported)
			}
		}
	}
}
