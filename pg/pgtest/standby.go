package pgtest

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/history"
	"github.com/ramhq/ram/pg/instance/standby"
)

// DetachedFiles returns the configuration of a standby without a primary.
func DetachedFiles(settings ...string) pg.ConfigFiles {
	f := Files(append(settings, "primary_conninfo = ''", "primary_slot_name = ''")...)
	f.Standby = true
	return f
}

// Pair starts a primary and a standby that streams from it. The settings are the standby's.
func Pair(t *testing.T, settings ...string) (a, b *Node) {
	t.Helper()
	a = StartPrimary(t)
	a.SQL(t, "CREATE TABLE public.t AS SELECT 1 AS n")
	b = New(t, "b").MustClone(t, a)
	b.SetUpstream(t, a, settings...)
	b.MustStart(t)
	WaitFor(t, "streaming", func() bool { return Probe(t, b).Receiver.Streaming() })
	a.AwaitSenders(t, 1)
	return a, b
}

// AwaitSenders waits until the node streams WAL to the given number of standbys that use StandbyFiles. A standby
// reports that it is streaming as soon as it has connected, before it has requested WAL or acquired its slot.
func (n *Node) AwaitSenders(t *testing.T, standbys int) {
	t.Helper()
	const query = "SELECT count(*) FROM pg_stat_replication WHERE application_name = 'b' AND state = 'streaming'"
	WaitFor(t, "the WAL senders", func() bool { return n.SQL(t, query) == strconv.Itoa(standbys) })
}

// SetUpstream configures the node as a standby of a, and reloads the server if it is running.
func (n *Node) SetUpstream(t *testing.T, a *Node, settings ...string) {
	t.Helper()
	f := StandbyFiles(a, "ram_b")
	f.Managed += strings.Join(settings, "\n") + "\n"
	n.Write(t, f)
}

// Write writes configuration files, and reloads them if the server runs.
func (n *Node) Write(t *testing.T, f pg.ConfigFiles) {
	t.Helper()
	if err := n.Data.Conf.Write(f); err != nil {
		t.Fatal(err)
	}
	if guard.Postmaster(n.DataDir()) != 0 {
		if err := n.Process.Reload(); err != nil {
			t.Fatal(err)
		}
	}
}

// Detach disconnects a standby from its primary.
func Detach(t *testing.T, n *Node) instance.DetachedEnd {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	f, err := n.Replication.Detach(ctx)
	if err != nil {
		t.Fatal(err)
	}
	return f
}

// StandbyFiles returns the configuration of a standby of upstream.
func StandbyFiles(upstream *Node, slot string) pg.ConfigFiles {
	conninfo := pg.Conninfo{
		"host": "127.0.0.1", "port": strconv.Itoa(upstream.Config.Port), "user": Replicator,
		"password": ReplicatorPassword, "application_name": "b",
	}
	f := Files("primary_conninfo = '"+strings.ReplaceAll(conninfo.String(), "'", "''")+"'", "primary_slot_name = '"+slot+"'")
	f.Standby = true
	return f
}

// CloneOptions returns the options that clone a node from a primary as generation 2.
func CloneOptions(t *testing.T, from *Node) standby.CloneOptions {
	t.Helper()
	return standby.CloneOptions{
		Generation: 2, SystemID: Inspect(t, from).SystemID,
		Source:   pg.Conninfo{"host": "127.0.0.1", "port": strconv.Itoa(from.Config.Port), "user": Replicator},
		Password: ReplicatorPassword, Slot: "ram_b", Files: StandbyFiles(from, "ram_b"),
		SuperuserPassword: from.Config.SuperuserPassword,
	}
}

// MustClone clones the node from another one.
func (n *Node) MustClone(t *testing.T, from *Node) *Node {
	t.Helper()
	if err := n.Clone(t.Context(), CloneOptions(t, from)); err != nil {
		t.Fatal(err)
	}
	return n
}

// Promote promotes a standby, and checks that it accepts writes.
func Promote(t *testing.T, n *Node) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	if err := n.Replication.Promote(ctx); err != nil {
		t.Fatal(err)
	}
	n.SQL(t, "CREATE TABLE public.written ()")
	n.SQL(t, "DROP TABLE public.written")
}

// Crash kills a server.
func Crash(t *testing.T, n *Node) {
	t.Helper()
	if err := n.Process.KillTree(t.Context()); err != nil {
		t.Fatal(err)
	}
	if exited := n.Process.Exited(); exited != nil { // KillTree does not wait for a guard that responds slowly
		WaitClosed(t, "the guard to report the exit", exited)
	}
}

// PromoteBeforeSwitchpoint promotes a standby from timeline 1 to 3. It leaves the history file of a server that was to
// follow a timeline 2, which begins 64 MB later, so the switchpoints in that file decrease.
func PromoteBeforeSwitchpoint(t *testing.T, n *Node) {
	t.Helper()
	if err := n.History.ReserveTimelines(3); err != nil {
		t.Fatal(err)
	}
	Promote(t, n)
	h, _, err := history.Read(n.SystemUser(), n.DataDir(), 3)
	if err != nil || len(h.Ancestors) == 0 {
		t.Fatalf("the history of timeline 3 is %+v, %v", h, err)
	}
	text := fmt.Sprintf("1\t%s\tpromoted\n\n2\t%s\tpromoted\n", h.Begin()+64<<20, h.Begin())
	if err := n.SystemUser().WriteFile(history.Path(n.DataDir(), 3), []byte(text)); err != nil {
		t.Fatal(err)
	}
}
