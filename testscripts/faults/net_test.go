package faults

import (
	"context"
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"testing"
	"time"

	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// echoNet returns three hosts that each run an echo server.
func echoNet(t *testing.T) (*Net, map[string]*Host) {
	t.Helper()
	Need(t)
	n := NewNet()
	t.Cleanup(n.Close)
	hosts := map[string]*Host{}
	for i, name := range []string{"a", "b", "c"} {
		h, err := NewHost(n, name, netip.AddrFrom4([4]byte{10, 77, 1, byte(i + 1)}))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			if err := h.Close(); err != nil {
				t.Error(err)
			}
		})
		hosts[name] = h
		var l net.Listener
		err = h.space.do(func() error {
			l, err = net.Listen("tcp", h.Addr.String()+":7")
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { l.Close() })
		go echo(l)
	}
	return n, hosts
}

func echo(l net.Listener) {
	for {
		conn, err := l.Accept()
		if err != nil {
			return
		}
		go func() {
			defer conn.Close()
			_, _ = io.Copy(conn, conn)
		}()
	}
}

// reach echoes one byte over a new connection.
func reach(from, to *Host, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	conn, err := from.Dial(ctx, "tcp", to.Addr.String()+":7")
	if err != nil {
		return err
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(timeout))
	if _, err := conn.Write([]byte{'x'}); err != nil {
		return err
	}
	_, err = io.ReadFull(conn, make([]byte, 1))
	return err
}

func TestNetFaults(t *testing.T) {
	n, hosts := echoNet(t)
	for _, c := range []struct {
		rule   string
		fault  func()
		closed map[link]bool // the pairs that have no connection
	}{
		{"without faults every host reaches every other", func() {}, nil},
		{
			"a host that is cut reaches only itself",
			func() { n.Cut("a") },
			map[link]bool{{"a", "b"}: true, {"a", "c"}: true, {"b", "a"}: true, {"c", "a"}: true},
		},
		{
			"a one-way cut disconnects only that pair",
			func() { n.CutOneWay("a", "b") },
			map[link]bool{{"a", "b"}: true, {"b", "a"}: true},
		},
		{
			"a split does not affect connections within each side",
			func() { n.Split([]string{"a"}, []string{"b", "c"}) },
			map[link]bool{{"a", "b"}: true, {"a", "c"}: true, {"b", "a"}: true, {"c", "a"}: true},
		},
		{
			"repairing one host does not clear the faults of others",
			func() { n.Cut("a", "b"); n.Repair("a") },
			map[link]bool{{"a", "b"}: true, {"c", "b"}: true, {"b", "a"}: true, {"b", "c"}: true},
		},
		{
			"a host with a dropped port can still connect to that port of others",
			func() { n.Drop(Drop{Host: "a", Ports: []uint16{7}}) },
			map[link]bool{{"b", "a"}: true, {"c", "a"}: true},
		},
		{"a dropped port does not affect other ports", func() { n.Drop(Drop{Host: "a", Ports: []uint16{8}}) }, nil},
		{
			"a dropped port of one peer affects only connections to that peer",
			func() { n.Drop(Drop{Host: "a", Peer: "b", PeerPorts: []uint16{7}}) },
			map[link]bool{{"a", "b"}: true},
		},
		{"TCP recovers from partial packet loss", func() { n.Loss("a", 10) }, nil},
		{
			"total packet loss disconnects the host",
			func() { n.Loss("a", 100) },
			map[link]bool{{"a", "b"}: true, {"a", "c"}: true, {"b", "a"}: true, {"c", "a"}: true},
		},
	} {
		t.Run(c.rule, func(t *testing.T) {
			defer n.Heal()
			c.fault()
			for _, from := range hosts {
				for _, to := range hosts {
					closed := c.closed[link{from.Name, to.Name}]
					timeout := cluster.Timeout
					if closed {
						timeout = 100 * time.Millisecond
					}
					if err := reach(from, to, timeout); (err != nil) != closed {
						t.Errorf("%s to %s: %v, want an error: %v", from.Name, to.Name, err, closed)
					}
				}
			}
		})
	}
}

func TestDropSelectsADirection(t *testing.T) {
	packet := make([]byte, 40)
	for _, rule := range []Direction{BothWays, Inbound, Outbound} {
		for _, direction := range []Direction{Inbound, Outbound} {
			want := rule == BothWays || rule == direction
			if got := (Drop{Direction: rule}).drops(direction, "b", packet); got != want {
				t.Errorf("a rule for packets %s a host drops those %s it: %v, want %v", rule, direction, got, want)
			}
		}
	}
}

func TestNetCutIsSilentForOpenConnections(t *testing.T) {
	n, hosts := echoNet(t)
	conn, err := hosts["a"].Dial(t.Context(), "tcp", hosts["b"].Addr.String()+":7")
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	n.Cut("b")
	if _, err := conn.Write([]byte{'x'}); err != nil {
		t.Fatalf("the sender got an error: %v", err)
	}
	_ = conn.SetReadDeadline(time.Now().Add(300 * time.Millisecond))
	if _, err := conn.Read(make([]byte, 1)); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Fatalf("read from a host that is cut: %v, want a timeout", err)
	}
	n.Heal()
	_ = conn.SetReadDeadline(time.Now().Add(2 * time.Minute))
	if _, err := conn.Read(make([]byte, 1)); err != nil {
		t.Errorf("after healing: %v", err)
	}
}

func TestNetLatencyDelaysRoundTripsOfOneHost(t *testing.T) {
	n, hosts := echoNet(t)
	const delay = 60 * time.Millisecond
	n.Latency("a", delay)
	begun := time.Now()
	if err := reach(hosts["b"], hosts["a"], cluster.Timeout); err != nil {
		t.Fatal(err)
	}
	// a sends two delayed packets: the handshake and the echo.
	if took := time.Since(begun); took < 2*delay {
		t.Errorf("a connection and a response took %s, want at least %s", took, 2*delay)
	}
}

func TestHostProcesses(t *testing.T) {
	_, hosts := echoNet(t)
	for _, name := range []string{"a", "b"} {
		// A shell with a child in a separate process group.
		cmd := exec.Command("setsid", "sh", "-c", "sleep 1000 & sleep 1000")
		if err := hosts[name].Start(cmd); err != nil {
			t.Fatal(err)
		}
		go func() { _ = cmd.Wait() }()
	}
	for _, name := range []string{"a", "b"} {
		pgtest.WaitFor(t, "host "+name+" has three processes", func() bool { return len(hosts[name].PIDs()) == 3 })
	}
	hosts["a"].StopAll()
	for _, pid := range hosts["a"].PIDs() {
		pgtest.WaitFor(t, "a process of the host is stopped", func() bool { return processState(pid) == "T" })
	}
	hosts["a"].ContAll()
	for _, pid := range hosts["a"].PIDs() {
		pgtest.WaitFor(t, "a process of the host resumes", func() bool { return processState(pid) == "S" })
	}
	if err := hosts["a"].KillAll(); err != nil {
		t.Error(err)
	}
	if left := hosts["a"].PIDs(); len(left) > 0 {
		t.Errorf("processes %v remain after KillAll", left)
	}
	if got := len(hosts["b"].PIDs()); got != 3 {
		t.Errorf("host b has %d processes after those of host a were killed, want 3", got)
	}
}

func processState(pid int) string {
	p, _ := cluster.ReadProcess(pid)
	return p.State
}
