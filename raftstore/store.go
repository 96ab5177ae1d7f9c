package raftstore

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	"github.com/rs/zerolog"
	"golang.org/x/sync/semaphore"
)

// keptSnapshots is the number of snapshots retained: the newest, and a fallback in case it is corrupt.
const keptSnapshots = 2

// Store is one node's replica of the cluster state and its member of the Raft group. Use Open to create one; the zero
// value is not usable.
type Store struct {
	name      string
	id        raft.ServerID
	logger    zerolog.Logger
	timeouts  Timeouts
	tick      func(context.Context, time.Duration) bool // see Config
	directory *directory
	log       *durableLog
	snapshots *snapshotStore
	fsm       *fsm
	stream    *stream
	transport transport
	raftLog   *raftLogger
	raft      *raft.Raft

	changes           broadcast // see Changed
	leadershipChanges broadcast // notified when this node gains or loses leadership

	proposed    chan struct{}         // signaled after a command is committed; see announceCommits
	raftLeading chan bool             // receives leadership changes of this node from hashicorp/raft
	raftLeader  chan raft.Observation // receives leader observations from hashicorp/raft
	done        chan struct{}         // closed to stop the background goroutines
	background  sync.WaitGroup

	// appending makes log appends and leadership transfers mutually exclusive. Each entry holds a weight of one until
	// it is committed; a transfer holds allEntries.
	appending *semaphore.Weighted

	membership sync.Mutex // held during a membership change
	onCommit   func(time.Duration)

	mu           sync.Mutex // guards the following fields
	leadership   leadership
	pendingCalls sync.WaitGroup // calls waiting for Raft; incremented only with mu held and closing false
	closing      bool
	stopped      chan struct{} // closed when Raft has stopped
	stop         func() error
}

// Open opens or creates the directory, restores the Machine and starts Raft. On return, the Machine has applied all
// entries that this node knows to be committed; it may be behind the cluster, but never ahead. A node that is not yet a
// member waits for Bootstrap or for the leader to add it.
//
// If the directory cannot be used, the error wraps ErrLocked, ErrForeign, ErrNewerFormat, ErrIncompatible or ErrDamaged
// where one of these applies.
func Open(cfg Config) (_ *Store, err error) {
	cfg = cfg.withDefaults()
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	s := &Store{
		name: cfg.Name, logger: cfg.Logger, timeouts: cfg.Timeouts, tick: cfg.tick, onCommit: cfg.OnCommit,
		proposed: make(chan struct{}, 1), raftLeading: make(chan bool, 1), raftLeader: make(chan raft.Observation, 1),
		done: make(chan struct{}), stopped: make(chan struct{}), appending: semaphore.NewWeighted(allEntries),
	}
	s.stop = sync.OnceValue(s.shutdown)
	defer func() {
		if err != nil {
			_ = s.stop()
		}
	}()
	s.raftLog = newRaftLogger(cfg.Logger)
	if err := s.openDirectory(cfg); err != nil {
		return nil, err
	}
	if cfg.ChooseTimeouts != nil {
		cfg.Timeouts = cfg.ChooseTimeouts()
		cfg = cfg.withDefaults()
		s.timeouts = cfg.Timeouts
	}
	if err := s.start(cfg); err != nil {
		return nil, err
	}
	return s, nil
}

// openDirectory opens and checks all files, and restores the Machine.
func (s *Store) openDirectory(cfg Config) (err error) {
	if s.directory, err = openDirectory(cfg.Dir, cfg.Cluster, cfg.Name); err != nil {
		return err
	}
	s.id = raft.ServerID(s.ID())
	if s.log, err = openDurableLog(s.directory); err != nil {
		return err
	}
	files, err := raft.NewFileSnapshotStoreWithLogger(cfg.Dir, keptSnapshots, s.raftLog)
	if err != nil {
		return fmt.Errorf("raft snapshots: %w", err)
	}
	s.snapshots = &snapshotStore{FileSnapshotStore: files}
	codec := snapshotCodec{cluster: cfg.Cluster, writer: cfg.Version}
	s.fsm = newFSM(cfg.Machine, codec, s.recordApplied)
	intact, committed, err := checkDirectory(s.directory, files, s.log, codec, s.logger)
	if err != nil {
		return err
	}
	return s.restoreCommitted(intact, max(committed, s.log.knownCommitted()))
}

