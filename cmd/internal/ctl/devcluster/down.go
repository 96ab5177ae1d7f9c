package devcluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/reconcile/state"
)

// Timeouts for stopping processes.
const (
	ramdTimeout     = 15 * time.Second
	postgresTimeout = 30 * time.Second
	killTimeout     = 20 * time.Second
)

// down stops a dev cluster and, unless keep is set, removes its directory.
func (d *dev) down(ctx context.Context, args []string, keep bool) error {
	p, err := d.find(args)
	if err != nil {
		return err
	}
	release, err := p.lock()
	if err != nil {
		return err
	}
	defer release()
	stopped, err := p.stop(ctx, keep)
	if err != nil {
		return fmt.Errorf("%w\nNothing was removed. Try again with: %s", err, d.devCommand("down", p))
	}
	if keep {
		d.Info("Dev cluster %s has stopped (%s). Its data is kept in %s. Start it again with: %s", p.Cluster, stopped,
			p.dir, d.devCommand("up", p))
		return nil
	}
	if err := d.remove(p); err != nil {
		return err
	}
	d.Info("Dev cluster %s has stopped (%s), and %s was deleted.", p.Cluster, stopped, p.dir)
	for _, dir := range stopped.outside {
		d.Info("Not deleted: %s, a data directory that the spec has outside the dev directory.", dir)
	}
	return nil
}

// stopped counts the stopped processes.
type stopped struct {
	ramds, servers int
	// outside are data directories that are not below the dev directory.
	outside []string
}

// String summarizes the counts.
func (s stopped) String() string {
	if s.ramds == 0 && s.servers == 0 {
		return "nothing was running"
	}
	return fmt.Sprintf("%s, %s", state.Count(s.ramds, "ramd"), state.Count(s.servers, "PostgreSQL server"))
}

// stop terminates every process of the dev cluster. The ramds stop first, because they would restart PostgreSQL. Each
// server is then stopped through its guard, the process that supervises it, and any orphans are killed. These steps
// repeat until no process is left, because a ramd may have started a process just before it was killed.
func (p *clusterDir) stop(ctx context.Context, keep bool) (stopped, error) {
	ctx, cancel := context.WithTimeout(ctx, ramdTimeout+postgresTimeout+killTimeout)
	defer cancel()
	var total stopped
	for {
		left := p.ramds()
		if err := p.stopRamds(ctx, left); err != nil {
			return total, err
		}
		servers, outside, err := p.stopServers(ctx, keep)
		total.ramds += len(left)
		total.servers += servers
		total.outside = append(total.outside, outside...)
		if err != nil {
			return total, err
		}
		if err := p.killOrphans(ctx); err != nil {
			return total, err
		}
		if len(left) == 0 && servers == 0 && len(p.processes()) == 0 {
			return total, nil
		}
	}
}

func (p *clusterDir) stopRamds(ctx context.Context, ramds map[string]process) error {
	for _, sig := range []syscall.Signal{syscall.SIGTERM, syscall.SIGKILL} {
		for _, q := range ramds {
			if err := p.signal(q, sig); err != nil {
				return fmt.Errorf("stop ramd of node %s (pid %d): %w", q.node, q.pid, err)
			}
		}
		if p.awaitExit(ctx, ramdTimeout, slices.Collect(maps.Values(ramds))...) {
			return nil
		}
	}
	return fmt.Errorf("a ramd did not exit after SIGKILL: %w", ctx.Err())
}

// awaitExit waits until the processes have exited. It returns false after the timeout.
func (p *clusterDir) awaitExit(ctx context.Context, timeout time.Duration, processes ...process) bool {
	isRunning := func(q process) bool {
		now, ok := p.identify(q.pid)
		return ok && now.node == q.node
	}
	return waitFor(ctx, timeout, func() bool { return !slices.ContainsFunc(processes, isRunning) })
}

// waitFor waits until done returns true. It returns false after the timeout.
func waitFor(ctx context.Context, timeout time.Duration, done func() bool) bool {
	return clock.PollFor(ctx, timeout, 10*time.Millisecond, done)
}

