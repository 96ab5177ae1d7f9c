package clustercmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/base/transport"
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
		Short: "Print a connection string that finds the primary",
		Long: `Print a libpq URI with every node that holds data. psql and most drivers try these
nodes in turn and stay with the primary or, with --read-only, with a standby if there
is one. The URI contains no password.

If the servers have certificates of the cluster, the client checks them with the ca.crt
that is in the same directory as admin.token. Clients on other machines need a copy of it.

With --pooled, the URI leads to the poolers of the spec. Any of them connects its clients
to the primary, and planned changes of the primary do not end their connections. With
--read-only too, it leads to their read_port, and so to a standby if one is usable.

It stays valid after a failover. When a server or its host shuts down, its clients
notice at once. When a host vanishes, they get no answer and have to give up by
themselves: set a time limit in the client or, with libpq, keepalives_idle,
keepalives_interval, keepalives_count and tcp_user_timeout.`,
		Example: `  psql "$(ramctrl dsn --user app --dbname orders)"
  ramctrl dsn --pooled --user app --dbname orders
  ramctrl dsn --pooled --read-only --user app --dbname orders
  ramctrl dsn --read-only`,
		Args: cobra.NoArgs,
	}
	cmd.Flags().BoolVar(&f.readOnly, "read-only", false, "connect to a standby if there is one")
	cmd.Flags().BoolVar(&f.pooled, "pooled", false, "connect through the poolers (pooler block of the spec)")
	cmd.Flags().StringVar(&f.user, "user", "", "`ROLE` to connect as (default: what the client chooses)")
	cmd.Flags().StringVar(&f.dbname, "dbname", "postgres", "`NAME` of the database")
	cmd.Flags().StringVar(&f.user, "role", "", "`ROLE` to connect as; the same as --user")
	cmd.Flags().StringVar(&f.dbname, "database", "postgres", "`NAME` of the database; the same as --dbname")
	cmd.RunE = a.Do(func(ctx context.Context, _ *cobra.Command, _ []string) error {
		client, err := a.Client()
		if err != nil {
			return err
		}
		return a.dsn(ctx, client, f)
	})
	return cmd
}

// dsnOutput is dsn -o json.
type dsnOutput struct {
	Format int    `json:"format"`
	URI    string `json:"uri"`
	DSN    string `json:"dsn"`
}

func (a app) dsn(ctx context.Context, client *api.Client, f dsnFlags) error {
	answer, err := names.Applied(ctx, client)
	if err != nil {
		return err
	}
	info := conninfo(answer.Spec, dataNodes(answer.Spec), f.readOnly)
	if f.pooled {
		if answer.Spec.Pooler == nil {
			return errors.New("the spec has no poolers: add the block pooler {} and apply it, or leave out --pooled")
		}
		port := answer.Spec.Pooler.Port
		if f.readOnly {
			port = answer.Spec.Pooler.ReadPort
		}
		if port == 0 {
			return errors.New("the poolers have no port for reading: add read_port to the pooler block of the spec and apply it, or leave out --pooled")
		}
		info["port"] = strconv.Itoa(port)
		delete(info, "target_session_attrs")
	}
	info["tcp_user_timeout"] = tcpUserTimeout
	checked := a.checkServers(info, answer)
	onNetwork := func(n spec.Node) bool { return !transport.IsLoopback(n.Host) }
	if answer.TLS && !checked && slices.ContainsFunc(answer.Spec.Nodes, onNetwork) {
		missing := cmp.Or(answer.Spec.Postgres.TLSCAFile, "ca.crt from the data directory of a ramd to where admin.token is")
		a.Warn("With this connection string, clients do not check who the server is. Copy %s, and run this again.", missing)
	}
	info["dbname"] = f.dbname
	if f.user != "" {
		info["user"] = f.user
	}
	if a.JSON() {
		return a.PrintJSON(dsnOutput{cli.OutputFormat, info.URI(), info.String()})
	}
	_, err = fmt.Fprintln(a.Sys.Stdout, info.URI())
	return err
}

// checkServers has the client check the certificates of the servers, if they have some and their authority is known here.
func (a app) checkServers(info pg.Conninfo, answer api.SpecAnswer) bool {
	authorities := cmp.Or(answer.Spec.Postgres.TLSCAFile, a.AuthoritiesFile())
	if _, err := os.Stat(authorities); err != nil || !answer.TLS {
		return false
	}
	info["sslmode"], info["sslrootcert"] = "verify-full", authorities
	return true
}

func dataNodes(c *spec.Cluster) []spec.Node {
	return slices.DeleteFunc(slices.Clone(c.Nodes), func(n spec.Node) bool { return n.Witness })
}

// connectTimeout is how many seconds a client waits for a node that does not answer before it
// tries the next. libpq accepts no less than 2.
const connectTimeout = "2"

// tcpUserTimeout is how many milliseconds a client waits for a host that acknowledges nothing any more. Without it,
// the client of a host that was lost goes on waiting for a quarter of an hour. Drivers that do not know the keyword send it to
// PostgreSQL, which has a setting of this name.
const tcpUserTimeout = "5000"

// conninfo connects to the primary among the nodes, or to a standby.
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

// sessionAttrs is the target_session_attrs for clients. It assumes that they have the version of
// the cluster: libpq knows prefer-standby since version 14.
func sessionAttrs(version int, readOnly bool) string {
	switch {
	case !readOnly:
		return "read-write"
	case version >= 14:
		return "prefer-standby"
	}
	return "any"
}
