package wal

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/base/sysuser"
)

// ForwarderConfig configures a Forwarder.
type ForwarderConfig struct {
	Destinations []Destination
	// URL is that of the archive's repository.
	URL string
	// Open opens the archive's repository, as ArchiverConfig.Open does.
	Open func(context.Context) (*backup.Repository, error)
	// OpenDestination is like Open for a destination with a URL. used is set if that has received files before, so that
	// an empty repository must not be claimed.
	OpenDestination func(ctx context.Context, name string, used bool) (*backup.Repository, error)
	// RunCommand passes a file to the destination without a URL. The path is relative to the data directory, and
	// ends in the file's name. The command may continue after ctx is canceled, if it holds a lock on the file's
	// directory, and marks its success with SentSuffix.
	RunCommand func(ctx context.Context, path string) error
	// Role returns the node's current role. Only a Primary sends files.
	Role func() Role
	// Term returns a number that changes whenever another node may have been the primary.
	Term func() uint64
	// DataDir returns the server's data directory, which holds a copy of each file while it is being sent. User is its
	// owner.
	DataDir func() string
	User    sysuser.User
	// ListInterval is the time between two listings of the archive, which find the files that other nodes have stored.
	ListInterval time.Duration
	// Workers determines how many segments a destination with a URL receives concurrently.
	Workers Workers
	Logger  zerolog.Logger
}

// SentSuffix turns the path of a file into that of the mark which shows that a command has succeeded for it.
const SentSuffix = ".sent"

// Forwarder sends the files of the archive to further destinations, each at its own pace. It never reads pg_wal, and
// keeps its positions in the archive's repository, so that any later primary can continue. Each file is sent at least
// once. The Forwarder must be the ArchiverConfig.Forwarder of the node's Archiver.
//
// Its methods are safe for concurrent use. A nil Forwarder has no destinations.
type Forwarder struct{ senders []*sender }

// DestinationState is the current state of one destination.
type DestinationState struct {
	Name string
	// Backlog is the number of archived files that the destination lacks, and Oldest the time since the first of them
	// was archived.
	Backlog int
	Oldest  time.Duration
	// Last is the newest file that the destination has received, or empty.
	Last string
	// Error is the reason why the latest attempt failed, and ErrorSince the time of the first failure in a row.
	Error      string
	ErrorSince time.Time
	// Gap is a file that the destination has not received, because the archive lacked it. Jump is a history file that a
	// command has received after a skipped timeline number without a placeholder. Each is the latest of the past week, or
	// empty.
	Gap, Jump string
}

// NewForwarder returns a Forwarder without accessing any repository, or nil if there are no destinations.
func NewForwarder(cfg ForwarderConfig) *Forwarder {
	if len(cfg.Destinations) == 0 {
		return nil
	}
	f := &Forwarder{}
	for _, d := range cfg.Destinations {
		f.senders = append(f.senders, newSender(cfg, d))
	}
	return f
}

func (f *Forwarder) all() []*sender {
	if f == nil {
		return nil
	}
	return f.senders
}

// stopTimeout is how long Run waits for its senders. A file system that hangs must not prevent the restart of the
// Archiver.
const stopTimeout = 5 * time.Second

// Run sends files until ctx is done, and then returns nil. It must be called only once.
func (f *Forwarder) Run(ctx context.Context) error {
	var senders sync.WaitGroup
	for _, s := range f.all() {
		senders.Go(func() { s.run(ctx) })
	}
	<-ctx.Done()
	stopped := make(chan struct{})
	go func() {
		senders.Wait()
		close(stopped)
	}()
	select {
	case <-stopped:
	case <-time.After(stopTimeout):
	}
	return nil
}

// Drain sends the named destination every file of the archive that it lacks, regardless of the node's role. It is for
// an archive that no primary continues, and may be called with or without Run. It returns the first error, or ErrNoRole
// if maySend, which it calls before each batch of files, returns false.
func (f *Forwarder) Drain(ctx context.Context, destination string, maySend func() bool) error {
	for _, s := range f.all() {
		if s.destination.Name == destination {
			return s.drain(ctx, maySend)
		}
	}
	return nil
}

// State returns the states in the order of ForwarderConfig.Destinations. They are empty unless the node is the primary.
func (f *Forwarder) State() (all []DestinationState) {
	for _, s := range f.all() {
		all = append(all, s.state())
	}
	return all
}

// begun reports whether every destination is known to have a position. Until then, the Archiver must store only the
// files that PostgreSQL requests: PostgreSQL may still be running the destination's command itself.
func (f *Forwarder) begun() bool {
	return !slices.ContainsFunc(f.all(), func(s *sender) bool { return !s.begun.Load() })
}

// begin gives each new destination a position, which begins with the file from. It accesses only the archive's
// repository r. A position is the stored record of the files that a destination has received; an existing one is kept.
func (f *Forwarder) begin(ctx context.Context, r *backup.Repository, from string) error {
	for _, s := range f.all() {
		err := writePosition(ctx, r, s.destination, position{From: from}, backup.CreateOptions{IfAbsent: true})
		if err != nil && !errors.Is(err, backup.ErrExists) {
			return fmt.Errorf("store the position of %s: %w", s.destination.Name, err)
		}
		s.begun.Store(true)
		s.wake()
	}
	return nil
}

// stored announces a file that the primary has archived.
func (f *Forwarder) stored(file string) {
	for _, s := range f.all() {
		s.enqueue(file, time.Now())
		s.wake()
	}
}
