package impact

import (
	"slices"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/routing/pooling"
	"github.com/ramhq/ram/spec"
)

var postgresRules = Table[spec.Postgres]{
	Pairs: single("postgres", func(c *spec.Cluster) spec.Postgres { return c.Postgres }),
	Rules: []Rule[spec.Postgres]{
		{Paths: "postgres.version postgres.bin_dir postgres.wal_dir", Impact: spec.ImpactInterrupt, When: "changed"},
		{
			Paths:  "postgres.resources.memory postgres.resources.cpus node.resources.memory node.resources.cpus",
			Impact: spec.ImpactInterrupt, When: "a derived parameter needs a restart",
		},
		{
			Paths: "postgres.version", Impact: spec.ImpactDestroy, When: "raised",
			Effect: func(c Change[spec.Postgres]) string {
				return TextIf(c.Is.Version > c.Was.Version,
					"upgrades PostgreSQL from %d to %d, which a revert does not undo", c.Was.Version, c.Is.Version)
			},
		},
		{
			Paths: "postgres.rollback_window", Impact: spec.ImpactWeaken, When: "lowered",
			Effect: func(c Change[spec.Postgres]) string {
				return TextIf(c.Is.RollbackLimit() < c.Was.RollbackLimit(),
					"shortens the time in which a major upgrade can be rolled back")
			},
		},
		{
			Paths: "postgres.tls postgres.hba", Impact: spec.ImpactLockout, When: "TLS is then off, and all rules require it",
			Effect: func(c Change[spec.Postgres]) string {
				hadClients := len(c.Was.HBA) > 0 && !admitsNobody(c.Before)
				return TextIf(hadClients && admitsNobody(c.After),
					"locks out all clients that hba admits over the network, because its rules require TLS, which is off")
			},
		},
		{
			Paths: "postgres.tls", Impact: spec.ImpactLockout, When: "turned off", AtLogin: true,
			Effect: func(c Change[spec.Postgres]) string {
				return TextIf(endsTLS(c.Before, c.After) && !admitsNobody(c.After),
					"can lock out clients that require TLS, or that only a hostssl rule admits")
			},
		},
		{
			Paths: "postgres.tls", Impact: spec.ImpactWeaken, When: "turned off",
			Effect: func(c Change[spec.Postgres]) string {
				return TextIf(endsTLS(c.Before, c.After), "turns TLS off, so queries and replication are not encrypted")
			},
		},
		{
			Paths: "postgres.tls_ca_file", Impact: spec.ImpactLockout, When: "changed", AtLogin: true,
			Effect: func(c Change[spec.Postgres]) string {
				usesTLS := offersTLS(c.Before) && offersTLS(c.After)
				return TextIf(usesTLS && c.Was.TLSCAFile != c.Is.TLSCAFile, otherTLS)
			},
		},
		{
			Paths: "postgres.hba postgres.hba_first", Impact: spec.ImpactLockout,
			When: "a rule is removed, narrowed or overridden", AtLogin: true,
			Effect: func(c Change[spec.Postgres]) string {
				return TextIf(narrowsHBA(c.Before, c.After), "can lock out clients that pg_hba.conf admits now")
			},
		},
		{
			Paths: "postgres.hba", Impact: spec.ImpactWeaken, When: "a rule trusts other hosts, or TLS becomes optional",
			Effect: func(c Change[spec.Postgres]) string {
				trusts := func(i int) bool { return pg.TrustsNetwork(c.Is.HBA[i], c.Is.Version) }
				return TextIf(slices.ContainsFunc(WideningHBA(c.Before, c.After), trusts),
					"admits clients from other hosts without authentication")
			},
		},
		{
			Paths: "postgres.hba", Impact: spec.ImpactWeaken, When: "a rule trusts other hosts, or TLS becomes optional",
			Effect: func(c Change[spec.Postgres]) string {
				// A list admits clients without TLS exactly if it prevents a further rule from making TLS required.
				admitsPlain := !pooling.RequiresTLS(append(slices.Clone(c.Is.HBA), "hostssl all all all scram-sha-256"))
				return TextIf(pooling.RequiresTLS(c.Was.HBA) && admitsPlain, "admits clients without TLS")
			},
		},
		{
			Paths: "postgres.ident", Impact: spec.ImpactLockout, When: "a line is changed or removed", AtLogin: true,
			Effect: func(c Change[spec.Postgres]) string {
				return TextIf(len(missing(c.Was.Ident, c.Is.Ident)) > 0, "can lock out clients that pg_ident.conf maps now")
			},
		},
	},
	Harmless: "postgres.user",
}

const otherTLS = "can lock out clients that depend on the present certificates or TLS settings"

// offersTLS reports whether all servers accept connections with TLS.
func offersTLS(c *spec.Cluster) bool {
	ssl, _ := pg.LookupSetting("ssl", c.Postgres.Version)
	lacksTLS := func(n spec.Node) bool { return n.HasData() && !ssl.Equal(c.Parameter(n, "ssl"), "on") }
	return c.ManagesTLS() || !slices.ContainsFunc(c.Nodes, lacksTLS)
}

func endsTLS(before, after *spec.Cluster) bool { return offersTLS(before) && !offersTLS(after) }

// admitsNobody reports whether the spec has rules for the network, none of which can match.
func admitsNobody(c *spec.Cluster) bool { return pooling.RequiresTLS(c.Postgres.HBA) && !offersTLS(c) }

// narrowsHBA reports whether a change of hba may keep a direct client from logging in as before.
func narrowsHBA(before, after *spec.Cluster) bool {
	was, is := before.Postgres, after.Postgres
	same := slices.Equal(was.HBA, is.HBA) && was.HBAFirst == is.HBAFirst
	return !same && !clientRules(after).Preserves(clientRules(before))
}

// WideningHBA returns the indexes of the lines in after's hba that may admit a client which cannot log in that way
// before. Such a line need not be new: one that preceded it may be gone.
func WideningHBA(before, after *spec.Cluster) (indexes []int) {
	was := pg.NewHBA(directLines(before), before.Postgres.Version)
	is := pg.NewHBA(directLines(after), after.Postgres.Version)
	for _, line := range is.Beyond(was) {
		if i := slices.Index(after.Postgres.HBA, line); i >= 0 {
			indexes = append(indexes, i)
		}
	}
	return indexes
}

// directLines returns the lines of pg_hba.conf that can apply to direct clients. It follows pgconf.HBAFor, but omits the
// lines for ram's own roles, and has one line for all nodes, so that their addresses do not matter.
func directLines(c *spec.Cluster) []string {
	general := []string{"local all all scram-sha-256", "host all " + pg.Superuser + " samenet scram-sha-256"}
	if c.Postgres.HBAFirst {
		return slices.Concat(c.Postgres.HBA, general)
	}
	return slices.Concat(general, c.Postgres.HBA)
}

// clientRules returns directLines, and the lines for the poolers' connections.
func clientRules(c *spec.Cluster) pg.HBA {
	lines := directLines(c)
	if c.EndpointIsPooled() {
		for _, names := range pg.PooledNames(c.Postgres.HBA, c.Postgres.Version) {
			lines = append(lines, "host "+names+" samenet scram-sha-256")
		}
	}
	return pg.NewHBA(lines, c.Postgres.Version)
}
