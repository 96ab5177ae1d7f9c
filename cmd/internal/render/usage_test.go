package render

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/pg"
)

func TestNamesAndStatementsCannotManipulateTheTerminal(t *testing.T) {
	const evil = "x\x1b[2J\r\u009b\ny"
	for _, text := range []string{
		TopStatements(api.TopStatements{
			State: api.StatementsOK, Statements: []api.TopStatement{{Statement: evil, Database: evil}},
		}, Style{}),
		TopStatements(api.TopStatements{Message: evil, Remedy: evil}, Style{}),
		Sizes(api.Sizes{Partial: evil, Databases: []api.DatabaseSize{
			{Name: evil, Note: evil, Tables: []api.TableSize{{Schema: evil, Name: evil}}},
		}}, Style{}),
		Disks(api.Disks{Nodes: []api.NodeDisks{{Retained: []api.RetainedWAL{{Holder: evil, Remedy: evil}}}}}, Style{}),
	} {
		if strings.ContainsAny(text, "\x1b\r\u009b") || strings.Contains(text, "\ny") || !strings.Contains(text, "x[2J") {
			t.Errorf("%q", text)
		}
	}
}

func TestLockQueues(t *testing.T) {
	client := func(pid int, state string, blockedBy ...int) pg.Backend {
		return pg.Backend{PID: pid, Type: pg.BackendClient, State: state, BlockedBy: blockedBy}
	}
	committing := client(20, "active")
	committing.WaitEvent = "SyncRep"
	a := pg.Activity{Backends: []pg.Backend{
		client(99, "active"), committing, client(21, "active", 20), client(1, "idle in transaction"), client(2, "active", 1),
	}}
	for pid := 3; pid < 10; pid++ {
		a.Backends = append(a.Backends, client(pid, "active", 2))
	}
	for _, synchronous := range []bool{false, true} {
		a.Synchronous = synchronous
		// A cancellation on a synchronous primary could acknowledge a commit that no standby has (S2).
		stop := map[bool]string{false: "cancel", true: "terminate"}[synchronous]
		want := []string{"1 depth 0 blocks 8 /sessions/a/1/terminate", "2 depth 1 blocks 7 /sessions/a/2/" + stop}
		for pid := 3; pid < 8; pid++ {
			want = append(want, fmt.Sprintf("%d depth 2 blocks 0 /sessions/a/%[1]d/%s", pid, stop))
		}
		want = append(want, "20 depth 0 blocks 1", "21 depth 1 blocks 0 /sessions/a/21/"+stop)
		sessions, omitted := LockQueues("a", a)
		var got []string
		for _, s := range sessions {
			line := fmt.Sprint(s.PID, " depth ", s.Depth, " blocks ", s.Blocks)
			if s.Cancel != nil {
				line += " " + s.Cancel.Path
			}
			got = append(got, line)
		}
		if diff := cmp.Diff(want, got); diff != "" || omitted != 2 {
			t.Errorf("synchronous %t: %d omitted (-want +got):\n%s", synchronous, omitted, diff)
		}
	}
}
