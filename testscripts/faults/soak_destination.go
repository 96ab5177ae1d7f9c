package faults

import (
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// forwarded returns the directory in which archive_command creates an empty file for each WAL file. Its name is the
// system identifier, a hyphen and the name of the WAL file.
func (s *soak) forwarded() string { return s.clientFile("forwarded") }

// removeDestination makes archive_command fail until the repair, so that the other steps of the round meet a backlog.
// The round is not disturbed, because no operation may depend on a further destination.
func (s *soak) removeDestination(string, uint64) {
	away := s.forwarded() + ".away"
	if !s.layout.has("forward") || os.Rename(s.forwarded(), away) != nil {
		return
	}
	s.repairs = append(s.repairs, func() { s.must(os.Rename(away, s.forwarded())) })
	if !s.round.disturbed {
		s.awaitArchived()
	}
	s.round.awaited = append(s.round.awaited, s.archivedFiles()...)
}

// archivedFiles returns the paths of the repository's complete segments and history files, of all systems.
func (s *soak) archivedFiles() (paths []string) {
	for _, dir := range []string{"wal", "system-*/wal"} {
		for _, name := range []string{"*/*/" + strings.Repeat("?", 24), "history/*.history"} {
			found, _ := filepath.Glob(filepath.Join(s.repository, dir, name+".zst*"))
			paths = append(paths, found...)
		}
	}
	return paths
}

// checkDestination checks that archive_command has received the WAL of the round. A long backlog may take longer than
// checkRetryTimeout, so the check waits for as long as it shrinks.
func (s *soak) checkDestination() error {
	if !s.layout.has("forward") {
		return nil
	}
	system := s.query("SELECT system_identifier::text FROM pg_control_system()")
	var unsent []string
	for before := math.MaxInt; ; before = len(unsent) {
		err := s.eventually("destination", func() error {
			if unsent = s.unsentFiles(system); len(unsent) > 0 {
				return fmt.Errorf("archive_command lacks %d files of system %s, beginning with %s", len(unsent), system, unsent[0])
			}
			return nil
		})
		if err == nil || len(unsent) >= before {
			return err
		}
	}
}

// unsentFiles returns the sorted names of the WAL files of the current system that archive_command lacks. It must have
// the last segment of the round, and all archived files between its first one and that segment. They include those of
// abandoned timelines, and those that were pruned after the step destination-away. The backlog of an earlier system is
// never sent.
func (s *soak) unsentFiles(system string) []string {
	dir := filepath.Join(s.repository, "system-"+system)
	if _, err := os.Stat(dir); err != nil {
		dir = s.repository // the first system has no directory
	}
	prefix := filepath.Join(s.forwarded(), system+"-")
	received, _ := filepath.Glob(prefix + "*")
	names := []string{s.round.segment}
	for _, path := range slices.Concat(s.round.awaited, s.archivedFiles()) {
		name, _, _ := strings.Cut(filepath.Base(path), ".zst")
		followsFirstReceived := len(received) > 0 && prefix+name > received[0]
		if strings.HasPrefix(path, dir+"/wal/") && followsFirstReceived && name < s.round.segment {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return slices.DeleteFunc(slices.Compact(names), func(name string) bool {
		_, found := slices.BinarySearch(received, prefix+name)
		return found
	})
}