// restoreCommitted restores the Machine from a snapshot and applies the log up to the index committed.
func (s *Store) restoreCommitted(snapshot storedSnapshot, committed uint64) error {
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
	return s.fsm.replay(s.log, max(snapshot.index, s.Applied())+1, committed)
}

// start opens the listener and starts Raft.
func (s *Store) start(cfg Config) error {
	listener, err := cfg.Listen(cfg.Bind)
	if err != nil {
		return fmt.Errorf("raft cannot listen on %s: %w; check the node's host and ports.raft", cfg.Bind, err)
	}
	s.stream = newStream(listener, endpoint{cluster: cfg.Cluster, id: s.ID(), secret: cfg.Secret, otherSecret: cfg.OtherSecret}, cfg)
	s.transport = newTransport(s.stream, cfg, s.raftLog)
	s.raft, err = raft.NewRaft(s.raftConfig(cfg), s.fsm, s.log, s.log.stable, s.snapshots, s.transport)
	if err != nil {
		return errors.Join(fmt.Errorf("raft: %w", err), s.transport.Close())
	}
	s.stream.pending.setMemberHosts(s.memberHosts)
	s.raft.RegisterObserver(raft.NewObserver(s.raftLeader, false, func(o *raft.Observation) bool {
		_, ok := o.Data.(raft.LeaderObservation)
		return ok
	}))
	s.background.Go(s.watchRaft)
	s.background.Go(s.runHeartbeats)
	if cfg.Timeouts.Commit > commitAnnounceDelay {
		s.background.Go(s.announceCommits)
	}
	return nil
}

func (s *Store) raftConfig(cfg Config) *raft.Config {
	conf := raft.DefaultConfig()
	conf.LocalID = s.id
	conf.HeartbeatTimeout = cfg.Timeouts.Heartbeat
	conf.ElectionTimeout = cfg.Timeouts.Election
	conf.LeaderLeaseTimeout = cfg.Timeouts.Lease
	conf.CommitTimeout = cfg.Timeouts.Commit
	conf.SnapshotThreshold = cfg.Compaction.Threshold
	conf.TrailingLogs = cfg.Compaction.Trailing
	conf.SnapshotInterval = cfg.Compaction.Interval
	conf.ShutdownOnRemove = false        // the caller decides what a removed node does
	conf.NoSnapshotRestoreOnStart = true // restoreCommitted has restored it
	conf.NoLegacyTelemetry = true
	conf.NotifyCh = s.raftLeading
	conf.Logger = s.raftLog
	return conf
}

// recordApplied is called after each applied entry, on goroutines of hashicorp/raft and before Open returns.
func (s *Store) recordApplied(index uint64) {
	if err := s.log.saveApplied(index); err != nil {
		s.logger.Debug().Err(err).
			Msg("could not save the index of the last applied raft entry; the next start applies fewer entries before " +
				"it has a leader")
	}
	s.changes.notify()
}

// watchRaft handles notifications of hashicorp/raft until the store has stopped.
func (s *Store) watchRaft() {
	failed := s.fsm.failed.Done()
	for {
		select {
		case leading := <-s.raftLeading:
			s.setHeartbeatRate(leading)
			s.setLeading(leading)
		case <-s.raftLeader:
			s.leaderChanged()
		case <-failed:
			failed = nil
			s.logger.Error().Err(s.fsm.failure()).Msg("raft has stopped on this node, because ramd cannot apply the cluster's log")
			// Call stop on a new goroutine, because it waits for this one to exit.
			go func() { _ = s.stop() }()
		case <-s.done:
			return
		}
	}
}

