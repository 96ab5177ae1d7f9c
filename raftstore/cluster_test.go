package raftstore

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"
)

// testTimeout is how long a test waits for something before it fails.
const testTimeout = 3 * time.Minute

var errRejected = errors.New("rejected by the machine")

// appliedCommand is one command that a commandLog has applied.
type appliedCommand struct {
	Index   uint64
	Command string
}

// commandLog is a Machine that keeps every command in order. The result of a command is the number of commands so far.
// It rejects "reject ...", and returns ErrIncompatible for "newer ..." unless newVersion is set.
type commandLog struct {
	newVersion bool
	// restoreErr makes Restore fail.
	restoreErr error

	mu      sync.Mutex
	applied []appliedCommand
}

func (l *commandLog) Apply(index uint64, command []byte) (any, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch text := string(command); {
	case strings.HasPrefix(text, "reject"):
		return nil, errRejected
	case strings.HasPrefix(text, "newer") && !l.newVersion:
		return nil, fmt.Errorf("command of version 2: %w", ErrIncompatible)
	default:
		l.applied = append(l.applied, appliedCommand{index, text})
		return len(l.applied), nil
	}
}

func (l *commandLog) Snapshot() ([]byte, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return json.Marshal(l.applied)
}

func (l *commandLog) Restore(snapshot []byte) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.restoreErr != nil {
		return l.restoreErr
	}
	l.applied = nil
	return json.Unmarshal(snapshot, &l.applied)
}

func (l *commandLog) commands() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	var commands []string
	for _, line := range l.applied {
		commands = append(commands, line.Command)
	}
	return commands
}

// node is one host in a test. It keeps its directory and address when its store is closed.
type node struct {
	*Store
	name    string
	config  Config
	machine *commandLog
}

// cluster holds the nodes of one test.
type cluster struct {
	t       *testing.T
	network *network
	log     *logSink
	nodes   map[string]*node // the nodes that the test still uses
	all     []*node          // every node that was added
}

// logSink keeps the log, which is printed if the test fails.
type logSink struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (s *logSink) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.text.Write(p)
}

func (s *logSink) String() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.text.String()
}

func (s *logSink) count(text string) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return strings.Count(s.text.String(), text)
}

var testSecret = []byte("a secret of the tests, 32 bytes.")

// runInBubble runs a subtest in a synctest bubble.
func runInBubble(t *testing.T, name string, test func(*testing.T)) {
	t.Helper()
	t.Run(name, func(t *testing.T) { synctest.Test(t, test) })
}

// newCluster opens nodes that do not form a group yet. Call it in a synctest bubble, where the clock does not advance
// while a node computes or writes, so that a busy machine cannot cause an election.
func newCluster(t *testing.T, names ...string) *cluster {
	t.Helper()
	return newClusterOn(t, newNetwork(), names...)
}

func newClusterOn(t *testing.T, network *network, names ...string) *cluster {
	t.Helper()
	c := &cluster{t: t, network: network, log: &logSink{}, nodes: map[string]*node{}}
	t.TempDir() // the first call registers the cleanup, which must run after the stores are closed
	t.Cleanup(func() {
		for _, n := range c.all {
			n.Close()
		}
		if t.Failed() {
			t.Log(c.log.String())
		}
	})
	for _, name := range names {
		c.add(name)
	}
	return c
}

// add adds a node.
func (c *cluster) add(name string) *node {
	c.t.Helper()
	bind := freeAddress(c.t)
	c.network.name(bind, name)
	n := &node{name: name, config: Config{
		Dir: filepath.Join(c.t.TempDir(), "raft"), Cluster: "demo", Name: name, Bind: bind, Version: "0.1",
		Secret:     func() []byte { return testSecret },
		Logger:     zerolog.New(c.log).With().Timestamp().Str("node", name).Logger(),
		Timeouts:   Timeouts{Heartbeat: 500 * time.Millisecond, Election: 500 * time.Millisecond, Lease: 400 * time.Millisecond, Commit: 20 * time.Millisecond},
		Compaction: Compaction{Threshold: 1 << 20, Trailing: 1 << 20, Interval: time.Hour},
		Listen:     c.network.listen, Dial: c.network.dialFrom(name),
	}}
	c.nodes[name] = n
	c.all = append(c.all, n)
	c.open(n)
	return n
}

