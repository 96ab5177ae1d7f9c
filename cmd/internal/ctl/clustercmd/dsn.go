package clustercmd

import (
	"cmp"
	"context"
	"errors"
	"hash/crc32"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/ctl/names"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/routing/pooling"
	"github.com/ramhq/ram/spec"
)

type dsnFlags struct {
	readOnly      bool
	pooled, nodes bool
	user, dbname  string
	driver        string
	workload      string
}

func (a app) dsnCommand() *cobra.Command {
	var f dsnFlags
	cmd := &cobra.Command{
		Use:   "dsn",
		Short: "Print a connection string for the cluster",
		Long: `Print a connection string for the spec's endpoint, or else one that lists all
data nodes. The client then tries each host in turn until it finds the primary
or, with --read-only, a standby if one is available. If the spec has poolers,
the endpoint leads to them and needs --pooled. The string contains no password.

By default it is a URI for libpq, which psql uses. Name any other driver with
--driver: most reject libpq's URI, or connect to a standby with it. Settings
that the string cannot contain are printed to standard error. The drivers are
libpq, psycopg, asyncpg, pgx, lib/pq, jdbc, postgres.js and node-postgres.

The client verifies the servers with the CA certificate that the string names.
ramctrl saves that file in ~/.config/ram, unless the current ca.crt is next to
the token file. Copy it to clients on other hosts.

With --pooled, the string points to the connection poolers. Each pooler routes
to the primary and keeps client connections open during a switchover. With both
--pooled and --read-only, it points to the poolers' read_port, which routes to a
standby if one is available.

The string remains valid after a failover. Clients detect a clean shutdown
immediately, but detect an unresponsive host only by a timeout. The string sets
the keepalives and timeouts that the driver has. libpq's timeout also ends a
COPY or a large statement that a busy server does not read for so long, so
--workload chooses it: 60 s for general, 4 s for short, and none for bulk.`,
		Example: `  psql "$(ramctrl connect dsn --user app --dbname orders)"
  ramctrl connect dsn --driver jdbc --user app --dbname orders
  ramctrl connect dsn --pooled --user app --dbname orders
  ramctrl connect dsn --pooled --read-only --user app --dbname orders
  ramctrl connect dsn --workload bulk --user app --dbname orders
  ramctrl connect dsn --read-only`,
		Args: cobra.NoArgs,
	}
	cmd.Flags().BoolVar(&f.readOnly, "read-only", false, "connect to a standby if there is one")
	cmd.Flags().BoolVar(&f.pooled, "pooled", false, "connect through the connection poolers")
	cmd.Flags().BoolVar(&f.nodes, "nodes", false, "list the nodes even if the spec has an endpoint")
	cmd.Flags().StringVar(&f.user, "user", "", "`ROLE` to connect as (default: the client's default)")
	cmd.Flags().StringVar(&f.dbname, "dbname", "", "`NAME` of the database (default: the only one that ROLE owns, or postgres)")
	cmd.Flags().StringVar(&f.user, "role", "", "`ROLE` to connect as; the same as --user")
	cmd.Flags().StringVar(&f.dbname, "database", "", "`NAME` of the database; the same as --dbname")
	cmd.Flags().StringVar(&f.driver, "driver", "libpq", "`NAME` of the client's driver")
	cmd.Flags().StringVar(&f.workload, "workload", defaultWorkload, "`KIND` of work: general, short or bulk")
	_ = cmd.RegisterFlagCompletionFunc("driver", cobra.FixedCompletions(driverNames(), cobra.ShellCompDirectiveNoFileComp))
	cmd.RunE = a.DoWithClient(func(ctx context.Context, client *api.Client, _ []string) error {
		return a.dsn(ctx, client, f)
	})
	return cmd
}

// dsnOutput is the JSON output of dsn.
type dsnOutput struct {
	Format int `json:"format"`
	// ConnectionString is for the chosen driver, and Notes describe what else that driver needs.
	ConnectionString string   `json:"connection_string"`
	Notes            []string `json:"notes,omitempty"`
	// URI and DSN are the two forms for libpq, whichever driver is chosen.
	URI string `json:"uri"`
	DSN string `json:"dsn"`
}