// Run blocks until ctx is done, in which case it returns nil, or until the store stops, in which case it returns the
// value of Err. Calling Run is optional.
func (s *Store) Run(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return nil
	case <-s.stopped:
		return s.stopReason()
	}
}

// Err returns nil while the store is running, ErrClosed after Close, and otherwise the error that stopped the store,
// such as ErrIncompatible.
func (s *Store) Err() error {
	select {
	case <-s.stopped:
		return s.stopReason()
	default:
		return nil
	}
}

// stopReason returns the error for all calls made after the store has stopped.
func (s *Store) stopReason() error {
	if s.fsm != nil {
		if err := s.fsm.failure(); err != nil {
			return err
		}
	}
	return ErrClosed
}

// Close transfers leadership if this node is the leader and there is another voter. It then stops all goroutines,
// closes all connections and unlocks the directory. Pending calls return ErrClosed. Close may take a few election
// timeouts. It is idempotent.
func (s *Store) Close() error { return s.stop() }

// shutdown implements stop, which calls it once.
func (s *Store) shutdown() error {
	s.mu.Lock()
	s.closing = true
	s.mu.Unlock()
	var err error
	if s.raft != nil {
		s.finishCalls()
		future := s.raft.Shutdown()
		err = errors.Join(err, s.transport.Close()) // first, because raft's goroutines may be waiting for a connection
		err = errors.Join(err, future.Error())
		s.snapshots.close(s.timeouts.Handshake)
	}
	s.raftLog.close()
	close(s.stopped)
	s.setLeading(false)
	close(s.done)
	s.background.Wait()
	waitAtMost(&s.pendingCalls, time.Second)
	if s.log != nil {
		err = errors.Join(err, s.log.close())
	}
	if s.directory != nil {
		s.directory.close()
	}
	s.changes.notify()
	if err != nil {
		return fmt.Errorf("close raft store: %w", err)
	}
	return nil
}

// finishCalls transfers leadership and waits for pending calls, because hashicorp/raft never completes requests that
// are still queued at shutdown. A leader without a majority steps down when its lease expires, which also completes all
// calls.
func (s *Store) finishCalls() {
	if s.raft.State() == raft.Leader && s.otherVoters() {
		s.setHeartbeatRate(false)
		_ = s.TransferLeadership(context.Background(), "") // bounded by two election timeouts
	}
	waitAtMost(&s.pendingCalls, 2*s.timeouts.Election+s.timeouts.Lease)
}

// waitAtMost waits until the counter of wg is zero or limit has passed.
func waitAtMost(wg *sync.WaitGroup, limit time.Duration) {
	done := make(chan struct{})
	go func() {
		wg.Wait()
		close(done)
	}()
	select {
	case <-done:
	case <-time.After(limit):
	}
}

// beginCall registers a pending call. It returns false if the store is closing.
func (s *Store) beginCall() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closing {
		return false
	}
	s.pendingCalls.Add(1)
	return true
}

// HasState reports whether this node has a log entry, a term or a snapshot, which means that it belongs
// to a cluster or was about to join one.
func (s *Store) HasState() (bool, error) {
	has, err := raft.HasExistingState(s.log, s.log.stable, s.snapshots)
	if err != nil {
		return false, fmt.Errorf("raft directory %s: %w", s.directory.path, err)
	}
	return has, nil
}

// ID returns this node's Raft server ID; see Member.ID.
func (s *Store) ID() string {
	return Member{Name: s.directory.Node, Incarnation: s.directory.Incarnation}.ID()
}

// Incarnation returns the random ID of the directory, 8 hexadecimal digits.
func (s *Store) Incarnation() string { return s.directory.Incarnation }

// Address returns the host:port at which the other members reach this node.
func (s *Store) Address() string { return s.stream.Addr().String() }

// Self returns this node as a Member that can be passed to AddVoter or AddNonvoter. Its Voter field is false.
func (s *Store) Self() Member {
	return Member{Name: s.name, Incarnation: s.Incarnation(), Address: s.Address()}
}
