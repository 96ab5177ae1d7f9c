package raftstore

import (
	"fmt"

	"github.com/hashicorp/raft"
	"github.com/rs/zerolog"
)

// keptSnapshots is the number of snapshots retained: the newest, and a fallback in case it is corrupt.
const keptSnapshots = 2

// storage is an open and locked raft directory, with the Machine that was restored from it. A Store runs Raft on it,
// and a Recovery only reads it.
type storage struct {
	directory *directory
	log       *durableLog
	snapshots *snapshotStore
	fsm       *fsm
	logger    zerolog.Logger
	raftLog   *raftLogger
	changes   broadcast // see Store.Changed
}

// openStorage opens and checks all files, and restores the Machine. The caller must call close.
func openStorage(cfg Config) (_ *storage, err error) {
	s := &storage{logger: cfg.Logger, raftLog: newRaftLogger(cfg.Logger)}
	s.directory, err = openDirectory(cfg.Dir, cfg.Cluster, cfg.Name)
	if err != nil {
		return nil, err
	}
	s.log, err = openDurableLog(s.directory)
	if err != nil {
		s.directory.close()
		return nil, err
	}
	if err := s.restore(cfg); err != nil {
		_ = s.close()
		return nil, err
	}
	return s, nil
}

// close closes the log and unlocks the directory.
func (s *storage) close() error {
	defer s.directory.close()
	return s.log.close()
}

// restore restores the Machine from the newest intact snapshot, and applies the entries known to be committed.
func (s *storage) restore(cfg Config) error {
	files, err := raft.NewFileSnapshotStoreWithLogger(cfg.Dir, keptSnapshots, s.raftLog)
	if err != nil {
		return fmt.Errorf("raft snapshots: %w", err)
	}
	s.snapshots = &snapshotStore{FileSnapshotStore: files}
	codec := snapshotCodec{cluster: cfg.Cluster, writer: cfg.Version}
	// The replay saves no index, because a process that is killed meanwhile would leave a lower one.
	s.fsm = newFSM(cfg.Machine, codec, func(uint64) {})
	// committed is the index that a damaged snapshot had covered, or zero. The last applied index is committed too.
	snapshot, committed, err := checkDirectory(s.directory, files, s.log, codec, s.logger)
	if err != nil {
		return err
	}
	committed = max(committed, s.log.knownCommitted())
	s.snapshots.latest.Store(&position{snapshot.index, snapshot.term})
	if snapshot.name != "" {
		_, source, err := s.snapshots.Open(snapshot.name)
		if err != nil {
			return fmt.Errorf("raft snapshot: %w", err)
		}
		defer func() { _ = source.Close() }()
		if err := s.fsm.Restore(source); err != nil {
			return err
		}
	}
	// A snapshot can contain entries beyond the index in its name; see fsm.
	if err := s.fsm.replay(s.log, max(snapshot.index, s.Applied())+1, committed); err != nil {
		return err
	}
	s.fsm.onApplied = s.recordApplied
	s.recordApplied(s.Applied())
	return nil
}

// recordApplied is called after the replay, and then after each applied entry, on a goroutine of hashicorp/raft.
func (s *storage) recordApplied(index uint64) {
	if err := s.log.saveApplied(index); err != nil {
		s.logger.Debug().Err(err).
			Msg("could not save the index of the last applied raft entry; the next start applies fewer entries before " +
				"it has a leader")
	}
	s.changes.notify()
}

// HasState reports whether this node has a log entry, a term or a snapshot, which means that it belongs
// to a cluster or was about to join one.
func (s *storage) HasState() (bool, error) {
	has, err := raft.HasExistingState(s.log, s.log.stable, s.snapshots)
	if err != nil {
		return false, fmt.Errorf("raft directory %s: %w", s.directory.path, err)
	}
	return has, nil
}

// ID returns this node's Raft server ID; see Member.ID.
func (s *storage) ID() string {
	return Member{Name: s.directory.Node, Incarnation: s.directory.Incarnation}.ID()
}

// Incarnation returns the random ID of the directory, 8 hexadecimal digits.
func (s *storage) Incarnation() string { return s.directory.Incarnation }

// Applied returns the index of the last applied log entry, or zero if there is none. It increases with every command
// and every membership change.
func (s *storage) Applied() uint64 { return s.fsm.applied.Load() }
