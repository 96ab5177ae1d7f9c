package raftstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	"golang.org/x/sync/semaphore"
)

// Store is one node's replica of the cluster state and its member of the Raft group. Use Open to create one; the zero
// value is not usable.
type Store struct {
	*storage
	name      string
	id        raft.ServerID
	timeouts  Timeouts
	stream    *stream
	transport transport
	raft      *raft.Raft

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
func Open(cfg Config) (*Store, error) {
	cfg = cfg.withDefaults()
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	files, err := openStorage(cfg)
	if err != nil {
		return nil, err
	}
	s := &Store{
		storage: files, id: raft.ServerID(files.ID()),
		name: cfg.Name, timeouts: cfg.Timeouts, onCommit: cfg.OnCommit,
		proposed: make(chan struct{}, 1), raftLeading: make(chan bool, 1), raftLeader: make(chan raft.Observation, 1),
		done: make(chan struct{}), stopped: make(chan struct{}), appending: semaphore.NewWeighted(allEntries),
	}
	s.stop = sync.OnceValue(s.shutdown)
	if cfg.ChooseTimeouts != nil {
		cfg.Timeouts = cfg.ChooseTimeouts()
		cfg = cfg.withDefaults()
		s.timeouts = cfg.Timeouts
	}
	if err := s.start(cfg); err != nil {
		_ = s.stop()
		return nil, err
	}
	return s, nil
}

// start opens the listener and starts Raft.
func (s *Store) start(cfg Config) error {
	listener, err := cfg.Listen(cfg.Bind)
	if err != nil {
		return fmt.Errorf("raft cannot listen on %s: %w; check the node's host and ports.raft", cfg.Bind, err)
	}
	s.stream = newStream(listener, endpoint{cluster: cfg.Cluster, id: s.ID(), secret: cfg.Secret, otherSecret: cfg.OtherSecret}, cfg)
	s.transport = newTransport(s.stream, cfg, s.raftLog)
	s.raft, err = raft.NewRaft(s.raftConfig(cfg), s.fsm, guardedLog{s.log, s.fsm}, s.log.stable, s.snapshots, s.transport)
	if err != nil {
		return errors.Join(fmt.Errorf("raft: %w", err), s.transport.Close())
	}
	s.stream.pending.setMemberHosts(s.memberHosts)
	// The observer does not block Raft. A dropped observation is harmless, because watchRaft reads the current leader.
	s.raft.RegisterObserver(raft.NewObserver(s.raftLeader, false, func(o *raft.Observation) bool {
		_, ok := o.Data.(raft.LeaderObservation)
		return ok
	}))
	s.background.Go(s.watchRaft)
	s.background.Go(s.screenRequests)
	// announceCommits passes the last commit on to idle followers. With a short timeout, Raft does that soon enough.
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
	conf.NoSnapshotRestoreOnStart = true // openStorage has restored it
	conf.NoLegacyTelemetry = true
	conf.NotifyCh = s.raftLeading
	conf.Logger = s.raftLog
	return conf
}

// watchRaft handles notifications of hashicorp/raft until the store has stopped.
func (s *Store) watchRaft() {
	failed := s.fsm.failed.Done()
	for {
		select {
		case leading := <-s.raftLeading:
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
// such as ErrIncompatible, ErrOverwritten or ErrDiverged.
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
	return cmp.Or(s.fsm.failure(), ErrClosed)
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
	// Raft is nil if Open has failed before starting it.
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
	// The wait is limited, because Raft never completes a request that was still queued.
	waitAtMost(&s.pendingCalls, time.Second)
	err = errors.Join(err, s.storage.close())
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
		_ = s.TransferLeadership(context.Background(), "") // it has its own timeouts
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

// Address returns the host:port at which the other members reach this node.
func (s *Store) Address() string { return s.stream.Addr().String() }

// Self returns this node as a Member that can be passed to AddVoter or AddNonvoter. Its Voter field is false.
func (s *Store) Self() Member {
	return Member{Name: s.name, Incarnation: s.Incarnation(), Address: s.Address()}
}
