package lockout

import (
	"fmt"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/hba"
	"github.com/ramhq/ram/reconcile/routing/pooling"
	"github.com/ramhq/ram/reconcile/state"
)

// UnenforcedHBA returns the condition of a node whose poolers have yet to enforce rules. It is a warning if they would
// reject one of their recent clients, and otherwise a notice.
func UnenforcedHBA(rules pooling.HBA, major int, recent []state.SeenClient) state.Condition {
	c := state.Condition{
		Code: state.PoolerIgnoresHBA, Severity: state.Info,
		Message: "its pooler does not enforce hba until the next change of the spec",
		Remedy:  "apply any change; its plan names the clients that would be locked out",
	}
	rejected := describeRejected(rules, major, recent)
	if rejected == "" {
		return c
	}
	c.Severity = state.Warning
	c.Message += ", which would lock out " + rejected
	c.Remedy = "add lines for these clients to postgres.hba; ramctrl plan then names any that remain"
	return c
}

// IgnoredHBA returns the warning of a node whose poolers should enforce rules, but have a supervisor that cannot. It
// returns nil unless the rules reject one of their recent clients.
func IgnoredHBA(rules pooling.HBA, major int, recent []state.SeenClient) []state.Condition {
	rejected := describeRejected(rules, major, recent)
	if rejected == "" {
		return nil
	}
	return []state.Condition{{
		Code: state.PoolerIgnoresHBA, Severity: state.Warning,
		Message: "its pooler does not enforce hba until its supervisor is replaced, which would lock out " + rejected,
		Remedy:  "add lines to postgres.hba for those that you need; then send the parent process of each PgBouncer SIGTERM",
	}}
}

// describeRejected lists some of the recent clients that rules reject. It returns "" if there is none.
func describeRejected(rules pooling.HBA, major int, recent []state.SeenClient) string {
	const maxNamed = 3
	file := hba.Parse(rules.Lines(), major)
	var rejected []string
	for _, seen := range recent {
		if slices.ContainsFunc(file.Match(seen.Kind.Client, nil), isRejection) {
			rejected = append(rejected, describe(seen.Kind))
		}
	}
	rejected = slices.Compact(slices.Sorted(slices.Values(rejected)))
	if extra := len(rejected) - maxNamed; extra > 0 {
		rejected = append(rejected[:maxNamed], fmt.Sprintf("and %d more", extra))
	}
	return strings.Join(rejected, ", ")
}

// pooler returns the node as its pooled clients find it, up to their authentication.
func (s server) pooler() server {
	s.hba = s.poolerHBA
	s.offersTLS = s.spec.ManagesTLS()
	return s
}

// poolerRules returns the rules of a spec's poolers as lines of pg_hba.conf.
func poolerRules(s server, admission state.PoolerAdmission) []string {
	switch {
	case admission == state.AdmitByHBA:
		return pooling.NewHBA(s.spec).Lines()
	case s.spec.ManagesTLS() && pooling.RequiresTLS(s.spec.Postgres.HBA):
		return []string{"local all all " + pg.SCRAM, "hostssl all all all " + pg.SCRAM}
	}
	return []string{"local all all " + pg.SCRAM, "host all all all " + pg.SCRAM}
}
