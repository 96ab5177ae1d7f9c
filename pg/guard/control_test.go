package guard

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// listen connects to a guard. next returns its next message.
func listen(t *testing.T, w *testServer) (conn net.Conn, next func() message) {
	t.Helper()
	conn, err := net.Dial("unix", w.cfg.Socket)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	lines := bufio.NewScanner(conn)
	return conn, func() message {
		t.Helper()
		_ = conn.SetReadDeadline(time.Now().Add(time.Minute))
		if !lines.Scan() {
			t.Fatal("the guard closed the connection")
		}
		var m message
		if err := json.Unmarshal(lines.Bytes(), &m); err != nil {
			t.Fatal(err)
		}
		return m
	}
}

func TestGuardToleratesOtherProtocolVersions(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	w := newTestServer(t)
	w.spawn(t)
	conn, next := listen(t, w)
	if m := next(); m.Event != eventHello || m.Version != Protocol {
		t.Errorf("the first message is %+v, want the hello event", m)
	}
	fmt.Fprintln(conn, `{"v":9,"id":1,"op":"unknown","term":4}`)
	if m := next(); m.ID != 1 || m.Error == nil || m.Error.Code != CodeUnknownOp {
		t.Errorf("unknown operation: %+v", m)
	}
	fmt.Fprintln(conn, `{"v":9,"id":2,"op":"stop","mode":"unknown"}`)
	if m := next(); m.ID != 2 || m.Error == nil || m.Error.Code != CodeBadMode {
		t.Errorf("unknown mode: %+v", m)
	}
	fmt.Fprintln(conn, `{"v":9,"id":3,"op":"status","new_field":true}`)
	if m := next(); m.ID != 3 || m.Error != nil || m.Status.State != Running ||
		!strings.Contains(m.Status.Ignored, "new_field") {
		t.Errorf("unknown field: %+v", m)
	}
}

func TestUnknownFieldOfANewerGuardIsReported(t *testing.T) {
	m, err := decodeMessage([]byte(`{"v":2,"status":{"pid":7,"new_field":true}}`))
	if err != nil || m.Status.PID != 7 || !strings.Contains(m.Status.Ignored, "new_field") {
		t.Errorf("decoded %+v, %v", m.Status, err)
	}
}

func TestSocketPaths(t *testing.T) {
	t.Run("a dead guard's socket is replaced", func(t *testing.T) {
		w := newTestServer(t)
		stale, err := net.ListenUnix("unix", &net.UnixAddr{Name: w.cfg.Socket})
		if err != nil {
			t.Fatal(err)
		}
		stale.SetUnlinkOnClose(false)
		stale.Close()
		w.spawn(t)
		info, err := os.Stat(w.cfg.Socket)
		if err != nil || info.Mode().Perm() != 0o600 {
			t.Errorf("%v, %v; want mode 0600", info, err)
		}
	})
	t.Run("a running guard's socket is not replaced", func(t *testing.T) {
		first, second := newTestServer(t), newTestServer(t)
		first.spawn(t)
		second.cfg.Socket = first.cfg.Socket
		wantSpawnError(t, second, "the guard of another data directory uses")
	})
	t.Run("a file is not a socket", func(t *testing.T) {
		w := newTestServer(t)
		if err := os.WriteFile(w.cfg.Socket, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		wantSpawnError(t, w, "is not a socket; move it away")
	})
	t.Run("too long", func(t *testing.T) {
		w := newTestServer(t)
		w.cfg.Socket = filepath.Join(w.dir, strings.Repeat("x", 100))
		if _, err := Spawn(t.Context(), helperCommand("guard"), w.cfg); !errors.Is(err, ErrSocketPath) {
			t.Errorf("%v, want ErrSocketPath", err)
		}
	})
}

// The next guard may start as soon as the exit event is sent, before the previous one has closed its connections.
func TestExitingGuardKeepsTheSocketOfTheNextOne(t *testing.T) {
	path := filepath.Join(t.TempDir(), "guard.sock")
	previous, err := listenControl(path)
	if err != nil {
		t.Fatal(err)
	}
	previous.stopListening()
	next, err := listenControl(path)
	if err != nil {
		t.Fatal(err)
	}
	defer next.close()
	previous.close()
	if _, err := os.Stat(path); err != nil {
		t.Error(err)
	}
}

// The test acts as a guard's loop that finds the server gone right after it has greeted a client.
func TestNewClientReceivesTheExitEvent(t *testing.T) {
	path := filepath.Join(t.TempDir(), "guard.sock")
	s, err := listenControl(path)
	if err != nil {
		t.Fatal(err)
	}
	go s.serve()
	go func() {
		s.respond(<-s.calls, message{Status: &Status{State: Running}})
		s.broadcast(message{Event: eventEnded, Status: &Status{State: Ended, Exit: &Exit{Code: 1}}})
		s.close()
	}()
	c, err := Connect(t.Context(), path)
	if err != nil {
		t.Fatal(err)
	}
	waitDone(t, c)
	<-s.closed
	if exit, err := c.Exit(); err != nil || exit.Code != 1 {
		t.Errorf("exit %+v, %v; want code 1", exit, err)
	}
}

func TestOneGuardPerDataDirectory(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	w := newTestServer(t)
	w.spawn(t)
	other := w.cfg
	other.Socket = filepath.Join(w.dir, "other.sock")
	if _, err := Spawn(t.Context(), helperCommand("guard"), other); !errors.Is(err, ErrBusy) {
		t.Errorf("second guard: %v, want ErrBusy", err)
	}
}

// A caller that returned earlier would find no server, and start a second guard or replace the data directory.
func TestCanceledSpawnAwaitsTheGuard(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	w := newTestServer(t)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	slow := append([]string{"/bin/sh", "-c", `sleep 0.3; exec "$@"`, "sh"}, helperCommand("guard")...)
	if c, err := Spawn(ctx, slow, w.cfg); err == nil {
		c.Close()
	}
	c, err := Connect(t.Context(), w.cfg.Socket)
	if err != nil {
		t.Fatalf("the guard cannot be reached after Spawn has returned: %v", err)
	}
	c.Close()
	w.connect(t).Close(context.Background())
}

func reachable(t *testing.T, w *testServer) bool {
	c, err := Connect(t.Context(), w.cfg.Socket)
	if err != nil {
		return false
	}
	c.Close()
	return Postmaster(w.cfg.DataDir) != 0
}

func wantSpawnError(t *testing.T, w *testServer, reason string) {
	t.Helper()
	_, err := Spawn(t.Context(), helperCommand("guard"), w.cfg)
	if err == nil || !strings.Contains(err.Error(), reason) {
		t.Errorf("%v, want an error with %q", err, reason)
	}
}
