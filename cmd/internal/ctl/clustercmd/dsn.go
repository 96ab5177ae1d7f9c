package clustercmd

import (
	"cmp"
	"context"
	"errors"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/ctl/names"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/spec"
)

type dsnFlags struct {
	readOnly     bool
	pooled       bool
	user, dbname string
}

func (a app) dsnCommand() *cobra.Command {
	var f dsnFlags
	cmd := &cobra.Command{
		Use:   "dsn",
		Short: "Print a connection string for the cluster",
		Long: `Print a libpq URI that lists all data nodes. psql and most drivers try each host
in turn until they find the primary or, with --read-only, a standby if one is
available. The URI contains no password.

If the servers use certificates issued by the cluster, the client verifies them
against the ca.crt next to admin.token. Copy that file to clients on other
hosts.

With --pooled, the URI points to the connection poolers. Each pooler routes to
the primary and keeps client connections open during a switchover. With both
--pooled and --read-only, the URI points to the poolers' read_port, which routes
to a standby if one is available.

The URI remains valid after a failover. Clients detect a clean shutdown
immediately, but detect an unresponsive host only by a timeout. The URI sets
tcp_user_timeout, which applies while a client sends. For clients that wait for
a result, also set keepalives_idle, keepalives_interval and keepalives_count.`,
		Example: `  psql "$(ramctrl dsn --user app --dbname orders)"
  ramctrl dsn --pooled --user app --dbname orders
  ramctrl dsn --pooled --read-only --user app --dbname orders
  ramctrl dsn --read-only`,
		Args: cobra.NoArgs,
	}
	cmd.Flags().BoolVar(&f.readOnly, "read-only", false, "connect to a standby if there is one")
	cmd.Flags().BoolVar(&f.pooled, "pooled", false, "connect through the connection poolers")
	cmd.Flags().StringVar(&f.user, "user", "", "`ROLE` to connect as (default: the client's default)")
	cmd.Flags().StringVar(&f.dbname, "dbname", "postgres", "`NAME` of the database")
	cmd.Flags().StringVar(&f.user, "role", "", "`ROLE` to connect as; the same as --user")
	cmd.Flags().StringVar(&f.dbname, "database", "postgres", "`NAME` of the database; the same as --dbname")
	cmd.RunE = a.DoWithClient(func(ctx context.Context, client *api.Client, _ []string) error {
		return a.dsn(ctx, client, f)
	})
	return cmd
}

// dsnOutput is the JSON output of dsn.
type dsnOutput struct {
	Format int    `json:"format"`
	URI    string `json:"uri"`
	DSN    string `json:"dsn"`
}

func (a app) dsn(ctx context.Context, client *api.Client, f dsnFlags) error {
	resp, err := names.Applied(ctx, client)
	if err != nil {
		return err
	}
	info := conninfo(resp.Spec, dataNodes(resp.Spec), f.readOnly)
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
		info["port"] = strconv.Itoa(port)
		delete(info, "target_session_attrs")
	}
	info["tcp_user_timeout"] = tcpUserTimeout
	if verified := a.enableVerifyFull(info, resp); resp.TLS && !verified {
		missing := cmp.Or(resp.Spec.Postgres.TLSCAFile, "ca.crt from a ramd data directory to the directory of admin.token")
		a.Warn("With this connection string, clients do not verify the server's identity. Copy %s, and run this again.", missing)
	}
	info["dbname"] = f.dbname
	if f.user != "" {
		info["user"] = f.user
	}
	return a.Show(dsnOutput{cli.OutputFormat, info.URI(), info.String()}, info.URI()+"\n")
}

// enableVerifyFull sets sslmode=verify-full if the servers use TLS and the CA file exists locally. It reports whether
// it did.
func (a app) enableVerifyFull(info pg.Conninfo, resp api.SpecResponse) bool {
	caFile := cmp.Or(resp.Spec.Postgres.TLSCAFile, a.CAFile())
	if _, err := os.Stat(caFile); err != nil || !resp.TLS {
		return false
	}
	info["sslmode"], info["sslrootcert"] = "verify-full", caFile
	return true
}

func dataNodes(c *spec.Cluster) []spec.Node {
	return slices.DeleteFunc(slices.Clone(c.Nodes), func(n spec.Node) bool { return n.Witness })
}

// connectTimeout is how many seconds a client waits for one host before trying the next. libpq's minimum is 2.
const connectTimeout = "2"

// tcpUserTimeout is how many milliseconds sent data may remain unacknowledged. Without this timeout, a client waits
// about 15 minutes for a host that has failed. Drivers that do not recognize the keyword tcp_user_timeout pass it to
// PostgreSQL, which has a parameter of the same name.
const tcpUserTimeout = "5000"

// conninfo returns the parameters for connecting to the primary among nodes or, if readOnly, preferably to a standby.
func conninfo(c *spec.Cluster, nodes []spec.Node, readOnly bool) pg.Conninfo {
	var hosts, ports []string
	for _, n := range nodes {
		hosts = append(hosts, n.Host)
		ports = append(ports, strconv.Itoa(n.Ports.Postgres))
	}
	return pg.Conninfo{
		"host":                 strings.Join(hosts, ","),
		"port":                 strings.Join(ports, ","),
		"target_session_attrs": sessionAttrs(c.Postgres.Version, readOnly),
		"connect_timeout":      connectTimeout,
	}
}

// sessionAttrs returns the value of target_session_attrs. It assumes that clients have the cluster's version: libpq
// supports prefer-standby since version 14.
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
