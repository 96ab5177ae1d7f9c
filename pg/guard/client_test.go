package guard

import (
	"encoding/json"
	"net"
	"path/filepath"
	"slices"
	"testing"
	"time"
)

// A response that was sent before the event may arrive after it.
func TestStaleResponseDoesNotUndoExitEvent(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "guard.sock")
	listener, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	exit := &Exit{Signal: "killed"}
	go func() {
		conn, err := listener.Accept()
		if err != nil {
			return
		}
		defer conn.Close()
		out := json.NewEncoder(conn)
		for _, m := range []message{
			{Event: eventHello, Status: &Status{State: Running}},
			{Event: eventClearing, Status: &Status{State: KillingOrphans, Exit: exit}},
			{ID: 1, Status: &Status{State: Running}},
			{ID: 2, Status: &Status{State: KillingOrphans, Exit: exit}},
		} {
			if out.Encode(m) != nil {
				return
			}
		}
	}()
	c, err := Connect(t.Context(), socket)
	if err != nil {
		t.Fatal(err)
	}
	<-c.PostmasterExited()
	<-c.Done()
	if s := c.Last().State; s != KillingOrphans {
		t.Errorf("the state is %s, want KillingOrphans", s)
	}
}

func TestStopSucceedsIfTheGuardExitsBeforeItResponds(t *testing.T) {
	for name, stop := range map[string]func(*Client) error{
		"Stop":     func(c *Client) error { return c.Stop(t.Context(), Immediate, 0) },
		"KillTree": func(c *Client) error { return c.KillTree(t.Context()) },
	} {
		socket := filepath.Join(t.TempDir(), "guard.sock")
		listener, err := net.Listen("unix", socket)
		if err != nil {
			t.Fatal(err)
		}
		defer listener.Close()
		go func() {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			defer conn.Close()
			out := json.NewEncoder(conn)
			_ = out.Encode(message{Event: eventHello, Status: &Status{State: Running}})
			_ = json.NewDecoder(conn).Decode(new(request))
			_ = out.Encode(message{Event: eventEnded, Status: &Status{State: Ended, Exit: &Exit{Signal: "killed"}}})
		}()
		c, err := Connect(t.Context(), socket)
		if err != nil {
			t.Fatal(err)
		}
		if err := stop(c); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestAnOlderGuardGetsTheRenewalThatItSupports(t *testing.T) {
	// The first operation of each version is the one to use.
	for version, supported := range map[string][]string{"0.1": {"renew"}, "0.2": {"renew_suspendable", "renew"}} {
		socket := filepath.Join(t.TempDir(), "guard.sock")
		listener, err := net.Listen("unix", socket)
		if err != nil {
			t.Fatal(err)
		}
		defer listener.Close()
		executed := make(chan request, len(supported))
		go func() {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			defer conn.Close()
			in, out := json.NewDecoder(conn), json.NewEncoder(conn)
			_ = out.Encode(message{Event: eventHello, Status: &Status{State: Running}})
			for r := (request{}); in.Decode(&r) == nil; {
				response := message{ID: r.ID, Status: &Status{State: Running}}
				if slices.Contains(supported, r.Op) {
					executed <- r
				} else {
					response.Error = &Error{Code: CodeUnknownOp}
				}
				_ = out.Encode(response)
			}
		}()
		c, err := Connect(t.Context(), socket)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		if err := c.RenewWith(t.Context(), 1, time.Second, Policy{Delegable: true, Grace: time.Hour}); err != nil {
			t.Fatalf("version %s: %v", version, err)
		}
		if got := <-executed; got.Op != supported[0] || got.TTLMS != 1000 || len(executed) > 0 {
			t.Errorf("version %s: got %+v, want only %s for a second", version, got, supported[0])
		}
	}
}
