package impact

import (
	"slices"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/pooling"
	"github.com/ramhq/ram/spec"
)

var postgresRules = table[spec.Postgres]{
	pairs: single("postgres", func(c *spec.Cluster) spec.Postgres { return c.Postgres }),
	rules: []rule[spec.Postgres]{
		{paths: "postgres.version postgres.bin_dir", impact: spec.ImpactInterrupt, when: "changed"},
		{
			paths:  "postgres.resources.memory postgres.resources.cpus node.resources.memory node.resources.cpus",
			impact: spec.ImpactInterrupt, when: "a derived parameter needs a restart",
		},
		{
			paths: "postgres.version", impact: spec.ImpactDestroy, when: "raised",
			effect: func(c change[spec.Postgres]) string {
				return textIf(c.is.Version > c.was.Version,
					"upgrades PostgreSQL from %d to %d, which a revert does not undo", c.was.Version, c.is.Version)
			},
		},
		{
			paths: "postgres.rollback_window", impact: spec.ImpactWeaken, when: "lowered",
			effect: func(c change[spec.Postgres]) string {
				return textIf(c.is.RollbackLimit() < c.was.RollbackLimit(),
					"shortens the time in which a major upgrade can be rolled back")
			},
		},
		{
			paths: "postgres.tls postgres.hba", impact: spec.ImpactLockout, when: "TLS is then off, and all rules require it",
			effect: func(c change[spec.Postgres]) string {
				hadClients := len(c.was.HBA) > 0 && !admitsNobody(c.before)
				return textIf(hadClients && admitsNobody(c.after),
					"locks out all clients that hba admits over the network, because its rules require TLS, which is off")
			},
		},
		{
			paths: "postgres.tls", impact: spec.ImpactLockout, when: "turned off", atLogin: true,
			effect: func(c change[spec.Postgres]) string {
				return textIf(endsTLS(c.before, c.after) && !admitsNobody(c.after),
					"can lock out clients that require TLS, or that only a hostssl rule admits")
			},
		},
		{
			paths: "postgres.tls", impact: spec.ImpactWeaken, when: "turned off",
			effect: func(c change[spec.Postgres]) string {
				return textIf(endsTLS(c.before, c.after), "turns TLS off, so queries and replication are not encrypted")
			},
		},
		{
			paths: "postgres.tls_ca_file", impact: spec.ImpactLockout, when: "changed", atLogin: true,
			effect: func(c change[spec.Postgres]) string {
				usesTLS := offersTLS(c.before) && offersTLS(c.after)
				return textIf(usesTLS && c.was.TLSCAFile != c.is.TLSCAFile, otherTLS)
			},
		},
		{
			paths: "postgres.hba postgres.hba_first", impact: spec.ImpactLockout,
			when: "a rule is removed, narrowed or overridden", atLogin: true,
			effect: func(c change[spec.Postgres]) string {
				return textIf(narrowsHBA(c.before, c.after), "can lock out clients that pg_hba.conf admits now")
			},
		},
		{
			paths: "postgres.hba", impact: spec.ImpactWeaken, when: "a rule trusts other hosts, or TLS becomes optional",
			effect: func(c change[spec.Postgres]) string {
				trusts := func(line string) bool { return pg.TrustsNetwork(line, c.is.Version) }
				return textIf(slices.ContainsFunc(missing(c.is.HBA, c.was.HBA), trusts),
					"admits clients from other hosts without authentication")
			},
		},
		{
			paths: "postgres.hba", impact: spec.ImpactWeaken, when: "a rule trusts other hosts, or TLS becomes optional",
			effect: func(c change[spec.Postgres]) string {
				// A list admits clients without TLS exactly if it prevents a further rule from making TLS required.
				admitsPlain := !pooling.RequiresTLS(append(slices.Clone(c.is.HBA), "hostssl all all all scram-sha-256"))
				return textIf(pooling.RequiresTLS(c.was.HBA) && admitsPlain, "admits clients without TLS")
			},
		},
		{
			paths: "postgres.ident", impact: spec.ImpactLockout, when: "a line is changed or removed", atLogin: true,
			effect: func(c change[spec.Postgres]) string {
				return textIf(len(missing(c.was.Ident, c.is.Ident)) > 0, "can lock out clients that pg_ident.conf maps now")
			},
		},
	},
	harmless: "postgres.user",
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

// clientRules returns the lines of pg_hba.conf that can apply to clients. It follows pgconf.HBAFor, but omits the lines
// for ram's own roles, and has one line for all nodes, so that their addresses do not matter.
func clientRules(c *spec.Cluster) pg.HBA {
	general := []string{"local all all scram-sha-256", "host all " + pg.Superuser + " samenet scram-sha-256"}
	lines := slices.Concat(general, c.Postgres.HBA)
	if c.Postgres.HBAFirst {
		lines = slices.Concat(c.Postgres.HBA, general)
	}
	if c.EndpointIsPooled() {
		for _, names := range pg.PooledNames(c.Postgres.HBA, c.Postgres.Version) {
			lines = append(lines, "host "+names+" samenet scram-sha-256")
		}
	}
	return pg.NewHBA(lines, c.Postgres.Version)
}