// open opens the node with an empty machine, as a new process would.
func (c *cluster) open(n *node) {
	c.t.Helper()
	if err := n.open(); err != nil {
		c.t.Fatalf("open %s: %v", n.name, err)
	}
}

func (n *node) open() (err error) {
	n.machine = &commandLog{}
	n.config.Machine = n.machine
	n.Store, err = Open(n.config)
	return err
}

// Close closes the node's store, if it has one.
func (n *node) Close() error {
	if n.Store == nil {
		return nil
	}
	return n.Store.Close()
}

func (c *cluster) reopen(n *node) {
	c.t.Helper()
	if err := n.Close(); err != nil {
		c.t.Fatalf("close %s: %v", n.name, err)
	}
	c.open(n)
}

func listenTCP(address string) (net.Listener, error) { return net.Listen("tcp", address) }

func dialTCP(ctx context.Context, address, _ string) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, "tcp", address)
}

// freeAddress returns an address that no other test uses.
func freeAddress(t *testing.T) string {
	t.Helper()
	host := fmt.Sprintf("127.%d.%d.%d", 1+rand.IntN(250), rand.IntN(250), 1+rand.IntN(250))
	listener, err := net.Listen("tcp", host+":0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	return listener.Addr().String()
}

// bootstrappedCluster returns a cluster of voters with a leader.
func bootstrappedCluster(t *testing.T, names ...string) *cluster {
	t.Helper()
	return bootstrappedOn(t, newNetwork(), names...)
}

// bootstrappedOn is bootstrappedCluster on a given network. With the real clock the leader may change at any time.
func bootstrappedOn(t *testing.T, network *network, names ...string) *cluster {
	t.Helper()
	c := newClusterOn(t, network, names...)
	var members []Member
	for _, name := range names {
		members = append(members, c.nodes[name].Self())
	}
	must(t, c.nodes[names[0]].Bootstrap(t.Context(), members))
	c.leader()
	return c
}

// leader waits until there is a verified leader whose machine is up to date, and returns it.
func (c *cluster) leader() *node {
	c.t.Helper()
	var leader *node
	c.eventually("a leader", func() bool {
		for _, n := range c.nodes {
			if n.Store != nil && n.Err() == nil && n.IsLeader() && n.VerifyLeader(c.t.Context()) == nil && n.Barrier(c.t.Context()) == nil {
				leader = n
				return true
			}
		}
		return false
	})
	return leader
}

// follower returns a node other than the leader.
func (c *cluster) follower() *node {
	c.t.Helper()
	leader := c.leader()
	for _, n := range c.nodes {
		if n != leader {
			return n
		}
	}
	c.t.Fatal("there is no follower")
	return nil
}

// propose proposes commands at the leader.
func (c *cluster) propose(commands ...string) {
	c.t.Helper()
	for _, command := range commands {
		unknown := false // whether an earlier attempt may have been applied
		c.eventually("acceptance of "+command, func() bool {
			leader := c.leader()
			if unknown && slices.Contains(leader.machine.commands(), command) {
				return true
			}
			_, err := leader.Propose(c.t.Context(), []byte(command))
			unknown = unknown || errors.Is(err, ErrOutcomeUnknown)
			return err == nil
		})
	}
}

// converge waits until every node's machine holds exactly the commands.
func (c *cluster) converge(commands ...string) {
	c.t.Helper()
	for name, n := range c.nodes {
		c.eventually(fmt.Sprintf("%s to have %v", name, commands), func() bool {
			return strings.Join(n.machine.commands(), ",") == strings.Join(commands, ",")
		})
	}
}

func (c *cluster) eventually(what string, done func() bool) {
	c.t.Helper()
	for deadline := time.Now().Add(testTimeout); !done(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			for name, n := range c.nodes {
				if n.Store != nil {
					c.t.Logf("%s: %v members %v error %v", name, n.machine.commands(), n.Members(), n.Err())
				}
			}
			c.t.Fatalf("timed out waiting for %s", what)
		}
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// wantError checks an error with errors.Is, and that its text contains each of mentions.
func wantError(t *testing.T, err, is error, mentions ...string) {
	t.Helper()
	if !errors.Is(err, is) {
		t.Fatalf("error is %v, want %v", err, is)
	}
	for _, text := range mentions {
		if !strings.Contains(err.Error(), text) {
			t.Errorf("error %q does not mention %q", err, text)
		}
	}
}
