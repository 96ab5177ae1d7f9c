package cluster

import (
	"cmp"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/monitor/status"
)

// standbyRejected matches the message that a standby logs if its primary is running but rejects the replication
// connection.
var standbyRejected = regexp.MustCompile(
	`could not connect to the primary server: .*(authentication failed|pg_hba\.conf)|could not start WAL streaming: .*does not exist`)

// RejectedStandbys counts the replication connections that a running primary has rejected, according to the logs of the
// nodes' servers.
func (c *Cluster) RejectedStandbys(nodes ...string) (count int) {
	for _, name := range nodes {
		_ = filepath.WalkDir(c.Dir(name), func(path string, _ fs.DirEntry, _ error) error {
			if filepath.Ext(path) == ".log" && path != c.LogFile(name) {
				text, _ := os.ReadFile(path)
				count += len(standbyRejected.FindAll(text, -1))
			}
			return nil
		})
	}
	return count
}

const streamingClients = "SELECT application_name FROM pg_stat_replication WHERE state = 'streaming'"

// Downstream returns the sorted application names of the clients that stream from the primary, or from a standby that
// the status shows as an upstream. It returns an error if a query fails.
func (c *Cluster) Downstream(primary string) ([]string, error) {
	senders := map[string]bool{primary: true}
	s, _ := c.Status()
	for _, n := range s.Nodes {
		senders[cmp.Or(n.Upstream, primary)] = true
	}
	var all []string
	for node := range senders {
		names, err := Column[string](c, node, streamingClients)
		if err != nil {
			return nil, err
		}
		all = append(all, names...)
	}
	slices.Sort(all)
	return all, nil
}

// AwaitUpstream waits until the server of upstream streams to each of the standbys.
func (c *Cluster) AwaitUpstream(upstream string, standbys ...string) {
	c.t.Helper()
	for _, name := range standbys {
		c.Until(fmt.Sprintf("node %s streams from node %s", name, upstream), func() bool {
			names, _ := Column[string](c, upstream, streamingClients)
			return slices.Contains(names, pg.ApplicationName(name))
		})
	}
}

// ReplicationSlots returns the names of a node's permanent slots other than ram's own, sorted and separated by spaces.
func (c *Cluster) ReplicationSlots(node string) string {
	return strings.Join(c.Query(node,
		`SELECT slot_name::text FROM pg_replication_slots WHERE slot_name NOT LIKE 'ram\_%' AND NOT temporary ORDER BY 1`), " ")
}

// AwaitSlotCopies waits until the cluster has converged, and each logical slot has the given number of copies.
func (c *Cluster) AwaitSlotCopies(copies int, slots ...string) {
	c.t.Helper()
	c.Await(fmt.Sprintf("the slots %q have %d copies", slots, copies), func(s status.Status) error {
		for _, slot := range slots {
			if !slices.ContainsFunc(s.Slots, func(x status.SlotStatus) bool { return x.Name == slot && len(x.Copies) == copies }) {
				return fmt.Errorf("%+v", s.Slots)
			}
		}
		return Converged(s)
	})
}

// CheckTLS checks whether the standbys replicate with TLS and, if they do, that their primary cannot be impersonated.
func (c *Cluster) CheckTLS(primary string, on bool) {
	c.t.Helper()
	c.Until(fmt.Sprintf("the standbys replicate with TLS: %t", on), func() bool {
		got := c.Query(primary,
			"SELECT concat(string_agg(DISTINCT s.ssl::text, ' '), count(*)) "+
				"FROM pg_stat_replication r JOIN pg_stat_ssl s USING (pid) WHERE r.state = 'streaming'")
		return got[0] == fmt.Sprintf("%t%d", on, len(ABC)-1)
	})
	c.Until("all servers have applied the change", func() bool {
		return !slices.ContainsFunc(ABC, func(node string) bool { return c.RequiresTLS(node) != on })
	})
	for _, node := range ABC {
		want := "off"
		if on {
			want = "on"
		}
		if got := c.Query(node, "SHOW ssl")[0]; got != want {
			c.t.Errorf("ssl is %s on node %s", got, node)
		}
		verifies := node == primary ||
			c.Query(node, "SELECT (current_setting('primary_conninfo') LIKE '%sslmode=verify-full%')::text")[0] == fmt.Sprint(on)
		if !verifies {
			c.t.Errorf("node %s verifies its primary's certificate: want %t", node, on)
		}
	}
}

// RequiresTLS reports whether a server requires TLS from the other nodes.
func (c *Cluster) RequiresTLS(node string) bool {
	return c.Query(node, "SELECT bool_and(type = 'hostssl')::text FROM pg_hba_file_rules "+
		"WHERE type <> 'local' AND auth_method <> 'reject' AND user_name && '{ram_replication,ram_superuser}'")[0] == "true"
}
