package cluster

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/state"
)

// Query runs a single-column query on a node in a new session, and returns the values as text.
func (c *Cluster) Query(node, sql string, args ...any) []string {
	c.t.Helper()
	s := &Session{c: c, node: node}
	defer s.Close()
	return s.Query(sql, args...)
}

// Exec runs a statement on a node in a new session.
func (c *Cluster) Exec(node, sql string, args ...any) {
	c.t.Helper()
	c.Query(node, sql, args...)
}

// Write commits a new row on the primary. CheckHealthy verifies that every node has all such rows.
func (c *Cluster) Write() {
	c.t.Helper()
	primary := c.Session(c.Primary())
	defer primary.Close()
	c.write(primary)
}

func (c *Cluster) write(primary *Session) {
	c.t.Helper()
	primary.Query("CREATE TABLE IF NOT EXISTS ledger (row int PRIMARY KEY)")
	primary.Query("INSERT INTO ledger VALUES ($1)", c.rows+1)
	c.rows++
}

// CheckHealthy waits for convergence and then checks that:
//   - the plan is empty;
//   - there is one primary, from which all standbys stream;
//   - the replication slots match the spec;
//   - every standby has a newly written row, and all earlier rows from Write.
func (c *Cluster) CheckHealthy() {
	c.t.Helper()
	var s status.Status
	// A node may be reported as healthy just after a fault, but the status must not stay converged while the plan has
	// steps. The two are separate requests, so a single disagreement may only mean that a node has recovered in between.
	var disagreed bool
	c.Until("the cluster is converged and its plan is empty", func() bool {
		s = c.AwaitConverged()
		plan, err := c.CurrentPlan()
		if err != nil {
			return false
		}
		empty := plan.Empty() && len(plan.Blocked) == 0
		now, ok := c.Status()
		disagrees := !empty && ok && Converged(now) == nil
		if disagrees && disagreed {
			c.t.Errorf("the cluster is converged, but the plan is not empty: %s", c.Ctl("plan"))
			return true
		}
		disagreed = disagrees
		return empty
	})
	roles := map[state.Role]int{}
	sessions := map[string]*Session{} // by data node
	for _, n := range s.Nodes {
		roles[n.Role]++
		if n.Role != state.RoleWitness {
			// A clone from an old backup accepts the current password only after replaying the change.
			c.Until("node "+n.Name+" accepts the superuser's password", func() bool {
				conn, err := c.connect(n.Name, pg.Database)
				if err == nil {
					conn.Close(context.Background())
				}
				return err == nil
			})
			session := c.Session(n.Name)
			defer session.Close()
			sessions[n.Name] = session
		}
	}
	if roles[state.RolePrimary] != 1 || roles[state.RoleUnknown] != 0 {
		c.t.Errorf("the cluster converged with the roles %v", roles)
	}
	c.checkServers(s, sessions)
	c.write(sessions[s.Primary])
	want := fmt.Sprintf("%d rows to %d", c.rows, c.rows)
	for name, session := range sessions {
		c.Until(fmt.Sprintf("node %s has %s", name, want), func() bool {
			found, err := column[string](session, attemptTimeout,
				"SELECT count(*) || ' rows to ' || max(row) FROM ledger")
			return err == nil && slices.Equal(found, []string{want})
		})
	}
}

// CurrentPlan returns the plan for the current spec. It returns an error if no node responds successfully.
func (c *Cluster) CurrentPlan() (planner.Plan, error) {
	var response struct {
		Plan planner.Plan `json:"plan"`
	}
	err := errors.New("no ramd is running")
	for _, name := range c.Running() {
		if err = c.RequestAs(c.Token(), name, http.MethodPost, "/plan", struct{}{}, &response); err == nil {
			break
		}
	}
	return response.Plan, err
}

// checkServers verifies roles, replication and slots by querying PostgreSQL directly.
func (c *Cluster) checkServers(s status.Status, sessions map[string]*Session) {
	c.t.Helper()
	for name, session := range sessions {
		role := "standby"
		var slots, standbys []string // expected values
		for _, n := range s.Nodes {
			if other := n.Name; other != name && (sessions[other] != nil || n.WALStore != nil) {
				slots = append(slots, pg.SlotName(other))
				standbys = append(standbys, pg.ApplicationName(other))
			}
		}
		slices.Sort(slots)
		slices.Sort(standbys)
		if name == s.Primary {
			role = "primary"
			// The status is based on the standbys' reports, so check pg_stat_replication on the primary too. A standby
			// that ram does not manage may be connected as well.
			c.Until("the primary streams to every standby", func() bool {
				got, err := c.Downstream(name)
				got = slices.DeleteFunc(got, func(application string) bool { return !strings.HasPrefix(application, "ram_") })
				return err == nil && slices.Equal(got, standbys)
			})
		}
		got := session.Query(`SELECT CASE WHEN pg_is_in_recovery() THEN 'standby' ELSE 'primary' END || ':' ||
			coalesce((SELECT string_agg(slot_name, ' ' ORDER BY slot_name) FROM pg_replication_slots WHERE slot_name LIKE 'ram\_%'), '')`)
		gotRole, gotSlots, _ := strings.Cut(got[0], ":")
		if gotRole != role {
			c.t.Errorf("node %s is a %s, want a %s", name, gotRole, role)
		}
		if diff := cmp.Diff(strings.Join(slots, " "), gotSlots); diff != "" && c.electable(name) {
			c.t.Errorf("slots on node %s (-want +got):\n%s", name, diff)
		}
	}
}

// electable reports whether a node can be promoted, and therefore keeps slots.
func (c *Cluster) electable(name string) bool {
	c.t.Helper()
	type node struct {
		Name     string `json:"name"`
		Priority int    `json:"priority"`
	}
	var nodes []node
	c.must(c.Get(c.Running()[0], "/nodes", &nodes))
	i := slices.IndexFunc(nodes, func(n node) bool { return n.Name == name })
	return i >= 0 && nodes[i].Priority > 0
}

// ExecIn runs statements sequentially in the given database, as the superuser that initdb created.
func (c *Cluster) ExecIn(node, database string, statements ...string) {
	c.t.Helper()
	conn := c.ConnectTo(node, database)
	defer conn.Close(context.Background())
	for _, statement := range statements {
		if _, err := conn.Exec(c.t.Context(), statement); err != nil {
			c.t.Fatalf("%s: %v", statement, err)
		}
	}
}

// CheckValue checks that a query returns exactly one value on the primary, and that it is want.
func (c *Cluster) CheckValue(query, want string) {
	c.t.Helper()
	if got := c.Query(c.Primary(), query); !slices.Equal(got, []string{want}) {
		c.t.Errorf("%s: got %q, want %q", query, got, want)
	}
}

// TerminateRamdSessions terminates ramd's sessions, so that it must log in again, and waits for new reports.
func (c *Cluster) TerminateRamdSessions(nodes ...string) {
	for _, node := range nodes {
		c.Exec(node, "SELECT pg_terminate_backend(pid)::text FROM pg_stat_activity WHERE application_name = 'ramd'")
	}
	c.AwaitConverged()
}