func (a app) dsn(ctx context.Context, client *api.Client, f dsnFlags) error {
	format, known := drivers[strings.ToLower(f.driver)]
	if !known {
		return cli.Usagef("--driver %q is unknown: use one of %s. For Django, Rails, Knex and Gitea, "+
			"see examples/guides/frameworks.md", f.driver, strings.Join(driverNames(), ", "))
	}
	work, known := workloads[f.workload]
	if !known {
		return cli.Usagef("--workload %q is unknown: use general, short or bulk", f.workload)
	}
	resp, err := names.Applied(ctx, client)
	if err != nil {
		return err
	}
	f.dbname = cmp.Or(f.dbname, defaultDatabase(resp.Spec, f.user))
	e := directTo(resp.Spec, dataNodes(resp.Spec), f.readOnly)
	if f.readOnly && !f.pooled && sharesReads(resp.Spec) {
		e = directTo(resp.Spec, spreadHosts(dataNodes(resp.Spec), f.user+"@"+f.dbname), true)
		e.shared = true
	}
	if f.pooled {
		if resp.Spec.Pooler == nil {
			return errors.New("the spec has no poolers: add the block pooler {} and apply it, or omit --pooled")
		}
		port := resp.Spec.Pooler.Port
		if f.readOnly {
			port = resp.Spec.Pooler.ReadPort
		}
		if port == 0 {
			return errors.New("the poolers have no read port: add read_port to the pooler block of the spec and apply it, or omit --pooled")
		}
		e.pool, e.ports = resp.Spec.Pooler.Mode, slices.Repeat([]int{port}, len(e.hosts))
		e.hosts = spreadHosts(e.hosts, f.user+"@"+f.dbname)
	}
	if c := resp.Spec; c.Endpoint != nil && !f.nodes {
		// The endpoint leads either to a pooler or to the primary, and is used if that is what was requested. A pooler
		// also serves reads, on its read port, but the primary's endpoint never leads to a standby.
		if f.pooled == c.EndpointIsPooled() && (f.pooled || !f.readOnly) {
			if f.readOnly && sharesReads(c) {
				a.Warn("All readers of the endpoint use one standby. Add --nodes to spread them over the poolers.")
			}
			e.useEndpoint(c)
			if f.pooled && !c.Endpoint.HasHolder() {
				a.Warn("The endpoint has no address or command, so %s must lead to a pooler on port %d by your own means. "+
					"If it is a load balancer for PostgreSQL, add --nodes.", e.hosts[0], e.ports[0])
			}
		} else if !f.pooled && c.EndpointIsPooled() {
			a.Warn("This string lists the nodes, because the endpoint leads to the poolers. Add --pooled to use it.")
		}
	}
	e.workload = work
	e.user = f.user
	e.dbname = f.dbname
	e.caFile, err = a.clientCAFile(resp)
	if err != nil {
		return err
	}
	s, err := format(e)
	if err != nil {
		return err
	}
	if !ensuresDatabase(resp.Spec, f.dbname) {
		a.Warn("Database %q may not exist, because the spec does not create it. Check --dbname.", f.dbname)
	}
	if f.pooled && isSuperuser(resp.Spec, f.user) {
		a.Warn("The poolers reject superusers. Omit --pooled for role %q.", f.user)
	}
	if f.workload != defaultWorkload && !s.usesLibpq {
		a.Warn("--workload has no effect on the string for %s, which does not use libpq.", f.driver)
	}
	for _, note := range s.notes {
		a.Warn("%s", note)
	}
	return a.Show(dsnOutput{cli.OutputFormat, s.text, s.notes, e.libpq().URI(), e.libpq().String()}, s.text+"\n")
}

// defaultDatabase returns the database that a role owns in the spec, or pg.Database unless it owns exactly one. role is
// empty for the client's default.
func defaultDatabase(c *spec.Cluster, role string) string {
	isOther := func(db spec.Database) bool { return db.Owner != role || db.Ensure == spec.Absent }
	owned := slices.DeleteFunc(slices.Clone(c.Databases), isOther)
	if role == "" || len(owned) != 1 {
		return pg.Database
	}
	return owned[0].Name
}

// ensuresDatabase reports whether a database exists in every cluster that matches the spec.
func ensuresDatabase(c *spec.Cluster, name string) bool {
	creates := func(db spec.Database) bool { return db.Name == name && db.Ensure != spec.Absent }
	return name == pg.Database || slices.ContainsFunc(c.Databases, creates)
}

