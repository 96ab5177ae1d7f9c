package clustercmd

import (
	"bytes"
	"errors"
	"flag"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/cmd/internal/ctl/ctltest"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/hclspec"
)

var update = flag.Bool("update", false, "rewrite the HAProxy configuration in the guides")

// exampleHAProxy returns the output of ramctrl tools example haproxy for a cluster with spec s.
func exampleHAProxy(t *testing.T, s *spec.Cluster, args ...string) string {
	t.Helper()
	f := newCluster(t)
	f.Always("GET /spec", api.SpecResponse{Revision: 1, Spec: s})
	got := ctltest.Operator{Cluster: f}.Run(t.Context(), append([]string{"example", "haproxy"}, args...)...)
	if got.Code != 0 {
		t.Fatalf("%+v", got)
	}
	return got.Stdout
}

func TestHAProxyConfigInTheGuidesIsUpToDate(t *testing.T) {
	const quickstart, guide = "../../../../examples/quickstart.hcl", "../../../../examples/guides/haproxy.cfg"
	text, err := os.ReadFile(quickstart)
	if err != nil {
		t.Fatal(err)
	}
	c, problems := hclspec.Parse([]hclspec.Source{{Name: quickstart, Text: text}}, hclspec.Options{})
	if c == nil {
		t.Fatal(problems)
	}
	got := exampleHAProxy(t, c)
	if *update {
		if err := os.WriteFile(guide, []byte(got), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(guide)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(string(want), got); diff != "" {
		t.Errorf("make golden updates %s: %s", guide, diff)
	}
	t.Run("syntax", func(t *testing.T) {
		if _, err := exec.LookPath("haproxy"); err != nil {
			t.Skip("needs haproxy: run .ci/install/prerequisites.sh --integration as root")
		}
		for _, file := range []string{guide, "../../../../examples/docker/haproxy.cfg"} {
			out, err := exec.Command("haproxy", "-c", "-f", file).CombinedOutput()
			if err != nil || strings.Contains(string(out), "WARNING") {
				t.Errorf("%s: %v\n%s", file, err, out)
			}
		}
	})
}

// The load balancer image has its own configuration, because it resolves nodes through Docker's DNS.
func TestDockerHAProxyHasTheSameHealthChecks(t *testing.T) {
	text, err := os.ReadFile("../../../../examples/docker/haproxy.cfg")
	if err != nil {
		t.Fatal(err)
	}
	example := exampleHAProxy(t, ctltest.Spec())
	for _, setting := range []string{"timeout client 24d\n", "timeout server 24d\n", "option clitcpka\n", "timeout check 3s\n", "retries 0\n", " inter 250ms fastinter 50ms downinter 50ms fall 3 rise 1 observe layer4 error-limit 1 on-error mark-down on-marked-down shutdown-sessions "} {
		if !strings.Contains(example, setting) || !strings.Contains(string(text), setting) {
			t.Errorf("%q is not in both files", setting)
		}
	}
}

func TestExampleHAProxyKeepsSessionsWhileRamdRestarts(t *testing.T) {
	t.Parallel()
	postgres, ramd := listen(t), listen(t)
	go func() {
		for {
			conn, err := postgres.Accept()
			if err != nil {
				return
			}
			go func() { defer conn.Close(); _, _ = io.Copy(conn, conn) }()
		}
	}()
	slow := make(chan struct{}) // a health check that receives from this channel takes a second
	// A health check that receives from this channel gets no response, and the following one succeeds.
	lost := make(chan struct{})
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/primary" {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		select {
		case <-slow:
			time.Sleep(time.Second)
		case <-lost:
			panic(http.ErrAbortHandler)
		default:
		}
	})}
	go func() { _ = server.Serve(ramd) }()
	t.Cleanup(func() { server.Close() })

	s := ctltest.Spec()
	s.Nodes = s.Nodes[:1]
	s.Nodes[0].Host, s.Nodes[0].Ports.Postgres, s.Nodes[0].Ports.API = "127.0.0.1", portOf(postgres), portOf(ramd)
	port, _ := startHAProxy(t, s)

	deadline := time.Now().Add(time.Minute)
	var session net.Conn
	for session == nil || !echoes(session, deadline) {
		if time.Now().After(deadline) {
			t.Fatal("HAProxy does not forward connections to PostgreSQL")
		}
		time.Sleep(10 * time.Millisecond)
		session, _ = net.Dial("tcp", transport.Address("127.0.0.1", port))
	}
	slow <- struct{}{}
	slow <- struct{}{} // HAProxy has received the first response, or has timed out
	if !echoes(session, deadline) {
		t.Error("the session was closed because a health check took a second")
	}
	lost <- struct{}{}
	slow <- struct{}{} // HAProxy has counted the failure
	if !echoes(session, deadline) {
		t.Error("the session was closed because one health check failed")
	}
	server.Close()
	if _, err := session.Read(make([]byte, 1)); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("the session is still open although ramd's port is closed: %v", err)
	}
}

