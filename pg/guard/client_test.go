package guard

import (
	"encoding/json"
	"net"
	"path/filepath"
	"testing"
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
