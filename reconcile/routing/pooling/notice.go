package pooling

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"

	"github.com/ramhq/ram/spec"
)

// ClientsNotice describes how a planned change of the primary affects pooled clients. It is empty without poolers.
func ClientsNotice(c *spec.Cluster) string {
	if c == nil || c.Pooler == nil {
		return ""
	}
	late := "are terminated"
	if c.Pooler.HoldTimeoutAction == spec.HoldFail {
		late = "continue, and the change is aborted"
	}
	notice := fmt.Sprintf("clients of the poolers wait, usually for less than a second, and at most for %s; "+
		"transactions that take longer than %s %s",
		2*c.Pooler.HoldTimeout, c.Pooler.HoldTimeout, late)
	if c.Pooler.Mode == spec.PoolSessions {
		notice = "new clients of the poolers wait, usually for less than a second; those in a session are disconnected"
	}
	if c.Pooler.ReadPort != 0 && c.Pooler.Hook == nil {
		notice += fmt.Sprintf("; those on port %d that read from a standby are not affected", c.Pooler.ReadPort)
	}
	return notice
}

// Warnings returns the restrictions that a change of the spec causes for pooled clients. before is nil for a new
// cluster. tooOld lists the nodes whose PgBouncer does not support prepared statements. A warning that applied to
// before is not repeated.
func Warnings(before, after *spec.Cluster, tooOld []string) (warnings []string) {
	old, next := ownPooler(before), ownPooler(after)
	if tooMany := connectionLimitWarning(after); tooMany != "" && tooMany != connectionLimitWarning(before) {
		warnings = append(warnings, tooMany)
	}
	if next == nil || old != nil && old.Mode == next.Mode {
		return warnings
	}
	if next.Mode == spec.PoolSessions {
		return append(warnings, `pooler: in session mode, a switchover or a restart of the primary `+
			`disconnects existing clients, and only new ones wait: with mode = "transaction" all wait`)
	}
	warnings = append(warnings, `pooler: in transaction mode, clients cannot use session state `+
		`(SET, LISTEN, session-level advisory locks, temporary tables), `+
		`and get no error if they try: connect those that need it directly to PostgreSQL`)
	if len(tooOld) > 0 {
		warnings = append(warnings, fmt.Sprintf("pooler: prepared statements fail with the PgBouncer on %s: "+
			"turn them off in the drivers, or install version 1.21 or later", strings.Join(tooOld, ", ")))
	}
	return warnings
}

// ownPooler returns the pooler block of a spec if ramd runs PgBouncer for it, and otherwise nil.
func ownPooler(c *spec.Cluster) *spec.Pooler {
	if c == nil || c.Pooler == nil || c.Pooler.Hook != nil {
		return nil
	}
	return c.Pooler
}

// connectionLimitWarning returns a warning if the pools of one application can use up the connections of the primary.
func connectionLimitWarning(c *spec.Cluster) string {
	p, pools := ownPooler(c), 0
	if p == nil {
		return ""
	}
	for _, n := range c.Nodes {
		if n.HasData() {
			pools++
		}
	}
	limit, err := strconv.Atoi(cmp.Or(c.Parameter(spec.Node{}, "max_connections"), "100"))
	if err != nil || pools*p.PoolSize < limit {
		return ""
	}
	return fmt.Sprintf("pooler: the nodes may open %d connections for each pair of a role and a database, and "+
		"max_connections is %d: lower pool_size, or raise max_connections", pools*p.PoolSize, limit)
}
