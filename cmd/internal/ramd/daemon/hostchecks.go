package daemon

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/cmd/internal/node/pooler"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/sysuser"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/hostfile"
)

// hostChecksTimeout is how long a plan waits for the hosts to check the spec.
const hostChecksTimeout = 6 * time.Second

// checkHosts checks a spec on the hosts of all reachable members concurrently. The result is never nil. It omits nodes
// that are unreachable or whose ramd is too old for the check.
func (m *membership) checkHosts(ctx context.Context, c *spec.Cluster) map[string]state.HostCheck {
	ctx, cancel := context.WithTimeout(ctx, hostChecksTimeout)
	defer cancel()
	var calls sync.WaitGroup
	var mu sync.Mutex // guards checks
	checks := map[string]state.HostCheck{}
	for name, view := range m.leader.Observed().Nodes {
		if _, wanted := c.Node(name); !wanted || !view.Reachable {
			continue
		}
		calls.Go(func() {
			check, ok := m.checkHostOf(ctx, name, c)
			if !ok {
				return
			}
			mu.Lock()
			defer mu.Unlock()
			checks[name] = check
		})
	}
	calls.Wait()
	return checks
}

func (m *membership) checkHostOf(ctx context.Context, node string, c *spec.Cluster) (check state.HostCheck, ok bool) {
	if node == m.start.Node.Name {
		check, _ = m.checkHost(ctx, c)
		return check, true
	}
	member, ok := m.store.Record().Members[node]
	if !ok {
		return check, false
	}
	err := m.client.CallNode(ctx, ramdOf(member), peer.PathCheckHost, c, &check)
	switch {
	case peer.HasStatus(err, http.StatusNotFound):
		return check, false
	case ctx.Err() != nil:
		check.Unchecked = fmt.Sprintf("no response within %s", hostChecksTimeout)
	case err != nil:
		check.Unchecked = err.Error()
	}
	return check, true
}

// checkHost handles PathCheckHost.
func (m *membership) checkHost(ctx context.Context, c *spec.Cluster) (check state.HostCheck, err error) {
	if m.host != nil {
		check = m.host.Checker.CheckHost(ctx, c)
		check.Findings = append(check.Findings, m.checkHook(c)...)
		check.PgBouncer = pooler.CheckHost(ctx, c)
	}
	if !slices.Contains(c.Voters(), m.start.Node.Name) {
		return check, nil // a non-voter never leads, so it needs neither Git nor receivers
	}
	if c.Source != nil {
		if err := m.opts.gitReader(m.dataDir).Check(*c.Source); err != nil {
			check.Findings = append(check.Findings, state.HostFinding{
				Object: "source", Text: "source: " + err.Error(),
				Attributes: []string{"ssh_key_file", "known_hosts_file", "token_file", "ca_file", "webhook_secret_file"},
			})
		}
	}
	for _, n := range c.Notify {
		if err := m.sender.Check(n); err != nil {
			check.Findings = append(check.Findings, state.HostFinding{
				Object: "notify " + n.Name, Attributes: []string{"url_file", "token_file", "command[0]"},
				Text: fmt.Sprintf("notify %s: %s", n.Name, err),
			})
		}
	}
	return check, nil
}

// checkHook checks that this host has and allows the hook commands for external poolers.
func (m *membership) checkHook(c *spec.Cluster) (findings []state.HostFinding) {
	if c.Pooler == nil || c.Pooler.Hook == nil {
		return nil
	}
	for _, command := range [][]string{c.Pooler.Hook.Hold, c.Pooler.Hook.Resume} {
		err := m.sender.Host.CheckCommand(command[0], false)
		if err == nil {
			_, err = os.Stat(command[0])
		}
		if err != nil {
			findings = append(findings, state.HostFinding{
				Object:     "pooler",
				Attributes: []string{"hook.hold[0]", "hook.resume[0]"}, Text: "pooler hook: " + err.Error(),
			})
		}
	}
	return findings
}

// commandUser returns a function that looks up the system user for the commands of notify blocks. That is PostgreSQL's
// user, even on a witness.
func (m *membership) commandUser(host hostfile.Host) func() (sysuser.User, error) {
	if m.host != nil {
		return m.host.Server.User
	}
	return func() (sysuser.User, error) {
		name := m.start.Spec.Postgres.User
		if c := m.store.Record().Spec; c != nil {
			name = c.Postgres.User
		}
		if err := host.CheckUser(name, false); err != nil {
			return sysuser.User{}, err
		}
		return sysuser.LookUp(name)
	}
}

// checkRestoreTimeout limits a node's check of a backup. A repository may contain many backups.
const checkRestoreTimeout = 8 * time.Second

// checkRestoreOn runs checkRestore on the node of an assignment. It returns "" if the node does not respond or is
// too old.
func (m *membership) checkRestoreOn(ctx context.Context, a state.Assignment) (blocker string) {
	ctx, cancel := context.WithTimeout(ctx, checkRestoreTimeout)
	defer cancel()
	if a.Node == m.start.Node.Name {
		blocker, _ = m.checkRestore(ctx, a)
		return blocker
	}
	err := m.client.CallNode(ctx, ramdOf(m.store.Record().Members[a.Node]), peer.PathCheckRestore, a, &blocker)
	if err != nil {
		m.log.Debug().Err(err).Str("of", a.Node).
			Msg("could not check whether a node can restore a backup; any problem will be reported by the restore")
	}
	return blocker
}

// checkRestore handles PathCheckRestore.
func (m *membership) checkRestore(ctx context.Context, a state.Assignment) (blocker string, err error) {
	if m.host == nil || a.Restore == nil {
		return "", nil
	}
	return m.host.Checker.CheckRestore(ctx, a), nil
}

// primaryOnlyTimeout is slightly longer than the timeout on the primary's side.
const primaryOnlyTimeout = 3 * time.Second

// fetchPrimaryOnly returns the state that only the primary has, such as unlogged tables.
func (m *membership) fetchPrimaryOnly(ctx context.Context, primary string) (found pg.PrimaryOnly) {
	if primary == m.start.Node.Name {
		found, _ = m.primaryOnly(ctx)
		return found
	}
	ctx, cancel := context.WithTimeout(ctx, primaryOnlyTimeout)
	defer cancel()
	member := m.store.Record().Members[primary]
	err := m.client.CallNode(ctx, ramdOf(member), peer.PathPrimaryOnly, struct{}{}, &found)
	switch {
	case peer.HasStatus(err, http.StatusNotFound):
		found.Problem = fmt.Sprintf("ramd on node %s is too old for this check", primary)
	case ctx.Err() != nil:
		found.Problem = fmt.Sprintf("ramd on node %s did not respond within %s", primary, primaryOnlyTimeout)
	case err != nil:
		found.Problem = err.Error()
	}
	return found
}

// primaryOnly handles PathPrimaryOnly.
func (m *membership) primaryOnly(ctx context.Context) (pg.PrimaryOnly, error) {
	if m.host == nil {
		return pg.PrimaryOnly{}, nil
	}
	return m.host.PrimaryOnly(ctx), nil
}
