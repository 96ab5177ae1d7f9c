package failures

import (
	"net"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

func TestLastingProblemsOfANodeAreNotOnlyLogged(t *testing.T) {
	t.Parallel()
	s := cluster.OneNode
	s.Node = map[string]string{"a": "ports {\n  health = 5500\n}"}
	s.Parameters = `unix_socket_directories = "/proc/missing"`
	c := cluster.NewIdle(t, s.String())
	taken, err := net.Listen("tcp", net.JoinHostPort(c.Host("a"), "5500"))
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	c.StartWith("a", "--watchdog", filepath.Join(t.TempDir(), "missing"))
	c.Apply("")
	warns := func(text string) bool {
		s, _ := c.Status()
		return strings.Contains(strings.Join(s.Warnings, "\n"), "node a: "+text)
	}
	const port = "could not listen on ports.health"
	c.Until("the status has the warnings", func() bool {
		return warns(port) && warns("PostgreSQL has no socket") && warns("the kernel watchdog cannot be used")
	})
	c.Until("an event has a warning", func() bool {
		return slices.ContainsFunc(c.Events(), func(e state.Event) bool { return strings.Contains(e.Reason, port) })
	})
	taken.Close()
	c.Until("only that warning ends", func() bool { return warns("PostgreSQL has no socket") && !warns(port) })
}
