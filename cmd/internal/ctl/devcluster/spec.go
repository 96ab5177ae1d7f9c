package devcluster

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/spec"

	"github.com/ramhq/ram/spec/specfile"
)

// load reads a spec. If it is invalid, load prints the diagnostics to standard error and returns an error.
func (d *dev) load(ctx context.Context, path string, f upFlags) (specfile.Loaded, error) {
	if path == specfile.Stdin {
		return specfile.Loaded{}, errors.New("the ramds cannot read the spec from standard input: write it to a file")
	}
	loaded, diagnostics, err := specfile.Load(ctx, []string{path}, specfile.Options{
		Vars: f.vars, VarFiles: f.varFiles, Root: specfile.WorkTree(path), LookupEnv: d.Sys.LookupEnv,
	})
	if err != nil {
		return loaded, err
	}
	// ramctrl plan shows the warnings.
	if diagnostics.HasErrors() {
		fmt.Fprintln(d.Sys.Stderr, diagnostics.Text(d.Style().Color))
		return loaded, errors.New("the spec has errors, so nothing was started: correct the errors above")
	}
	return loaded, nil
}

// checkRunnable verifies that all nodes of the spec can run on this machine in dir. Only a spec that was edited after its
// dev cluster had begun to run it without a copy can have other hosts or directories.
func checkRunnable(c *spec.Cluster, dir string) error {
	var problems []error
	for _, n := range c.Nodes {
		if !transport.IsLoopback(n.Host) {
			problems = append(problems, fmt.Errorf("node %s has host %s, but a dev cluster can only use loopback "+
				"addresses: use an address such as 127.0.0.%d, or run ramctrl dev down first", n.Name, n.Host, 10+n.ID))
		}
		if n.DataDir != "" {
			problems = append(problems, fmt.Errorf("node %s has data_dir %s, but a dev cluster keeps its data in %s, "+
				"so that dev down can delete it: remove data_dir", n.Name, n.DataDir, dir))
		}
		if walDir := c.WALDirOf(n); walDir != "" {
			problems = append(problems, fmt.Errorf("node %s has wal_dir %s, but a dev cluster keeps its WAL in %s, "+
				"so that dev down can delete it: remove wal_dir", n.Name, walDir, dir))
		}
	}
	if len(problems) > 0 {
		return errors.Join(problems...)
	}
	if err := checkAccess(dir, c.Postgres.User); err != nil {
		return err
	}
	for _, n := range c.Nodes {
		if err := checkLength(dir, n.Name, n.Ports.Postgres); err != nil {
			return err
		}
	}
	return checkPostgres(c, dir)
}

// checkPostgres verifies that the PostgreSQL binaries and system user exist. Otherwise only the first apply would
// detect that they are missing.
func checkPostgres(c *spec.Cluster, dir string) error {
	i := slices.IndexFunc(c.Nodes, spec.Node.HasData)
	n := c.Nodes[i] // a valid spec has a data node, and all use the same binaries and user
	state := filepath.Join(dir, n.Name)
	inst, err := instance.Open(instance.Config{
		Cluster: c.Name, Name: n.Name, Major: c.Postgres.Version, BinDir: c.Postgres.BinDir, User: c.Postgres.User,
		DataDir: filepath.Join(state, "postgres"), StateDir: state, Host: n.Host, Port: n.Ports.Postgres,
		Logger: zerolog.Nop(),
	})
	if err != nil {
		return err
	}
	inst.Close()
	return nil
}