// isSuperuser reports whether a role is a superuser in every cluster that matches the spec.
func isSuperuser(c *spec.Cluster, name string) bool {
	declares := func(r spec.Role) bool { return r.Name == name && r.Superuser }
	return name == pg.Superuser || slices.ContainsFunc(c.Roles, declares)
}

func dataNodes(c *spec.Cluster) []spec.Node {
	return slices.DeleteFunc(slices.Clone(c.Nodes), func(n spec.Node) bool { return !n.HasData() })
}

// sharesReads reports whether a direct reader may use any standby. A driver cannot avoid a delayed or a distant one.
func sharesReads(c *spec.Cluster) bool {
	nodes := dataNodes(c)
	isAvoided := func(n spec.Node) bool { return !pooling.ServesReads(c, n) || n.Site != nodes[0].Site }
	return len(nodes) > 2 && !slices.ContainsFunc(nodes, isAvoided)
}

// connectTimeout returns how many seconds a client waits for one host. libpq's minimum is 2.
func (e destination) connectTimeout() string {
	// A single pooler has no alternative. A login may have to wait there during a switchover, or be retransmitted to
	// the endpoint's next holder.
	if e.pool != "" && len(e.hosts) == 1 {
		return "5"
	}
	return "2"
}

// workload has the limits with which libpq detects a lost host.
type workload struct {
	// userTimeout is how many milliseconds data may remain unacknowledged; empty for the kernel's 15 minutes. It also
	// expires if a live server does not read, as when a COPY waits for a lock. See TCP_USER_TIMEOUT in tcp(7).
	userTimeout string
	// keepalives is the number of lost keepalives that end a connection. On Linux, a userTimeout replaces it.
	keepalives string
	// note explains the choice.
	note string
}

const defaultWorkload = "general"

// workloads holds the limits for each value of --workload.
var workloads = map[string]workload{
	defaultWorkload: {
		userTimeout: "60000", keepalives: "60",
		note: "This string waits 60 s for a server that is lost or does not read: use --workload short (4 s) for " +
			"small statements, or --workload bulk (up to 15 minutes) for COPY and restores.",
	},
	"short": {
		userTimeout: "4000", keepalives: "3",
		note: "This string detects a lost server after 4 s, but also ends a COPY or a large batch that waits so long.",
	},
	"bulk": {
		keepalives: "60",
		note:       "This string never ends a connection to a live server, but can wait for a lost one for 15 minutes.",
	},
}

// keepaliveInterval is the number of seconds before and between keepalives. A client that waits for a result sends
// nothing else, and by default sends the first one after two hours.
const keepaliveInterval = "1"

// spreadHosts orders equivalent hosts for drivers that try them in turn. The first node, which begins as the
// primary, comes last. The order of the others depends on the application's name, and is otherwise stable.
func spreadHosts[Host any](hosts []Host, application string) []Host {
	if len(hosts) < 2 {
		return hosts
	}
	others := hosts[1:]
	first := int(crc32.ChecksumIEEE([]byte(application)) % uint32(len(others)))
	return slices.Concat(others[first:], others[:first], hosts[:1])
}

// directTo returns the destination for the primary among nodes or, if readOnly, preferably for a standby.
func directTo(c *spec.Cluster, nodes []spec.Node, readOnly bool) destination {
	e := destination{version: c.Postgres.Version, readOnly: readOnly}
	for _, n := range nodes {
		e.hosts, e.ports = append(e.hosts, n.Host), append(e.ports, n.Ports.Postgres)
	}
	return e
}

// useEndpoint replaces the nodes with the first name of the spec's endpoint, or else with its addresses.
func (e *destination) useEndpoint(c *spec.Cluster) {
	e.hosts = c.EndpointHosts()
	if len(c.Endpoint.Names) > 0 {
		e.hosts = e.hosts[:1]
	}
	e.ports = slices.Repeat(e.ports[:1], len(e.hosts))
	// A single virtual address moves to another host, which resets the old connections. A site's address does not move
	// to another site.
	e.resets = c.Endpoint.HasAddress() && len(c.Endpoint.SiteAddresses) == 0
}

// sessionAttrs returns the value of target_session_attrs. libpq supports prefer-standby since version 14, which
// only the clients of an older cluster are assumed to lack.
//
// See https://www.postgresql.org/docs/current/libpq-connect.html.
func sessionAttrs(version int, readOnly bool) string {
	switch {
	case !readOnly:
		return "read-write"
	case version >= 14:
		return "prefer-standby"
	}
	return "any"
}
