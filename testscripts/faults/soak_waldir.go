package faults

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// walDirNames are the directories that the step wal-dir uses. They are on each node's DataDisk, so that the faults of
// that disk, such as a return to a snapshot, include the WAL.
var walDirNames = []string{"wal-1", "wal-2"}

func (s *soak) makeWALDirs(node string) {
	for _, name := range walDirNames {
		s.makeServerDir(filepath.Join(s.DiskDir(node, DataDisk), name))
	}
}

// changeWALDir sets, changes or removes wal_dir. The later steps and rounds run with the new value.
func (s *soak) changeWALDir(_ string, pick uint64) {
	s.walDir = oneOf(pick, cluster.Except(append([]string{""}, walDirNames...), s.walDir)...)
	s.changeSpec()
}

// walDirOf returns the wal_dir of a data node, or an empty string.
func (s *soak) walDirOf(node string) string {
	if s.walDir == "" {
		return ""
	}
	return filepath.Join(s.DiskDir(node, DataDisk), s.walDir)
}

// addWALDirs adds wal_dir to the data nodes of a spec.
func (s *soak) addWALDirs(spec *cluster.Spec) {
	if s.walDir == "" {
		return
	}
	spec.Node = maps.Clone(spec.Node)
	for _, node := range cluster.Except(s.hosts, s.base.Witnesses...) {
		spec.Node[node] += fmt.Sprintf("wal_dir = %q\n", s.walDirOf(node))
	}
}

// checkWALDir returns an error unless a node's WAL is where the spec requires it. Otherwise it returns the other
// entries of the directories in walDirNames.
func (s *soak) checkWALDir(node string) (others []string, err error) {
	link, _ := os.Readlink(filepath.Join(s.DataDir(node), "pg_wal")) // without wal_dir, it is a directory
	want := s.walDirOf(node)
	if want == "" && link != "" || want != "" && filepath.Dir(link) != want {
		return nil, fmt.Errorf("pg_wal links to %q, but wal_dir is %q", link, want)
	}
	for _, name := range walDirNames {
		entries, _ := filepath.Glob(filepath.Join(s.DiskDir(node, DataDisk), name, "*"))
		others = append(others, entries...)
	}
	return slices.DeleteFunc(others, func(path string) bool { return path == link || path == link+".ram-reserve" }), nil
}
