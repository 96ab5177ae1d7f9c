package raftstore

import (
	"bytes"
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// handshake runs both sides of a handshake over a pipe.
func handshake(client, server endpoint, to string) (clientErr, serverErr error) {
	near, far := net.Pipe()
	var both sync.WaitGroup
	both.Go(func() {
		defer near.Close()
		clientErr = client.clientHandshake(near, to, client.usableSecret())
	})
	both.Go(func() {
		defer far.Close()
		_, serverErr = server.serverHandshake(far)
	})
	both.Wait()
	return clientErr, serverErr
}

func secret(text string) func() []byte {
	return func() []byte { return []byte(text) }
}

func TestHandshake(t *testing.T) {
	good, other := secret("0123456789abcdef"), secret("fedcba9876543210")
	a := endpoint{cluster: "demo", id: "a#1", secret: good}
	b := endpoint{cluster: "demo", id: "b#1", secret: good}
	with := func(e endpoint, change func(*endpoint)) endpoint {
		change(&e)
		return e
	}
	cases := []struct {
		name                 string
		client, server       endpoint
		to                   string
		clientErr, serverErr string
	}{
		{"members that share the secret connect", a, b, "b#1", "", ""},
		{"a client with another secret is rejected", with(a, func(e *endpoint) { e.secret = other }), b, "b#1", errWrongSecret.Error(), errWrongSecret.Error()},
		{"a server with another secret is rejected", a, with(b, func(e *endpoint) { e.secret = other }), "b#1", errWrongSecret.Error(), errWrongSecret.Error()},
		{"a server without a secret rejects clients", a, with(b, func(e *endpoint) { e.secret = secret("") }), "b#1", "has not received", errNoSecret.Error()},
		{"a server with a short secret rejects clients", a, with(b, func(e *endpoint) { e.secret = secret("short") }), "b#1", "has not received", errNoSecret.Error()},
		{"a client that already uses the new secret connects", with(a, func(e *endpoint) { e.secret, e.otherSecret = other, good }), with(b, func(e *endpoint) { e.otherSecret = other }), "b#1", "", ""},
		{"a server that already uses the new secret is accepted", with(a, func(e *endpoint) { e.otherSecret = other }), with(b, func(e *endpoint) { e.secret, e.otherSecret = other, good }), "b#1", "", ""},
		{"a server that lacks the new secret is rejected", with(a, func(e *endpoint) { e.secret, e.otherSecret = other, secret("") }), b, "b#1", errWrongSecret.Error(), errWrongSecret.Error()},
		{"another incarnation rejects the client", a, b, "b#2", "after it has lost its raft directory", `it expects member "b#2" at this address, and this node is b#1`},
		{"another cluster rejects the client", a, with(b, func(e *endpoint) { e.cluster = "orders" }), "b#1", "another cluster", `it belongs to cluster "demo", and this node to cluster "orders"`},
	}
	for _, tc := range cases {
		t.Run(tc.name, func(t *testing.T) {
			clientErr, serverErr := handshake(tc.client, tc.server, tc.to)
			wantText(t, "client", clientErr, tc.clientErr)
			wantText(t, "server", serverErr, tc.serverErr)
		})
	}
}

// wantText checks that an error contains a text. An empty text means that there must be no error.
func wantText(t *testing.T, who string, err error, text string) {
	t.Helper()
	switch {
	case err == nil && text == "":
	case err == nil || text == "" || !bytes.Contains([]byte(err.Error()), []byte(text)):
		t.Errorf("%s returned %v, want %q", who, err, text)
	}
}

// script sends a prepared side of a handshake and records what the other side sends.
type script struct {
	io.Reader
	bytes.Buffer
}

func (s *script) Read(p []byte) (int, error) { return s.Reader.Read(p) }

func TestRecordedHandshakeCannotBeReplayed(t *testing.T) {
	a := endpoint{cluster: "demo", id: "a#1", secret: secret("0123456789abcdef")}
	b := endpoint{cluster: "demo", id: "b#1", secret: secret("0123456789abcdef")}
	near, far := net.Pipe()
	recorded := &bytes.Buffer{}
	done := make(chan error, 1)
	go func() {
		_, err := b.serverHandshake(struct {
			io.Reader
			io.Writer
		}{io.TeeReader(far, recorded), far})
		done <- err
	}()
	must(t, a.clientHandshake(near, "b#1", a.usableSecret()))
	must(t, <-done)
	replay := &script{Reader: bytes.NewReader(recorded.Bytes())}
	if _, err := b.serverHandshake(replay); !errors.Is(err, errWrongSecret) {
		t.Errorf("the replayed handshake got %v", err)
	}
	if last := replay.Bytes()[replay.Len()-1]; handshakeStatus(last) != wrongSecret {
		t.Errorf("the status of the replay is %d", last)
	}
}

func TestProofOfOneSideIsInvalidForTheOther(t *testing.T) {
	h, resp := clientHello{cluster: "demo", from: "a#1", to: "b#1"}, [nonceSize]byte{1}
	key := []byte("0123456789abcdef")
	if clientSide.prove(key, h, resp) == serverSide.prove(key, h, resp) {
		t.Error("a server's proof can be reflected")
	}
	shifted := clientHello{cluster: "dem", from: "oa#1", to: "b#1"}
	if clientSide.prove(key, h, resp) == clientSide.prove(key, shifted, resp) {
		t.Error("a proof does not delimit the cluster name")
	}
}

func TestHandshakeOfAnotherVersionIsRejected(t *testing.T) {
	b := endpoint{cluster: "demo", id: "b#1", secret: secret("0123456789abcdef")}
	future := &script{Reader: bytes.NewReader(append([]byte(handshakeMagic), handshakeVersion+1))}
	_, err := b.serverHandshake(future)
	wantText(t, "server", err, "run the same version of ramd")
	resp, err := readServerHello(&future.Buffer)
	must(t, err)
	if resp.status != otherVersion || resp.version != handshakeVersion {
		t.Errorf("the response is %+v", resp)
	}
	untrusted := &script{Reader: bytes.NewReader([]byte("GET / HTTP/1.1\r\n\r\n"))}
	if _, err := b.serverHandshake(untrusted); !errors.Is(err, errNotHandshake) {
		t.Errorf("an HTTP request returned %v", err)
	}
}

func TestNodeWithAnotherSecretCannotConnectInEitherDirection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := bootstrappedCluster(t, "a")
		untrusted := c.add("s")
		untrusted.config.Secret = secret("the secret of an unrelated cluster")
		c.reopen(untrusted)
		a := c.nodes["a"]
		dial := func(from, to *node) error {
			conn, err := from.stream.Dial(targetOf(to.id, raft.ServerAddress(to.Address())), testTimeout)
			if err == nil {
				conn.Close()
			}
			return err
		}
		for range 3 {
			if err := dial(untrusted, a); !errors.Is(err, errWrongSecret) {
				t.Errorf("a node with another secret reaches a member: %v", err)
			}
			if err := dial(a, untrusted); !errors.Is(err, errWrongSecret) {
				t.Errorf("a member reaches a node with another secret: %v", err)
			}
		}
		c.eventually("each rejection to be logged", func() bool { return c.log.count("raft connection rejected") >= 4 })
		if n := c.log.count("raft connection rejected"); n != 4 {
			t.Errorf("%d rejections are logged, want one for each end of two connections", n)
		}
		// The node with another secret cannot participate, even if it is listed as a member.
		must(t, a.AddNonvoter(t.Context(), untrusted.Self()))
		c.propose("one")
		if has, err := untrusted.HasState(); has || err != nil {
			t.Errorf("the node with another secret has state (%v)", err)
		}
	})
}