func TestExampleHAProxyKeepsTheSessionsOfALaggingStandby(t *testing.T) {
	t.Parallel()
	s := ctltest.Spec()
	s.Nodes = s.Nodes[:2]
	var firstLags, firstFails atomic.Bool
	for i := range s.Nodes {
		postgres := listen(t)
		go func() { // sends the index of its node, and then echoes
			for {
				conn, err := postgres.Accept()
				if err != nil {
					return
				}
				go func() {
					defer conn.Close()
					_, _ = io.Copy(conn, io.MultiReader(bytes.NewReader([]byte{byte(i)}), conn))
				}()
			}
		}()
		ramd := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			fails := firstFails.Load() || firstLags.Load() && r.URL.Query().Has("lag")
			if r.URL.Path != "/replica" || i == 0 && fails {
				w.WriteHeader(http.StatusServiceUnavailable)
			}
		}))
		t.Cleanup(ramd.Close)
		s.Nodes[i].Host, s.Nodes[i].Ports.Postgres, s.Nodes[i].Ports.API = "127.0.0.1", portOf(postgres), portOf(ramd.Listener)
	}
	_, port := startHAProxy(t, s)
	deadline := time.Now().Add(time.Minute)
	// reach opens sessions until count of them in a row lead to a node, and returns the last. All stay open.
	reach := func(node byte, count int) (session net.Conn) {
		for inRow := 0; inRow < count; time.Sleep(50 * time.Millisecond) {
			if time.Now().After(deadline) {
				t.Fatalf("no %d sessions in a row lead to node %d", count, node)
			}
			conn, err := net.Dial("tcp", transport.Address("127.0.0.1", port))
			if err != nil {
				continue
			}
			t.Cleanup(func() { conn.Close() })
			_ = conn.SetDeadline(deadline)
			session = conn
			inRow++
			got := make([]byte, 1)
			if _, err := conn.Read(got); err != nil || got[0] != node {
				inRow = 0
			}
		}
		return session
	}

	reach(1, 1) // both standbys get sessions
	reader := reach(0, 1)
	firstLags.Store(true)
	reach(1, 10)
	if !echoes(reader, deadline) {
		t.Fatal("the session was closed because its standby lags")
	}
	firstFails.Store(true)
	if _, err := reader.Read(make([]byte, 1)); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("the session is still open although its standby has failed: %v", err)
	}
}

// startHAProxy runs HAProxy with the example for a spec until the test ends, or skips the test. It does not wait for the
// ports to open.
func startHAProxy(t *testing.T, s *spec.Cluster) (port, readPort int) {
	t.Helper()
	if testing.Short() {
		t.Skip("integration test")
	}
	if _, err := exec.LookPath("haproxy"); err != nil {
		t.Skip("needs haproxy: run .ci/install/prerequisites.sh --integration as root")
	}
	write, read := listen(t), listen(t)
	port, readPort = portOf(write), portOf(read)
	config := filepath.Join(t.TempDir(), "haproxy.cfg")
	text := exampleHAProxy(t, s, "--port", strconv.Itoa(port), "--read-port", strconv.Itoa(readPort))
	// Raise the timeout, so that a stall of this process does not fail a check. If the setting were missing from the
	// example, the timeout would be the check interval.
	text = strings.Replace(text, "timeout check 3s\n", "timeout check 10m\n", 1)
	if err := os.WriteFile(config, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	write.Close()
	read.Close()
	var log bytes.Buffer
	haproxy := exec.Command("haproxy", "-db", "-f", config)
	haproxy.Stdout, haproxy.Stderr = &log, &log
	if err := haproxy.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = haproxy.Process.Kill()
		_ = haproxy.Wait()
		if t.Failed() {
			t.Log(log.String())
		}
	})
	return port, readPort
}

func listen(t *testing.T) net.Listener {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	return l
}

func portOf(l net.Listener) int { return l.Addr().(*net.TCPAddr).Port }

// echoes reports whether a byte written to conn is echoed back.
func echoes(conn net.Conn, deadline time.Time) bool {
	_ = conn.SetDeadline(deadline)
	b := []byte{'x'}
	if _, err := conn.Write(b); err != nil {
		return false
	}
	_, err := conn.Read(b)
	return err == nil
}

func TestExampleHAProxyFollowsTheSpec(t *testing.T) {
	s := ctltest.Spec()
	s.Nodes[0].Ports.API = 8081
	s.Nodes[1].Host = "fd00::12"
	s.API = &spec.API{Allow: []string{"10.0.0.0/8"}}
	got := exampleHAProxy(t, s, "--port", "6000", "--read-port", "6001")
	for text, times := range map[string]int{
		"    bind :6000\n":                         1,
		"    bind :6001\n":                         1,
		"    server a 10.0.0.11:5432 port 8081\n":  3,
		"    server b [fd00::12]:5432 port 8080\n": 3,
		"    server ":                              6, // none for the witness
		"# The api block of the cluster's spec must allow the address of this machine.\n": 1,
	} {
		if n := strings.Count(got, text); n != times {
			t.Errorf("%q occurs %d times, want %d", text, n, times)
		}
	}
	if t.Failed() {
		t.Log(got)
	}
}
