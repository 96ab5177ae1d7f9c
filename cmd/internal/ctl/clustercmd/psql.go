package clustercmd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/ctl/names"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/hostfile"
)

type psqlFlags struct {
	node     string
	readOnly bool
	dbname   string
}

func (a app) psqlCommand() *cobra.Command {
	var f psqlFlags
	cmd := &cobra.Command{
		Use:   "psql [-- ARGS...]",
		Short: "Open a superuser psql session",
		Long: `Run psql as the cluster's superuser. By default, it connects to the primary. The
password is passed in the environment, never on the command line.

Arguments after -- are passed to psql unchanged.`,
		Example: `  ramctrl connect psql
  ramctrl connect psql -- -c 'select pg_is_in_recovery()'
  ramctrl connect psql --node b --dbname orders`,
	}
	cmd.Flags().StringVar(&f.node, "node", "", "connect to this `NODE`")
	cmd.Flags().BoolVar(&f.readOnly, "read-only", false, "connect to a standby if there is one")
	cmd.Flags().StringVar(&f.dbname, "dbname", "postgres", "`NAME` of the database")
	cmd.MarkFlagsMutuallyExclusive("node", "read-only")
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		if at := cmd.ArgsLenAtDash(); len(args) > 0 && at != 0 {
			return fmt.Errorf("%q: psql arguments must follow --", args[0])
		}
		return nil
	}
	cmd.RunE = a.DoWithClient(func(ctx context.Context, client *api.Client, args []string) error {
		return a.psql(ctx, client, f, args)
	})
	return cmd
}

func (a app) psql(ctx context.Context, client *api.Client, f psqlFlags, args []string) error {
	resp, err := names.Applied(ctx, client)
	if err != nil {
		return err
	}
	cluster := resp.Spec
	info, err := psqlConninfo(cluster, f, a.serverCAFile(resp))
	if err != nil {
		return err
	}
	path, err := findPsql(cluster)
	if err != nil {
		return err
	}
	credentials, err := api.CredentialsRoute.Call(ctx, client)
	if err != nil {
		return err
	}
	info["user"], info["password"] = credentials.User, credentials.Password
	info[pg.RequireAuth] = pg.SCRAM + ",none" // never send the password in clear text; libpq before 16 ignores this
	if err := a.Sys.Exec(path, append([]string{"psql"}, args...), psqlEnviron(a.Sys.Environ, info)); err != nil {
		return fmt.Errorf("run %s: %w", path, err)
	}
	return nil
}

func psqlConninfo(c *spec.Cluster, f psqlFlags, caFile string) (pg.Conninfo, error) {
	nodes := dataNodes(c)
	if f.node != "" {
		n, ok := c.Node(f.node)
		if !ok || !n.HasData() {
			return nil, cli.Usagef("there is no data node %q: see ramctrl nodes", f.node)
		}
		nodes = []spec.Node{n}
	}
	e := directTo(c, nodes, f.readOnly)
	e.dbname, e.caFile = f.dbname, caFile
	info := e.conninfo()
	if f.node != "" {
		// The named node is accepted whether it is the primary or a standby.
		info["target_session_attrs"] = "any"
	}
	return info, nil
}

// libpqVariables are the environment variables for the keywords of a connection string.
var libpqVariables = map[string]string{
	"host": "PGHOST", "port": "PGPORT", "user": "PGUSER", "password": "PGPASSWORD", "dbname": "PGDATABASE",
	"target_session_attrs": "PGTARGETSESSIONATTRS", "connect_timeout": "PGCONNECT_TIMEOUT",
	pg.RequireAuth: "PGREQUIREAUTH", "sslmode": "PGSSLMODE", "sslrootcert": "PGSSLROOTCERT",
}

// psqlEnviron returns the environment for psql, with the connection parameters set and conflicting variables removed.
// Using the environment keeps the password off the command line and leaves the caller's arguments unaffected.
func psqlEnviron(environ []string, info pg.Conninfo) []string {
	conflicting := []string{"PGHOSTADDR", "PGSERVICE", "PGSERVICEFILE", "PGPASSFILE", "PGLOADBALANCEHOSTS", "RAM_TOKEN"}
	var out []string
	for _, pair := range environ {
		name, _, _ := strings.Cut(pair, "=")
		if !slices.Contains(conflicting, name) && !isOverridden(info, name) {
			out = append(out, pair)
		}
	}
	var own []string
	for keyword, value := range info {
		own = append(own, libpqVariables[keyword]+"="+value)
	}
	slices.Sort(own)
	return append(out, own...)
}

// isOverridden reports whether psqlEnviron overrides the variable. The operator's TLS variables are kept unless info sets
// them.
func isOverridden(info pg.Conninfo, name string) bool {
	for keyword, variable := range libpqVariables {
		if variable == name {
			_, set := info[keyword]
			return set || !strings.HasPrefix(keyword, "ssl")
		}
	}
	return false
}

// findPsql searches for psql in PATH, then in the standard PostgreSQL directories, and last in the spec's bin_dir. A
// binary outside PATH is used only if no user other than root and the operator can modify it. Otherwise the author of a
// spec could choose the program that the operator runs.
func findPsql(c *spec.Cluster) (string, error) {
	if path, err := exec.LookPath("psql"); err == nil {
		return filepath.Abs(path)
	}
	dirs := []string{
		"/usr/lib/postgresql/" + strconv.Itoa(c.Postgres.Version) + "/bin",
		"/usr/pgsql-" + strconv.Itoa(c.Postgres.Version) + "/bin",
		c.Postgres.BinDir,
	}
	for _, dir := range dirs {
		path := filepath.Join(dir, "psql")
		info, err := os.Stat(path)
		isProgram := dir != "" && err == nil && info.Mode()&0o111 != 0
		if isProgram && hostfile.ReplaceableReason(path, uint32(os.Geteuid())) == "" {
			return path, nil
		}
	}
	return "", errors.New("psql is not installed on this machine: install the PostgreSQL client, " +
		"or use the output of ramctrl connect dsn on another machine")
}
