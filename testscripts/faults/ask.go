package faults

import (
	"bytes"
	"context"
	"errors"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/ramhq/ram/reconcile/status"
	"github.com/ramhq/ram/testscripts/cluster"
)

// Ctl runs ramctrl on the client's host, with the addresses of all nodes.
func (c *Cluster) Ctl(args ...string) cluster.Result {
	c.t.Helper()
	return c.ctl(cluster.Patience, args...)
}

// ctl is Ctl that is killed after a time.
func (c *Cluster) ctl(limit time.Duration, args ...string) cluster.Result {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	cmd := exec.CommandContext(ctx, filepath.Join(c.programs, "ramctrl"), args...)
	cmd.Dir = c.dir
	cmd.Env = c.ctlEnvironment()
	var stdout, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	err := c.Client.Start(cmd)
	if err == nil {
		err = cmd.Wait()
	}
	r := cluster.Result{Stdout: stdout.String(), Stderr: stderr.String()}
	var exit *exec.ExitError
	switch {
	case errors.As(err, &exit):
		r.Code = exit.ExitCode()
	case err != nil:
		r.Code, r.Stderr = -1, err.Error()
	}
	return r
}

// ctlEnvironment is the environment in which ramctrl finds the cluster.
func (c *Cluster) ctlEnvironment() []string {
	var addrs []string
	for _, name := range c.names {
		addrs = append(addrs, c.Host(name).Addr.String()+":8080")
	}
	return cluster.Environment("RAM_ADDR="+strings.Join(addrs, ","), "RAM_TOKEN="+c.token(), "NO_COLOR=1")
}

// token is the admin token of whichever node has it; empty when none has.
func (c *Cluster) token() string {
	for _, name := range c.names {
		if b, err := os.ReadFile(filepath.Join(c.StateDir(name), "admin.token")); err == nil {
			return strings.TrimSpace(string(b))
		}
	}
	return ""
}

// Apply applies the spec and follows the run until it is done.
func (c *Cluster) Apply() {
	c.t.Helper()
	if r := c.Ctl("apply", c.applyFile(), "--auto-approve"); r.Code != 0 {
		c.t.Fatalf("apply: %s\n%s", r, c.Picture())
	}
}

// applyFile is a file with the spec of SetSpec.
func (c *Cluster) applyFile() string {
	c.t.Helper()
	path := filepath.Join(c.dir, "apply.hcl")
	c.must(os.WriteFile(path, []byte(c.spec), 0o644))
	return path
}

// ask gets a path of the API, such as "/status", from one node.
func (c *Cluster) ask(node, path string, out any) error {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
	defer cancel()
	return c.askBy(ctx, "https", node, path, out)
}

func (c *Cluster) askBy(ctx context.Context, scheme, node, path string, out any) error {
	return cluster.Request(ctx, c.http, c.token(), http.MethodGet, scheme+"://"+c.Host(node).Addr.String()+":8080/api/v1"+path, nil, out)
}

// askAny asks nodes in turn until one answers.
func (c *Cluster) askAny(path string, out any) error {
	err := errors.New("no ramd runs")
	for _, name := range c.Running() {
		if err = c.ask(name, path, out); err == nil {
			break
		}
	}
	return err
}

// Status is the cluster's state as a node tells it whose ramd sees a quorum, or else as
// any node tells it that answers. All are asked at once, for some may be frozen.
func (c *Cluster) Status() (status.Status, error) {
	type answer struct {
		status status.Status
		err    error
	}
	running := c.Running()
	answers := make(chan answer, len(running))
	for _, name := range running {
		go func() {
			var s status.Status
			err := c.ask(name, "/status", &s)
			answers <- answer{s, err}
		}()
	}
	best := answer{err: errors.New("no ramd runs")}
	for range running {
		a := <-answers
		if a.err == nil && a.status.Raft.HasQuorum {
			return a.status, nil
		}
		if best.err != nil {
			best = a
		}
	}
	return best.status, best.err
}

// Superuser is how a session of the superuser is opened from the client's host
// through the DSN that ramctrl dsn prints: all nodes that hold data in turn, until
// one of them takes writes.
func (c *Cluster) Superuser() *pgx.ConnConfig {
	c.t.Helper()
	if c.superuser == nil {
		c.superuser = c.newSuperuser()
	}
	return c.superuser.Copy()
}

func (c *Cluster) newSuperuser() *pgx.ConnConfig {
	c.t.Helper()
	var r struct {
		User     string `json:"user"`
		Password string `json:"password"`
	}
	c.must(c.askAny("/credentials", &r))
	printed := c.Ctl("dsn", "--user", r.User)
	if printed.Code != 0 {
		c.t.Fatalf("ramctrl dsn: %s\n%s", printed, c.Picture())
	}
	config, err := pgx.ParseConfig(strings.TrimSpace(printed.Stdout))
	c.must(err)
	config.Password = r.Password
	// The servers offer TLS, and clients need not use it. So what a test measures is not the handshake of its client.
	config.TLSConfig = nil
	plain := []*pgconn.FallbackConfig{{Host: config.Host, Port: config.Port}}
	for _, f := range config.Fallbacks {
		if !slices.ContainsFunc(plain, func(p *pgconn.FallbackConfig) bool { return p.Host == f.Host && p.Port == f.Port }) {
			plain = append(plain, &pgconn.FallbackConfig{Host: f.Host, Port: f.Port})
		}
	}
	config.Fallbacks = plain[1:]
	config.DialFunc = c.Client.Dial
	config.RuntimeParams["application_name"] = "faults"
	return config
}

// at is the same for one node, as a client on some host; the server may be a standby.
func at(config *pgx.ConnConfig, node, from *Host) *pgx.ConnConfig {
	one := config.Copy()
	one.Host, one.Fallbacks, one.ValidateConnect, one.DialFunc = node.Addr.String(), nil, nil, from.Dial
	return one
}

// Exec runs a statement on the primary.
func (c *Cluster) Exec(sql string) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), cluster.Patience)
	defer cancel()
	conn, err := pgx.ConnectConfig(ctx, c.Superuser())
	if err == nil {
		defer conn.Close(ctx)
		_, err = conn.Exec(ctx, sql)
	}
	if err != nil {
		c.t.Fatalf("%s: %v\n%s", sql, err, c.Picture())
	}
}
