package standby_test

import (
	"context"
	"io"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/standby"
	"github.com/ramhq/ram/pg/pgtest"
)

// stallingProxy returns the port of a proxy to a server. The proxy stops forwarding responses after the given number of
// bytes, and then closes stalled.
func stallingProxy(t *testing.T, to *pgtest.Node, after int64) (port string, stalled <-chan struct{}) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	var left atomic.Int64
	left.Store(after)
	exhausted, stall := context.WithCancel(context.Background())
	t.Cleanup(stall)
	go func() {
		for {
			client, err := l.Accept()
			if err != nil {
				return
			}
			server, err := net.Dial("tcp", "127.0.0.1:"+strconv.Itoa(to.Config.Port))
			if err != nil {
				client.Close()
				return
			}
			t.Cleanup(func() { client.Close(); server.Close() })
			go func() { _, _ = io.Copy(server, client); server.Close() }()
			go func() {
				block := make([]byte, 32<<10)
				for {
					n, err := server.Read(block)
					if err != nil {
						client.Close()
						return
					}
					if left.Add(-int64(n)) < 0 {
						stall()
						select {} // simulates a network failure
					}
					if _, err := client.Write(block[:n]); err != nil {
						return
					}
				}
			}()
		}
	}()
	return strconv.Itoa(l.Addr().(*net.TCPAddr).Port), exhausted.Done()
}

func pgRewind(n *pgtest.Node) (pid int) {
	lines, _ := filepath.Glob("/proc/[0-9]*/cmdline")
	for _, line := range lines {
		text, _ := os.ReadFile(line)
		words := strings.Split(string(text), "\x00")
		if filepath.Base(words[0]) == "pg_rewind" && strings.Contains(string(text), n.DataDir()) {
			pid, _ = strconv.Atoi(strings.Split(line, "/")[2])
			return pid
		}
	}
	return 0
}

func TestPartiallyRewoundDirectoryNeedsClone(t *testing.T) {
	a, b := pgtest.Pair(t)
	failOver(t, a, b, func() { a.SQL(t, "INSERT INTO public.t VALUES (66)"); pgtest.Crash(t, a) })
	o := rewindOptions(t, a, b)
	port, stalled := stallingProxy(t, b, 4<<20)
	o.Source["port"] = port
	copying := make(chan struct{})
	a.OnFailpoint = func(name string) {
		if name == "rewinding" {
			close(copying)
		}
	}
	done := make(chan error, 1)
	go func() { done <- a.Rewind(t.Context(), o) }()
	pgtest.WaitClosed(t, "the first copied byte", copying)
	pgtest.WaitClosed(t, "the proxy to stall", stalled)
	pgtest.Kill(t, pgRewind(a), syscall.SIGKILL)
	pgtest.WantError(t, <-done, standby.ErrRewindImpossible, "pg_rewind was interrupted")
	a.OnFailpoint = nil

	was := pgtest.Inspect(t, b).SystemID
	if got := pgtest.Inspect(t, a); !got.Rewinding || got.Generation != 1 || got.SystemID != was {
		t.Errorf("got %+v, want Rewinding with the previous generation and system identifier", got)
	}
	// pg_rewind 13 may leave the file in this state.
	if err := os.Truncate(filepath.Join(a.DataDir(), "global", "pg_control"), 0); err != nil {
		t.Fatal(err)
	}
	if got := pgtest.Inspect(t, a); !got.Rewinding || got.Generation != 1 || got.SystemID != was {
		t.Errorf("without a control file: %+v", got)
	}
	pgtest.WantError(t, a.Process.Start(t.Context(), instance.StartOptions{}), nil, "pg_rewind was interrupted", "must be re-cloned")
	o.Source["port"] = strconv.Itoa(b.Config.Port)
	pgtest.WantError(t, a.Rewind(t.Context(), o), standby.ErrRewindImpossible)
	c := pgtest.CloneOptions(t, b)
	if err := a.Clone(t.Context(), c); err != nil {
		t.Fatal(err)
	}
	if got := pgtest.Inspect(t, a); got.Rewinding || got.RewoundForTerm != 0 || got.Generation != 2 {
		t.Errorf("the clone is %+v, want generation 2 without any rewind state", got)
	}
	a.MustStart(t)
	pgtest.WaitFor(t, "streaming", func() bool { return pgtest.Probe(t, a).Receiver.Streaming() })
}

func TestHungRewindIsKilled(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	a, b := pgtest.Pair(t)
	failOver(t, a, b, func() { a.SQL(t, "INSERT INTO public.t VALUES (66)"); a.MustStop(t) })
	o := rewindOptions(t, a, b)
	o.Source["port"], _ = stallingProxy(t, b, 4<<20)
	config := a.Config
	config.StallTimeout = 3 * time.Second
	err := pgtest.Open(t, config).Rewind(t.Context(), o)
	pgtest.WantError(t, err, standby.ErrRewindImpossible, "pg_rewind: killed, because it made no progress for 3s")
	if pid := pgRewind(a); pid != 0 {
		t.Errorf("pg_rewind still runs as process %d", pid)
	}
}
