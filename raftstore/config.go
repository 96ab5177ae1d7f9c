package raftstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/rs/zerolog"
)

// Config configures Open. Dir, Cluster, Name, Bind, Machine, Secret, Listen and Dial are required.
type Config struct {
	// Dir is the directory for the store's exclusive use. Open creates it with mode 0700.
	Dir string

	// Cluster and Name are the names of the cluster and of this node. Open rejects a directory that was created with
	// different names. Name must not contain '#', '@' or white space.
	Cluster, Name string

	// Bind is the host:port to listen on. Advertise is the host:port at which
	// the other members reach this one; empty means the listener's address.
	Bind, Advertise string

	// Version is the ramd version. It is stored in snapshots, so that a ramd that is too old to read a snapshot can
	// report which version wrote it.
	Version string

	// Machine is the state machine that commands are applied to. It must be empty: Open restores it.
	Machine Machine

	// Secret returns the secret shared by all members, at least 16 random bytes. While it returns nil, no Raft
	// connection is opened or accepted. It must be safe for concurrent use.
	Secret func() []byte
	// OtherSecret returns a second secret that is also accepted during a secret rotation. All members must accept the
	// new secret before any member returns it from Secret. OtherSecret may be nil or return nil.
	OtherSecret func() []byte

	Logger     zerolog.Logger
	Timeouts   Timeouts
	Compaction Compaction
	// ChooseTimeouts, if not nil, overrides Timeouts. It is called after the Machine has been restored, so that the
	// timeouts can depend on its state.
	ChooseTimeouts func() Timeouts

	// Listen and Dial create the connections between members and may add TLS. Addresses have the form host:port. Dial
	// also receives the name of the node expected at the address.
	Listen func(address string) (net.Listener, error)
	Dial   func(ctx context.Context, address, node string) (net.Conn, error)
	// NodeOf, if not nil, returns the authenticated node name of the client of an accepted connection, or "" if the
	// client is unauthenticated. It prevents one member from impersonating another. It is called after the first bytes
	// have been read.
	NodeOf func(net.Conn) string

	// OnCommit, if not nil, is called with the latency of each Propose whose command was committed. It must be safe for
	// concurrent use.
	OnCommit func(time.Duration)
}

// Timeouts holds the Raft timeouts. Shorter timeouts replace a failed leader sooner but use more CPU in an idle
// cluster. A zero field selects its default. The values must satisfy Lease <= Heartbeat <= Election.
type Timeouts struct {
	// Heartbeat is how long a follower waits for contact from the leader before it starts an election. The default is
	// one second.
	Heartbeat time.Duration
	// Election is how long a candidate waits for votes. The default is 1 s, or Heartbeat if that is longer.
	Election time.Duration
	// Lease is how long a leader remains leader without contact with a majority. The default is 500 ms, or Heartbeat if
	// that is shorter.
	Lease time.Duration
	// Commit is the interval at which an idle leader sends its commit index to the followers; hashicorp/raft adds a
	// random delay of up to the same length. The default is 500 ms. Shorter values use more CPU on every idle node.
	Commit time.Duration
	// Handshake limits the handshake of a new connection. The default is 5 s.
	Handshake time.Duration
}

// Compaction controls when the log is compacted into a snapshot. A zero field selects its default.
type Compaction struct {
	// Threshold is the number of new log entries that triggers a snapshot. The default is 4096.
	Threshold uint64
	// Trailing is the number of entries kept in the log after a snapshot, for members that lag slightly. The default is
	// 4096.
	Trailing uint64
	// Interval controls how often Threshold is checked: at random intervals between Interval and twice Interval. The
	// default is 30 s.
	Interval time.Duration
}

// minSecret is the minimum length of a secret in bytes. A shorter secret could be brute-forced from a recorded
// handshake.
const minSecret = 16

func (c Config) withDefaults() Config {
	c.Timeouts.Heartbeat = cmp.Or(c.Timeouts.Heartbeat, time.Second)
	c.Timeouts.Election = cmp.Or(c.Timeouts.Election, max(time.Second, c.Timeouts.Heartbeat))
	c.Timeouts.Lease = cmp.Or(c.Timeouts.Lease, min(500*time.Millisecond, c.Timeouts.Heartbeat))
	c.Timeouts.Commit = cmp.Or(c.Timeouts.Commit, 500*time.Millisecond)
	c.Timeouts.Handshake = cmp.Or(c.Timeouts.Handshake, 5*time.Second)
	c.Compaction.Threshold = cmp.Or(c.Compaction.Threshold, 4096)
	c.Compaction.Trailing = cmp.Or(c.Compaction.Trailing, 4096)
	c.Compaction.Interval = cmp.Or(c.Compaction.Interval, 30*time.Second)
	return c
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

// rpcTimeout limits one round trip to another member. It is short enough to retry an unresponsive member soon, and long
// enough for a slow disk.
func (t Timeouts) rpcTimeout() time.Duration { return max(3*t.Election, 2*time.Second) }
