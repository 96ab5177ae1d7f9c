package raftstore

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/rs/zerolog"
)

// childEnv is the environment variable with the childConfig of a process that is going to be killed.
const childEnv = "RAFTSTORE_TEST_CHILD"

// childConfig is one member of a cluster of processes.
type childConfig struct {
	Dir     string
	Members []Member
	Self    int
}

func (c childConfig) config(machine Machine) Config {
	self := c.Members[c.Self]
	return Config{
		Dir: c.Dir, Cluster: "demo", Name: self.Name, Bind: self.Address, Machine: machine,
		Secret: func() []byte { return testSecret }, Logger: zerolog.Nop(),
		Timeouts:   Timeouts{Heartbeat: 200 * time.Millisecond, Election: 200 * time.Millisecond, Lease: 150 * time.Millisecond, Commit: 20 * time.Millisecond},
		Compaction: Compaction{Threshold: 64, Trailing: 16, Interval: 20 * time.Millisecond},
		Listen:     listenTCP, Dial: dialTCP,
	}
}

func TestMain(m *testing.M) {
	if text := os.Getenv(childEnv); text != "" {
		fmt.Fprintln(os.Stderr, "child:", proposeUntilKilled(text))
		os.Exit(1)
	}
	os.Exit(m.Run())
}

// proposeUntilKilled proposes commands while this process is the leader, and prints each acknowledged command with its
// sequence number.
func proposeUntilKilled(text string) error {
	var child childConfig
	if err := json.Unmarshal([]byte(text), &child); err != nil {
		return err
	}
	ctx := context.Background()
	store, err := Open(child.config(&commandLog{}))
	if err != nil {
		return err
	}
	if err := store.Bootstrap(ctx, child.Members); err != nil && err != ErrHasState {
		return err
	}
	number := 0 // spans all terms of this process, so that no command is proposed twice
	return store.Lead(ctx, func(ctx context.Context) error {
		for {
			number++
			command := fmt.Sprintf("%s-%d-%d", store.name, os.Getpid(), number)
			position, err := store.Propose(ctx, []byte(command))
			if ctx.Err() != nil || err != nil {
				return ErrNotLeader // makes Lead retry
			}
			fmt.Printf("%d %s\n", position, command)
		}
	})
}

// acknowledged collects the sequence numbers and commands printed by the children.
type acknowledged struct {
	mu        sync.Mutex
	positions map[int]string
	twice     []string
}

// read reads a child's lines. A last line that the kill has truncated does not count as acknowledged.
func (a *acknowledged) read(out io.Reader) {
	for lines := bufio.NewReader(out); ; {
		text, err := lines.ReadString('\n')
		if err != nil {
			return
		}
		var position int
		var command string
		if _, err := fmt.Sscanf(text, "%d %s\n", &position, &command); err != nil {
			continue
		}
		a.mu.Lock()
		if before, ok := a.positions[position]; ok {
			a.twice = append(a.twice, fmt.Sprintf("position %d: %s and %s", position, before, command))
		}
		a.positions[position] = command
		a.mu.Unlock()
	}
}

func (a *acknowledged) count() int {
	a.mu.Lock()
	defer a.mu.Unlock()
	return len(a.positions)
}

// child is a running process.
type child struct {
	cmd  *exec.Cmd
	read chan struct{}
}

func startChild(t *testing.T, config childConfig, into *acknowledged) *child {
	t.Helper()
	text, err := json.Marshal(config)
	must(t, err)
	cmd := exec.Command(os.Args[0], "-test.run=^$")
	cmd.Env = append(os.Environ(), childEnv+"="+string(text))
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	cmd.Stderr = os.Stderr
	out, err := cmd.StdoutPipe()
	must(t, err)
	must(t, cmd.Start())
	c := &child{cmd: cmd, read: make(chan struct{})}
	go func() {
		defer close(c.read)
		into.read(out)
	}()
	return c
}

// kill kills the process, simulating a host failure, and returns once all of its output has been read.
func (c *child) kill() {
	_ = c.cmd.Process.Kill()
	<-c.read
	_ = c.cmd.Wait()
}

