package devcluster

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/google/renameio/v2"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/base/statedir"
	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/spec"
)

// pollInterval is the time between two requests while the cluster is forming.
const pollInterval = 50 * time.Millisecond

// quietTime is how long await waits before printing the reason for waiting.
const quietTime = 4 * time.Second

// await waits until the cluster has a leader and every started ramd has reported to the leader. It does not wait for
// nodes that join only on the next apply; it returns their names in waiting. run holds the ramds that were just
// started, and fresh is set if the cluster had not formed before.
func (d *dev) await(ctx context.Context, p *clusterDir, c *spec.Cluster, run []*started, fresh bool) (waiting []string, err error) {
	lastReason, quiet := "", time.Now().Add(quietTime)
	for {
		for _, s := range run {
			if !s.alive() {
				return nil, p.exitError(s)
			}
		}
		waiting, reason, err := p.notReady(ctx, c, run, fresh)
		if err != nil || reason == "" {
			return waiting, err
		}
		if reason != lastReason && time.Now().After(quiet) {
			d.Info("  ... %s", reason)
			lastReason = reason
		}
		select {
		case <-ctx.Done():
			return nil, p.waitError(ctx, run, reason)
		case <-time.After(pollInterval):
		}
	}
}

// waitError returns the error for an interrupted or timed-out await.
func (p *clusterDir) waitError(ctx context.Context, run []*started, reason string) error {
	if errors.Is(ctx.Err(), context.Canceled) {
		return fmt.Errorf("interrupted while waiting: %s", reason)
	}
	var tails strings.Builder
	for _, s := range run {
		fmt.Fprintf(&tails, "\nLast log lines of node %s, %s:\n%s", s.node, p.log(s.node), p.tail(s.node, s.from))
	}
	return fmt.Errorf("the cluster did not form before --timeout: %s%s", reason, tails.String())
}

// notReady returns the reason why the cluster is not ready, or an empty reason if it is. waiting then has the started
// nodes that join only on the next apply. A failed request is a reason; only a local failure is an error.
func (p *clusterDir) notReady(ctx context.Context, c *spec.Cluster, run []*started, fresh bool) (waiting []string, reason string, err error) {
	if err := p.linkToken(); err != nil {
		return nil, "", err
	}
	if !p.formed() {
		return nil, "the ramds have not formed a cluster yet", nil
	}
	client, err := p.client()
	if err != nil {
		return nil, "", err
	}
	request, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	status, err := api.StatusRoute.Call(request, client)
	if err != nil {
		return nil, err.Error(), nil
	}
	if status.Raft.Leader == "" || !status.Raft.HasQuorum {
		return nil, "the ramds have no leader yet", nil
	}
	members, err := expectedMembers(request, client, c, status, fresh)
	if err != nil {
		return nil, err.Error(), nil
	}
	for _, s := range run {
		if !p.listens(request, s.node) {
			return nil, fmt.Sprintf("ramd of node %s is not listening yet", s.node), nil
		}
		if !slices.Contains(members, s.node) {
			waiting = append(waiting, s.node)
			continue
		}
		if !hasReported(status, s.node) || !p.isMember(request, s.node, s.pid) {
			return nil, fmt.Sprintf("node %s is not a member yet", s.node), nil
		}
	}
	return waiting, "", nil
}

// expectedMembers returns the nodes that become members without an apply. In a new cluster, these are all nodes of c.
// In an existing cluster, they are the voters and the nodes of the applied spec.
func expectedMembers(ctx context.Context, client *api.Client, c *spec.Cluster, status status.Status, fresh bool) ([]string, error) {
	names := slices.Clone(status.Raft.Voters)
	if !fresh {
		// No spec has been applied yet.
		if status.Revision == 0 {
			return names, nil
		}
		applied, err := api.SpecRoute.Call(ctx, client)
		if err != nil {
			return nil, err
		}
		c = applied.Spec
	}
	for _, n := range c.Nodes {
		names = append(names, n.Name)
	}
	return names, nil
}

// hasReported reports whether a node has sent its first report to the leader. Until then, a plan would have to wait for
// the node.
func hasReported(resp status.Status, node string) bool {
	return slices.ContainsFunc(resp.Nodes, func(n status.NodeStatus) bool { return n.Name == node && n.LastSeen >= 0 })
}

// listens reports whether the ramd of a node accepts connections. The port was free before that ramd was started, so
// the listener is assumed to be that ramd.
func (p *clusterDir) listens(ctx context.Context, node string) bool {
	conn, err := transport.Dial(ctx, p.address(node))
	if err != nil {
		return false
	}
	conn.Close()
	return true
}

// isMember reports whether the node's ramd is a cluster member and has the given PID.
func (p *clusterDir) isMember(ctx context.Context, node string, pid int) bool {
	client, err := p.client(p.address(node))
	if err != nil {
		return false
	}
	info, err := api.InfoRoute.Call(ctx, client)
	return err == nil && info.PID == pid && info.Phase == "member"
}

// formed reports whether the cluster has formed, as indicated by its admin token.
func (p *clusterDir) formed() bool {
	_, err := os.Stat(p.tokenFile())
	return err == nil
}

// linkToken links the admin token into the cluster's directory. A shell that uses the link follows a rotation of the
// secrets, which replaces the token. The linked node may have been removed since, so call linkToken before each use.
func (p *clusterDir) linkToken() error { return p.linkFromNode(statedir.AdminToken) }

// linkFromNode creates a symbolic link in the cluster's directory to the named file of a node. It uses the most recently
// written file, because the file of a stopped node may be outdated. It does nothing if no node has the file or the link
// is current.
func (p *clusterDir) linkFromNode(name string) error {
	var newest string
	var written time.Time
	for _, m := range p.Nodes {
		path := filepath.Join(p.data(m.Name), name)
		switch info, err := os.Stat(path); {
		case errors.Is(err, fs.ErrNotExist):
		case err != nil:
			return err
		case info.ModTime().After(written):
			newest, written = path, info.ModTime()
		}
	}
	if newest == "" {
		return nil
	}
	link := filepath.Join(p.dir, name)
	if current, err := os.Readlink(link); err == nil && current == newest {
		return nil
	}
	return renameio.Symlink(newest, link)
}

// client connects to the given addresses, or to all nodes.
func (p *clusterDir) client(addrs ...string) (*api.Client, error) {
	if len(addrs) == 0 {
		addrs = p.addresses()
	}
	if err := p.linkToken(); err != nil {
		return nil, err
	}
	token, err := os.ReadFile(p.tokenFile())
	if err != nil {
		return nil, err
	}
	return api.NewClient(api.ClientConfig{
		Addrs: addrs, Token: strings.TrimSpace(string(token)), AttemptTimeout: 2 * time.Second,
	})
}

func (p *clusterDir) address(node string) string {
	for _, m := range p.Nodes {
		if m.Name == node {
			return m.Address
		}
	}
	return ""
}

func (p *clusterDir) addresses() []string {
	var addrs []string
	for _, m := range p.Nodes {
		addrs = append(addrs, m.Address)
	}
	return addrs
}
