package raftstore

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/hashicorp/raft"
	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg/base/sysuser"
)

// storedSnapshot identifies a snapshot directory, whose name has the form term-index-millis.
type storedSnapshot struct {
	name                string
	term, index, millis uint64
}

// checkDirectory verifies, before Raft starts, that the snapshots and the log together are complete. It returns the
// newest intact snapshot (the zero value if there is none) and the highest index covered by a damaged snapshot, up to
// which the log is known to be committed. Damaged snapshots are moved aside so that hashicorp/raft does not use them.
//
// hashicorp/raft has no such check. It skips an unreadable snapshot and then panics if the log does not continue an
// older one. If the log is empty, the outcome is worse: the node continues as a member that has lost entries it
// acknowledged.
func checkDirectory(
	d *directory, snapshots *raft.FileSnapshotStore, logs raft.LogStore, codec snapshotCodec, logger zerolog.Logger,
) (intact storedSnapshot, committed uint64, err error) {
	stored, err := listSnapshots(d.file(snapshotsDir))
	if err != nil {
		return intact, 0, fmt.Errorf("raft directory: %w", err)
	}
	var damaged []storedSnapshot
	var damage error
	for _, snapshot := range stored {
		err := checkSnapshot(snapshots, snapshot.name, codec)
		if err == nil {
			intact = snapshot
			break
		}
		if errors.Is(err, ErrIncompatible) || errors.Is(err, ErrForeign) {
			// The snapshot is from a newer ramd or another cluster. It is not damaged, and must not be moved aside.
			return intact, 0, fmt.Errorf("raft directory %s: snapshot %s: %w", d.path, snapshot.name, err)
		}
		damaged = append(damaged, snapshot)
		committed = max(committed, snapshot.index)
		damage = fmt.Errorf("snapshot %s cannot be read (%w)", snapshot.name, err)
	}
	if err := checkLogCovers(logs, intact.index, committed); err != nil {
		return intact, 0, fmt.Errorf("raft directory %s: %w: %w; %s", d.path, errors.Join(damage, err), ErrDamaged, rejoinAdvice(d.path))
	}
	for _, snapshot := range damaged {
		if err := os.Rename(filepath.Join(d.file(snapshotsDir), snapshot.name), d.file("damaged-"+snapshot.name)); err != nil {
			return intact, 0, fmt.Errorf("raft directory: rename a damaged snapshot: %w", err)
		}
	}
	if damage != nil {
		logger.Warn().Err(damage).Uint64("using", intact.index).
			Msg("a raft snapshot is damaged and was renamed to damaged-...; nothing is lost, " +
				"an older snapshot and the log replace it")
	}
	return intact, committed, nil
}

// listSnapshots returns the complete snapshots, newest first. It removes unfinished snapshots left by an earlier
// process.
func listSnapshots(path string) ([]storedSnapshot, error) {
	entries, err := os.ReadDir(path)
	if err != nil {
		return nil, err
	}
	var stored []storedSnapshot
	for _, entry := range entries {
		if strings.HasSuffix(entry.Name(), ".tmp") {
			if err := sysuser.RemoveAll(filepath.Join(path, entry.Name())); err != nil {
				return nil, err
			}
			continue
		}
		snapshot := storedSnapshot{name: entry.Name()}
		if _, err := fmt.Sscanf(entry.Name(), "%d-%d-%d", &snapshot.term, &snapshot.index, &snapshot.millis); err == nil {
			stored = append(stored, snapshot)
		}
	}
	slices.SortFunc(stored, func(a, b storedSnapshot) int {
		return cmp.Or(cmp.Compare(b.term, a.term), cmp.Compare(b.index, a.index), cmp.Compare(b.millis, a.millis))
	})
	return stored, nil
}

// checkSnapshot verifies that a snapshot can be opened and decoded.
func checkSnapshot(snapshots *raft.FileSnapshotStore, name string, codec snapshotCodec) error {
	_, source, err := snapshots.Open(name)
	if err != nil {
		return err
	}
	defer func() { _ = source.Close() }()
	_, _, err = codec.decode(source)
	return err
}

// checkLogCovers verifies that the log continues the snapshot that ends at index start. If a damaged snapshot covered
// entries up to index lost, the log must contain those entries too.
func checkLogCovers(logs raft.LogStore, start, lost uint64) error {
	first, err := logs.FirstIndex()
	if err != nil {
		return err
	}
	last, err := logs.LastIndex()
	if err != nil {
		return err
	}
	// A log that ends within the snapshot is not needed, wherever it begins.
	if last > start && first > start+1 {
		return fmt.Errorf("the log begins at %d, but the newest snapshot ends at %d", first, start)
	}
	if lost > last {
		return fmt.Errorf("the log ends at %d, but the snapshot covered %d", last, lost)
	}
	// The log can have a gap where this node once received a snapshot instead of the entries.
	for index := start + 1; lost > 0 && index <= last; index++ {
		var entry raft.Log
		if err := logs.GetLog(index, &entry); err != nil {
			return fmt.Errorf("log entry %d: %w", index, err)
		}
	}
	return nil
}
