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

It needs an admin's token. PostgreSQL accepts the superuser only from the nodes,
unless the spec's hba has a line for it.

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
	caFile, err := a.psqlCAFile(resp)
	if err != nil {
		return err
	}
	e, err := psqlDestination(cluster, f)
	if err != nil {
		return err
	}
	path, err := findPsql(cluster)
	if err != nil {
		return err
	}
	credentials, err := api.CredentialsRoute.Call(ctx, client)
	if errors.Is(err, api.ErrForbidden) {
		return fmt.Errorf("%w\nThis command opens a superuser's session. To connect with the password of another role, run:\n  %s",
			err, psqlAsRole)
	}
	if err != nil {
		return err
	}
	e.user, e.caFile = credentials.User, caFile
	if !changesLogin(args) {
		if err := a.checkAdmission(ctx, cluster, e); err != nil {
			return err
		}
	}
	info := e.conninfo()
	if f.node != "" {
		// The named node is accepted whether it is the primary or a standby.
		info["target_session_attrs"] = "any"
	}
	info["password"] = credentials.Password
	info[pg.RequireAuth] = pg.SCRAM + ",none" // never send the password in clear text; libpq before 16 ignores this
	if err := a.Sys.Exec(path, append([]string{"psql"}, args...), psqlEnviron(a.Sys.Environ, info)); err != nil {
		return fmt.Errorf("run %s: %w", path, err)
	}
	return nil
}

// psqlCAFile returns the file with which psql verifies the servers, or "" if there is none. The operator's own TLS
// variables then apply.
func (a app) psqlCAFile(cluster api.SpecResponse) (string, error) {
	if !cluster.TLS {
		return "", nil
	}
	path, exists, err := a.serverCAFile(cluster)
	if err != nil || exists {
		return path, err
	}
	if a.Sys.Env("PGSSLMODE") != "verify-full" {
		a.Warn("Warning: psql does not verify the server's identity, because this machine lacks %s. %s",
			path, copyAdvice(cluster.Spec))
	}
	return "", nil
}

func psqlDestination(c *spec.Cluster, f psqlFlags) (destination, error) {
	nodes := dataNodes(c)
	if f.node != "" {
		n, ok := c.Node(f.node)
		if !ok || !n.HasData() {
			return destination{}, cli.Usagef("there is no data node %q: see ramctrl nodes", f.node)
		}
		nodes = []spec.Node{n}
	}
	e := directTo(c, nodes, f.readOnly)
	e.dbname = f.dbname
	return e, nil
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
