package raftstore

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/rs/zerolog"
)

// Config configures Open. Dir, Cluster, Name, Bind, Machine and Secret are required.
type Config struct {
	// Dir is a directory for the store alone. Open creates it, with mode 0700.
	Dir string

	// Cluster and Name are the names of the cluster and of this node. Open refuses a directory
	// that was made with other names. Name must not contain '#', '@' or spaces.
	Cluster, Name string

	// Bind is the host:port to listen on. Advertise is the host:port at which
	// the other members reach this one; empty means the listener's address.
	Bind, Advertise string

	// Version is the version of ramd. It is written into snapshots, so that a ramd that is too
	// old for a snapshot can name the version that wrote it.
	Version string

	// Machine is the state machine that commands are applied to. It must be empty: Open restores it.
	Machine Machine

	// Secret returns the secret that all members share, at least 16 random bytes. While it
	// returns nil, no Raft connection is made or accepted. It is called for each new
	// connection, from several goroutines.
	Secret func() []byte
	// OtherSecret returns a second secret that is valid while the members change from one to the other. Before
	// one of them uses the new secret as Secret, all must have it. It may be nil, and return nil.
	OtherSecret func() []byte

	Logger     zerolog.Logger
	Timeouts   Timeouts
	Compaction Compaction
	// ChooseTimeouts replaces Timeouts, unless it is nil. It is called when the Machine has been restored,
	// so that the timeouts can depend on its state.
	ChooseTimeouts func() Timeouts

	// Listen and Dial make the connections to other members, for instance with TLS. Addresses
	// are host:port. Dial gets the name of the node that is expected there.
	Listen func(address string) (net.Listener, error)
	Dial   func(ctx context.Context, address, node string) (net.Conn, error)
	// NodeOf returns the node that the other end of an accepted connection has proven to be; empty if it has
	// proven nothing. A member must not speak for another one. It is called after the first bytes were read,
	// and may be nil.
	NodeOf func(net.Conn) string

	// OnCommit is called with the duration of each Propose whose command was committed, possibly from several
	// goroutines at once. It may be nil.
	OnCommit func(time.Duration)

	// tick replaces clock.Ticker.Wait unless it is nil. Tests set it, because synctest cannot control a kernel timer.
	tick func(ctx context.Context, interval time.Duration) bool
}

// Timeouts are Raft's. Shorter ones replace a failed leader sooner and cost more CPU in an idle
// cluster. A zero field means its default. Lease must not be longer than Heartbeat, and
// Heartbeat not longer than Election.
type Timeouts struct {
	// Heartbeat is how long a follower hears nothing from the leader before it starts an
	// election; default 1 s.
	Heartbeat time.Duration
	// Election is how long a candidate waits for votes; default 1 s.
	Election time.Duration
	// Lease is how long a leader continues without contact to a majority; default 500 ms.
	Lease time.Duration
	// Commit is how long it takes at most until a follower learns that an entry is committed
	// when no other entry follows it; default 500 ms. Shorter ones cost CPU on every idle node.
	Commit time.Duration
	// Handshake is how long the handshake of a new connection may take; default 5 s.
	Handshake time.Duration
}

// Compaction says when a snapshot replaces the log. A zero field means its default.
type Compaction struct {
	// Threshold is the number of log entries after which the next snapshot is written;
	// default 4096.
	Threshold uint64
	// Trailing is the number of entries before a snapshot that stay in the log, for members
	// that are slightly behind; default 4096.
	Trailing uint64
	// Interval is the shortest time between two checks of the threshold, and half of the
	// longest; default 30 s.
	Interval time.Duration
}

// minSecret is the length of the shortest secret, in bytes, that cannot be guessed by somebody
// who has recorded a handshake.
const minSecret = 16

func (c Config) withDefaults() Config {
	setDefault(&c.Timeouts.Heartbeat, time.Second)
	setDefault(&c.Timeouts.Election, max(time.Second, c.Timeouts.Heartbeat))
	setDefault(&c.Timeouts.Lease, min(500*time.Millisecond, c.Timeouts.Heartbeat))
	setDefault(&c.Timeouts.Commit, 500*time.Millisecond)
	setDefault(&c.Timeouts.Handshake, 5*time.Second)
	setDefault(&c.Compaction.Threshold, 4096)
	setDefault(&c.Compaction.Trailing, 4096)
	setDefault(&c.Compaction.Interval, 30*time.Second)
	return c
}

func setDefault[T comparable](field *T, value T) {
	var zero T
	if *field == zero {
		*field = value
	}
}

func (c Config) validate() error {
	switch {
	case c.Dir == "":
		return errors.New("raft store: Config.Dir is missing")
	case c.Cluster == "" || len(c.Cluster) > maxNameLength:
		return fmt.Errorf("raft store: cluster name %q must have 1 to %d bytes", c.Cluster, maxNameLength)
	case c.Machine == nil || c.Secret == nil:
		return errors.New("raft store: Config.Machine or Config.Secret is missing")
	case c.Listen == nil || c.Dial == nil:
		return errors.New("raft store: Config.Listen or Config.Dial is missing")
	}
	if err := checkName(c.Name); err != nil {
		return err
	}
	if _, _, err := net.SplitHostPort(c.Bind); err != nil {
		return fmt.Errorf("raft address %q is not host:port: %w", c.Bind, err)
	}
	if c.Advertise == "" {
		return nil
	}
	if _, _, err := net.SplitHostPort(c.Advertise); err != nil {
		return fmt.Errorf("advertised raft address %q is not host:port: %w", c.Advertise, err)
	}
	return nil
}

// rpcTimeout limits one request to another member and its answer. It is short enough that a
// member that was unresponsive is soon contacted again, and long enough for a slow disk.
func (t Timeouts) rpcTimeout() time.Duration { return max(3*t.Election, 2*time.Second) }