func TestMemberJoinsAfterReceivingSecret(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := bootstrappedCluster(t, "a")
		b := c.add("b")
		var mu sync.Mutex
		var learned []byte
		b.config.Secret = func() []byte {
			mu.Lock()
			defer mu.Unlock()
			return learned
		}
		c.reopen(b)
		must(t, c.leader().AddNonvoter(t.Context(), b.Self()))
		c.propose("one")
		c.eventually("the rejection to be logged", func() bool { return c.log.count("has not received") > 0 })
		if got := b.machine.commands(); got != nil {
			t.Errorf("without the secret b has %v", got)
		}
		mu.Lock()
		learned = testSecret
		mu.Unlock()
		c.converge("one")
		c.eventually("the change to be logged", func() bool { return c.log.count("accepted again") > 0 })
	})
}

func TestIdleUnauthenticatedConnectionIsClosed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, "a")
		a := c.nodes["a"]
		a.config.Timeouts.Handshake = 20 * time.Millisecond
		c.reopen(a)
		conn, err := c.network.dial(t.Context(), a.Address(), "a")
		must(t, err)
		defer conn.Close()
		must(t, conn.SetDeadline(time.Now().Add(testTimeout)))
		if _, err := conn.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
			t.Errorf("a silent connection ended with %v", err)
		}
	})
}

func TestMemberCannotImpersonateAnother(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := bootstrappedCluster(t, "a")
		a, b := c.nodes["a"], c.add("b")
		for _, test := range []struct {
			authenticated string
			want          error
			timeout       time.Duration
		}{{"b", os.ErrDeadlineExceeded, 200 * time.Millisecond}, {"", os.ErrDeadlineExceeded, 200 * time.Millisecond}, {"c", io.EOF, testTimeout}} {
			a.config.NodeOf = func(net.Conn) string { return test.authenticated }
			c.reopen(a)
			conn, err := b.stream.Dial(targetOf(a.id, raft.ServerAddress(a.Address())), testTimeout)
			must(t, err)
			_ = conn.SetReadDeadline(time.Now().Add(test.timeout)) // fails if node a has closed the pipe already
			if _, err := conn.Read(make([]byte, 1)); !errors.Is(err, test.want) {
				t.Errorf("node b authenticated as %q: %v", test.authenticated, err)
			}
			conn.Close()
		}
	})
}
