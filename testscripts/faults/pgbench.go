package faults

import (
	"bytes"
	"context"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// Pgbench runs pgbench on the client host against the primary, and returns its output.
func (c *Cluster) Pgbench(args ...string) string {
	c.T().Helper()
	var output bytes.Buffer
	cmd := c.pgbench(c.Superuser(), nil, args)(context.Background())
	cmd.Stdout, cmd.Stderr = &output, &output
	c.must(c.Client.Start(cmd))
	if err := cmd.Wait(); err != nil {
		c.T().Fatalf("pgbench %q: %v\n%s", args, err, &output)
	}
	return output.String()
}

// StartPgbench runs pgbench on the client host until stop is called or the test ends. pgbench exits when it loses the
// primary, and is started again after a second. stop is idempotent.
func (c *Cluster) StartPgbench(args ...string) (stop func()) {
	c.T().Helper()
	return c.startPgbench(c.Superuser(), args...)
}

// startPgbench is like StartPgbench, but connects to the hosts of config as its user.
func (c *Cluster) startPgbench(config *pgx.ConnConfig, args ...string) (stop func()) {
	c.T().Helper()
	// Without these options, pgbench would wait indefinitely for a partitioned server.
	timeouts := pg.Conninfo{"keepalives_idle": "1", "keepalives_interval": "1", "tcp_user_timeout": "2000"}
	command := c.pgbench(config, timeouts, slices.Concat([]string{"-n", "-T", "86400"}, args))
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		for ctx.Err() == nil {
			if cmd := command(ctx); c.Client.Start(cmd) == nil {
				_ = cmd.Wait()
			}
			clock.Sleep(ctx, time.Second)
		}
	})
	stop = func() {
		cancel()
		running.Wait()
	}
	c.T().Cleanup(stop)
	return stop
}

// PgbenchOn returns a function that creates commands for the client host. They run pgbench against the primary, and fail
// unless that is one of the nodes. The function is safe for concurrent use.
func (c *Cluster) PgbenchOn(nodes []string, args ...string) func(context.Context) *exec.Cmd {
	c.T().Helper()
	var hosts []string
	for _, node := range nodes {
		hosts = append(hosts, c.Host(node))
	}
	return c.pgbench(c.Superuser(), pg.Conninfo{"host": strings.Join(hosts, ",")}, args)
}

// hostList returns the hosts of config, separated by commas.
func hostList(config *pgx.ConnConfig) string {
	hosts := []string{config.Host}
	for _, f := range config.Fallbacks {
		hosts = append(hosts, f.Host)
	}
	return strings.Join(hosts, ",")
}

// pgbench returns a function that creates commands which run pgbench against the primary, with additional connection
// options. The function may be called from any goroutine. A command is killed when its context is done.
func (c *Cluster) pgbench(config *pgx.ConnConfig, options pg.Conninfo, args []string) func(context.Context) *exec.Cmd {
	c.T().Helper()
	path, err := cluster.Program("pgbench")
	c.must(err)
	env := cluster.Environment("PGHOST="+hostList(config), "PGPORT="+strconv.Itoa(int(config.Port)),
		"PGUSER="+config.User, "PGPASSWORD="+config.Password, "PGTARGETSESSIONATTRS=read-write", "PGCONNECT_TIMEOUT=2")
	args = append(slices.Clone(args), pg.Conninfo{"dbname": config.Database}.String()+" "+options.String())
	return func(ctx context.Context) *exec.Cmd {
		cmd := exec.CommandContext(ctx, path, args...)
		cmd.Env = env
		return cmd
	}
}