// createMembers creates the directory of each child, and thus its incarnation.
func createMembers(t *testing.T, names []string) []childConfig {
	t.Helper()
	configs := make([]childConfig, len(names))
	var members []Member
	for i, name := range names {
		dir := filepath.Join(t.TempDir(), "raft")
		created, err := openDirectory(dir, "demo", name)
		must(t, err)
		created.close()
		configs[i] = childConfig{Dir: dir, Self: i}
		members = append(members, Member{Name: name, Incarnation: created.Incarnation, Address: freeAddress(t)})
	}
	for i := range configs {
		configs[i].Members = members
	}
	return configs
}

func TestNoAcknowledgedCommandIsLostByKill(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	for _, tc := range []struct {
		name     string
		nodes    []string
		kills    int
		allNodes bool // kill all nodes simultaneously
	}{
		{"a single node", []string{"a"}, 12, true},
		{"one of three nodes at a time", []string{"a", "b", "c"}, 12, false},
		{"all three nodes simultaneously", []string{"a", "b", "c"}, 6, true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			configs := createMembers(t, tc.nodes)
			acks := &acknowledged{positions: map[int]string{}}
			children := make([]*child, len(configs))
			t.Cleanup(func() {
				for _, child := range children {
					if child != nil {
						child.kill()
					}
				}
			})
			victims := func() []int {
				hit := rand.Perm(len(configs))
				if tc.allNodes {
					return hit
				}
				return hit[:1]
			}
			for i, config := range configs {
				children[i] = startChild(t, config, acks)
			}
			for range tc.kills {
				awaitProgress(t, acks)
				delay, hit := rand.N(150*time.Millisecond), victims()
				t.Logf("killing members %v after %s", hit, delay)
				time.Sleep(delay)
				for _, i := range hit {
					_ = children[i].cmd.Process.Kill()
				}
				for _, i := range hit {
					children[i].kill()
					children[i] = startChild(t, configs[i], acks)
				}
			}
			awaitProgress(t, acks)
			for i, child := range children {
				child.kill()
				children[i] = nil
			}
			wantAcknowledged(t, configs, acks)
		})
	}
}

// awaitProgress waits until some more commands are acknowledged.
func awaitProgress(t *testing.T, acks *acknowledged) {
	t.Helper()
	deadline := time.Now().Add(testTimeout)
	for enough := acks.count() + 20; acks.count() < enough; time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("the processes have stopped acknowledging commands")
		}
	}
}

// wantAcknowledged reopens the directories, and checks that every node has each acknowledged command exactly once.
func wantAcknowledged(t *testing.T, configs []childConfig, acks *acknowledged) {
	t.Helper()
	if len(acks.twice) > 0 {
		t.Errorf("acknowledged at the same position:\n%s", strings.Join(acks.twice, "\n"))
	}
	var machines []*commandLog
	var stores []*Store
	for _, config := range configs {
		machine := &commandLog{}
		store, err := Open(config.config(machine))
		must(t, err)
		defer store.Close()
		machines, stores = append(machines, machine), append(stores, store)
	}
	applied := awaitBarrier(t, stores)
	for i, store := range stores {
		awaitApplied(t, store, applied)
		commands := machines[i].commands()
		for position, command := range acks.positions {
			if position > len(commands) || commands[position-1] != command {
				t.Errorf("%s: command %s was acknowledged at position %d and is missing", store.name, command, position)
			}
		}
		slices.Sort(commands)
		if unique := slices.Compact(slices.Clone(commands)); len(unique) != len(commands) {
			t.Errorf("%s has applied %d commands twice", store.name, len(commands)-len(unique))
		}
	}
	t.Logf("%d acknowledged commands", len(acks.positions))
}

// awaitBarrier waits for a leader that has applied everything.
func awaitBarrier(t *testing.T, stores []*Store) (applied uint64) {
	t.Helper()
	for deadline := time.Now().Add(testTimeout); time.Now().Before(deadline); time.Sleep(5 * time.Millisecond) {
		for _, store := range stores {
			if store.IsLeader() && store.Barrier(t.Context()) == nil {
				return store.Applied()
			}
		}
	}
	t.Fatal("no leader after the kills")
	return 0
}
