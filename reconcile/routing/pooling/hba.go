package pooling

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/hba"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// HBA has the rules by which PgBouncer admits clients from the network.
type HBA []hba.PoolerLine

// NewHBA returns the rules that enforce the hba of a spec.
func NewHBA(c *spec.Cluster) HBA {
	lines, _ := translateHBA(c)
	// As on the servers, the spec's lines do not apply to ram's own role, with which ramd checks the poolers.
	own := hba.PoolerLine{Type: "host", Databases: "all", Roles: state.PoolerRole, Method: pg.SCRAM}
	return append(own.AtAllAddresses(), lines...)
}

func translateHBA(c *spec.Cluster) ([]hba.PoolerLine, []hba.PoolerGap) {
	return hba.PoolerLines(c.Postgres.HBA, c.Postgres.Version, func() []hba.KnownRole { return knownRoles(c) })
}

// knownRoles returns the declared roles that can log in, and whose memberships are exactly those in the spec. Each role
// comes with its direct and indirect groups, including itself. PgBouncer's rules cannot refer to memberships, so a
// +group of pg_hba.conf is translated to a list of these roles.
func knownRoles(c *spec.Cluster) (known []hba.KnownRole) {
	declared := map[string]spec.Role{}
	for _, r := range c.Roles {
		declared[r.Name] = r
	}
	isUncertain := func(name string) bool {
		// From PostgreSQL 16 on, a role with CREATEROLE becomes a member of each role that it creates.
		joinsCreated := declared[name].CreateRole && c.Postgres.Version >= 16
		// The drift policy may also keep manual changes to the role, such as a further membership.
		return joinsCreated || c.Drift.Keeps(spec.RolePath(name), c.Postgres.Version)
	}
	for _, r := range c.Roles {
		if !r.Login || r.Ensure == spec.Absent {
			continue
		}
		groups := []string{r.Name}
		// groups grows during the loop, until it has the indirect memberships too.
		for i := 0; i < len(groups); i++ {
			for _, m := range declared[groups[i]].AllMemberships() {
				if !slices.Contains(groups, m.Name) {
					groups = append(groups, m.Name)
				}
			}
		}
		if !slices.ContainsFunc(groups, isUncertain) {
			known = append(known, hba.KnownRole{Name: r.Name, Groups: groups})
		}
	}
	return known
}

func usesInterfaces(line hba.PoolerLine) bool {
	return line.Address == hba.SameHost || line.Address == hba.SameNet
}

// UsesInterfaces reports whether the rules depend on the addresses of the pooler's host.
func (h HBA) UsesInterfaces() bool { return slices.ContainsFunc(h, usesInterfaces) }

// OnHost returns the rules for a host whose interfaces have the given addresses and prefix lengths. Each line with
// samehost or samenet becomes one line per interface: for the interface's own address, or for its network.
func (h HBA) OnHost(interfaces []netip.Prefix) (rules HBA) {
	for _, line := range h {
		if !usesInterfaces(line) {
			rules = append(rules, line)
			continue
		}
		for _, network := range interfaces {
			if line.Address == hba.SameHost {
				network = netip.PrefixFrom(network.Addr(), network.Addr().BitLen())
			}
			rules = append(rules, line.At(network))
		}
	}
	return rules
}

// Lines returns the lines of Config.HBAFile. PgBouncer can load them unless UsesInterfaces is true.
func (h HBA) Lines() []string {
	// Only PgBouncer's system user can reach its Unix socket.
	lines := []string{"local all all " + pg.SCRAM}
	for _, line := range h {
		lines = append(lines, line.String())
	}
	return lines
}

// Text returns Config.HBA.
func (h HBA) Text() string { return strings.Join(h.Lines(), "\n") + "\n" }

// HBAWarnings describes the clients that poolers which enforce the hba of a spec treat differently than it states. The
// last warning is always present: either the poolers admit no client, or their own connections widen the access to
// PostgreSQL.
func HBAWarnings(c *spec.Cluster) (warnings []string) {
	lines, gaps := translateHBA(c)
	for _, gap := range gaps {
		result := "they reject the clients that need this line: connect those directly to PostgreSQL"
		// A line that rejects clients is applied to more of them, so that the poolers admit none that it excludes.
		if gap.Widened {
			result = "they reject every client that this line could match: put the lines for pooled clients before it"
		}
		warnings = append(warnings, fmt.Sprintf("pooler: hba[%d] has %s, which the poolers do not support; %s",
			gap.Index, gap.Feature, result))
	}
	if !slices.ContainsFunc(lines, func(l hba.PoolerLine) bool { return l.Method != hba.MethodReject }) {
		return append(warnings, "pooler: the poolers reject every client: add a line to postgres.hba that admits "+
			"the applications with a password")
	}
	return append(warnings, "pooler: a role that hba admits from any address can also log in from the nodes' addresses, "+
		"because the poolers connect from there")
}
