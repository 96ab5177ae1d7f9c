package raftstore

import (
	"errors"
	"io"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// TestMembersChangeToAnotherSecret rotates the secret on one member at a time, as their cluster state changes. The
// members keep working, and a node with only the old secret loses its connections.
func TestMembersChangeToAnotherSecret(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		type secrets struct{ use, other []byte }
		next := []byte("another secret of the tests, 40 bytes ..")
		c := bootstrappedCluster(t, "a", "b", "c")
		known := map[string]*atomic.Pointer[secrets]{}
		for name, n := range c.nodes {
			current := &atomic.Pointer[secrets]{}
			current.Store(&secrets{use: testSecret})
			n.config.Secret = func() []byte { return current.Load().use }
			n.config.OtherSecret = func() []byte { return current.Load().other }
			known[name] = current
			c.reopen(n)
		}
		removed := c.add("former") // has the first secret and is no longer a member
		a := c.nodes["a"]
		conn, err := removed.stream.Dial(targetOf(a.id, raft.ServerAddress(a.Address())), testTimeout)
		must(t, err)
		defer conn.Close()

		commands := []string{}
		for _, step := range []struct {
			name string
			secrets
		}{{"accepted", secrets{testSecret, next}}, {"used", secrets{next, testSecret}}, {"alone", secrets{next, nil}}} {
			for _, name := range []string{"a", "b", "c"} {
				known[name].Store(&step.secrets)
				commands = append(commands, step.name+" "+name)
				c.propose(commands[len(commands)-1])
			}
		}
		delete(c.nodes, "former")
		c.converge(commands...)
		must(t, conn.SetDeadline(time.Now().Add(5*time.Second)))
		_, err = conn.Write([]byte{0})
		must(t, err)
		if _, err := io.ReadAll(conn); err != nil {
			t.Errorf("the old connection ends with %v", err)
		}
		if _, err := removed.stream.Dial(targetOf(a.id, raft.ServerAddress(a.Address())), testTimeout); !errors.Is(err, errWrongSecret) {
			t.Errorf("a new connection with the old secret returned %v", err)
		}
	})
}
