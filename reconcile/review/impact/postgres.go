package impact

import (
	"slices"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/hba"
	"github.com/ramhq/ram/reconcile/routing/pooling"
	"github.com/ramhq/ram/spec"
)

func (c *comparison) postgres() {
	const object = "postgres"
	was, is := c.before.Postgres, c.after.Postgres
	if is.Version > was.Version {
		c.add(destroys, object, "upgrades PostgreSQL from %d to %d, which a revert does not undo", was.Version, is.Version)
	}
	hadClients := len(was.HBA) > 0 && !admitsNobody(c.before)
	if hadClients && admitsNobody(c.after) {
		c.add(locksOut, object,
			"locks out all clients that hba admits over the network, because its rules require TLS, which is off")
	}
	if offersTLS(c.before) && !offersTLS(c.after) {
		if !admitsNobody(c.after) {
			c.add(atLogin, object, "can lock out clients that require TLS, or that only a hostssl rule admits")
		}
		c.add(weakens, object, "turns TLS off, so queries and replication are not encrypted")
	}
	if c.keepsTLS() && was.TLSCAFile != is.TLSCAFile {
		c.add(atLogin, object, otherTLS)
	}
	if narrowsHBA(c.before, c.after) {
		c.add(atLogin, object, "can lock out clients that pg_hba.conf admits now")
	}
	trusts := func(i int) bool { return hba.TrustsNetwork(is.HBA[i], is.Version) }
	if slices.ContainsFunc(WideningHBA(c.before, c.after), trusts) {
		c.add(weakens, object, "admits clients from other hosts without authentication")
	}
	// A list admits clients without TLS exactly if it prevents a further rule from making TLS required.
	admitsPlain := !pooling.RequiresTLS(append(slices.Clone(is.HBA), "hostssl all all all scram-sha-256"))
	if pooling.RequiresTLS(was.HBA) && admitsPlain {
		c.add(weakens, object, "admits clients without TLS")
	}
	if len(missing(was.Ident, is.Ident)) > 0 {
		c.add(atLogin, object, "can lock out clients that pg_ident.conf maps now")
	}
}

const otherTLS = "can lock out clients that depend on the present certificates or TLS settings"

// offersTLS reports whether all servers accept connections with TLS.
func offersTLS(c *spec.Cluster) bool {
	ssl, _ := pg.LookupSetting("ssl", c.Postgres.Version)
	lacksTLS := func(n spec.Node) bool { return n.HasData() && !ssl.Equal(c.Parameter(n, "ssl"), "on") }
	return c.ManagesTLS() || !slices.ContainsFunc(c.Nodes, lacksTLS)
}

func (c *comparison) keepsTLS() bool { return offersTLS(c.before) && offersTLS(c.after) }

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
	was := hba.Parse(directLines(before), before.Postgres.Version)
	is := hba.Parse(directLines(after), after.Postgres.Version)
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
func clientRules(c *spec.Cluster) hba.File {
	lines := directLines(c)
	if c.EndpointIsPooled() {
		for _, names := range hba.PooledNames(c.Postgres.HBA, c.Postgres.Version) {
			lines = append(lines, "host "+names+" samenet scram-sha-256")
		}
	}
	return hba.Parse(lines, c.Postgres.Version)
}