// stopServers stops all servers concurrently through their guards. Unless keep is set, it uses an immediate shutdown,
// because data that will be deleted needs no checkpoint. It returns the number of stopped servers, and those of their
// data directories that are outside the dev directory.
func (p *clusterDir) stopServers(ctx context.Context, keep bool) (servers int, outside []string, err error) {
	nodes, err := p.nodeDirs()
	if err != nil {
		return 0, nil, err
	}
	mode := guard.Immediate
	if keep {
		mode = guard.Fast
	}
	dirs := make([]string, len(nodes)) // data directories of the servers that were stopped
	group, ctx := errgroup.WithContext(ctx)
	for i, node := range nodes {
		group.Go(func() (err error) {
			dirs[i], err = p.stopServer(ctx, node, mode)
			return err
		})
	}
	err = group.Wait()
	for _, dir := range dirs {
		if dir == "" {
			continue
		}
		servers++
		if p.nodeOf(dir) == "" {
			outside = append(outside, dir)
		}
	}
	return servers, outside, err
}

// stopServer stops a node's server and returns its data directory, or "" if the node has no guard.
func (p *clusterDir) stopServer(ctx context.Context, node string, mode guard.Mode) (dataDir string, err error) {
	connectCtx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	client, err := guard.Connect(connectCtx, p.guard(node))
	if errors.Is(err, guard.ErrNoGuard) {
		return "", nil
	}
	if err != nil {
		return "", fmt.Errorf("stop PostgreSQL of node %s: %w", node, err)
	}
	defer client.Close()
	dataDir = client.Last().DataDir
	err = client.Stop(ctx, mode, postgresTimeout)
	guardErr, rejected := errors.AsType[*guard.Error](err)
	// A server that has already exited is no error. Nor is a killed guard, whose server killOrphans stops.
	hasEnded := errors.Is(err, guard.ErrLost) || (rejected && guardErr.Code == guard.CodeEnded)
	if err != nil && !hasEnded {
		return dataDir, fmt.Errorf("stop PostgreSQL of node %s: %w", node, err)
	}
	select {
	case <-client.Done():
		return dataDir, nil
	case <-ctx.Done():
		return dataDir, fmt.Errorf("PostgreSQL of node %s has not stopped: %w", node, ctx.Err())
	}
}

// killOrphans kills orphaned processes: unresponsive guards, poolers, programs that build a data directory, and servers
// whose guard was killed.
func (p *clusterDir) killOrphans(ctx context.Context) error {
	for _, q := range p.processes() {
		// A remaining ramd is stopped in the next round of stop.
		if q.kind == ramd {
			continue
		}
		// A guard needs a moment to exit after its server has stopped.

		if q.kind == guardProcess && p.awaitExit(ctx, time.Second, q) {
			continue
		}
		if err := p.signal(q, syscall.SIGKILL); err != nil {
			return fmt.Errorf("kill %s (pid %d): %w", q.kind, q.pid, err)
		}
		p.awaitExit(ctx, killTimeout, q)
	}
	return p.killServers(ctx)
}

// killServers kills the servers that have no guard. It checks every possible data directory of each node: the current
// one, one that was being built, and older ones that were renamed.
func (p *clusterDir) killServers(ctx context.Context) error {
	dirs, err := filepath.Glob(filepath.Join(p.dir, "*", "postgres*"))
	if err != nil {
		return err
	}
	for _, dir := range dirs {
		for _, data := range []string{dir, filepath.Join(dir, "data")} {
			if info, err := os.Stat(data); err != nil || !info.IsDir() {
				continue
			}
			if err := guard.KillLeftovers(ctx, data); err != nil {
				return err
			}
		}
	}
	return nil
}

// remove deletes the cluster's directory, and the default parent directory once it contains no dev cluster.
func (d *dev) remove(p *clusterDir) error {
	base, _ := d.base() // a user without a home directory has none
	return p.remove(base)
}

// remove deletes the cluster's directory. The state file is deleted last, so that an interrupted removal can be
// retried. If the parent directory is base, it is also removed once it is empty.
func (p *clusterDir) remove(base string) error {
	entries, err := os.ReadDir(p.dir)
	if err != nil {
		return err
	}
	for _, e := range entries {
		path := filepath.Join(p.dir, e.Name())
		if path == statePath(p.dir) {
			continue
		}
		if err := sysuser.RemoveAll(path); err != nil {
			return fmt.Errorf("remove the dev cluster's data: %w", err)
		}
	}
	if err := sysuser.RemoveAll(p.dir); err != nil {
		return fmt.Errorf("remove the dev directory: %w", err)
	}
	if filepath.Dir(p.dir) == base {
		_ = os.Remove(base) // fails if base contains another cluster
	}
	return nil
}
