package daemon

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/cmd/internal/node/witness"
	"github.com/ramhq/ram/cmd/internal/ramd/gitsource"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/hostfile"
)

var errNoClusterState = errors.New("it has not received the cluster state yet")

// checkHost handles operator.Calls.CheckHost. It reports the parts of the proposed spec c that cannot work on this
// host.
func (m *membership) checkHost(ctx context.Context, c *spec.Cluster) (check state.HostCheck, err error) {
	if err := rejectRemovedFeatures(c); err != nil {
		return check, err
	}
	if !m.store.Record().Formed() {
		// A new member reports before it has applied its first entry. Until then it knows no member with which to
		// compare its host, so the checks would pass without evidence. The leader repeats the call.
		return check, errNoClusterState
	}
	if m.host != nil {
		check = m.host.Checker.CheckHost(ctx, c)
		check.Findings = append(check.Findings, m.pooler.CheckHook(c)...)
		check.Findings = append(check.Findings, m.endpoint.CheckSpec(c)...)
		check.Findings = append(check.Findings, m.checkSharing(ctx, c)...)
		check.PgBouncer = m.pooler.CheckProgram(ctx, c)
		check.Clients = m.recentClients(ctx)
	}
	check.Findings = append(check.Findings, witness.CheckHost(c, m.start.Node.Name)...)
	if !c.Topology().Votes(m.start.Node) {
		return check, nil // a non-voter never leads, so it needs neither Git nor receivers
	}
	if c.Source != nil {
		if err := m.gitReader().Check(*c.Source); err != nil {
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

// hostPolicy returns the policy of this host, which also keeps a spec from using the cluster's secrets.
func (m *membership) hostPolicy() hostfile.Host {
	host := hostfile.New(m.opts.HostFile, m.dataDir)
	host.HasClusterSecret = func(text string) bool {
		isInText := func(key string) bool { return strings.Contains(text, key) }
		return m.store.Record().HasSecretIn(text) || slices.ContainsFunc(m.start.key.Keys(), isInText)
	}
	return host
}

// gitReader returns the reader of the spec's Git source.
func (m *membership) gitReader() gitsource.Reader {
	reader := m.opts.gitReader(m.dataDir)
	reader.Host = m.hostPolicy()
	return reader
}

// recentClients returns state.HostCheck.Clients. The plan shows those that a spec would lock out. The result is nil
// before the first spec.
func (m *membership) recentClients(ctx context.Context) *state.SeenClients {
	if m.store.Record().Spec == nil {
		return nil
	}
	seen := m.host.Clients(ctx)
	m.pooler.AddClients(ctx, &seen)
	return &seen
}

// commandUser returns a function that looks up the system user for the commands of notify blocks. That is PostgreSQL's
// user, even on a witness.
func (m *membership) commandUser(host hostfile.Host) func() (sysuser.User, error) {
	if m.host != nil {
		return m.host.Server.User
	}
	return func() (sysuser.User, error) {
		name := m.joiner.currentSpec().Postgres.User
		// No server runs as that user here, so it is not exempt from the host policy as a user that is in use (true).
		if err := host.CheckUser(name, false); err != nil {
			return sysuser.User{}, err
		}
		return sysuser.LookUp(name)
	}
}

// checkRestore handles operator.Calls.CheckRestore.
func (m *membership) checkRestore(ctx context.Context, a state.Assignment) (blocker string, err error) {
	if m.host == nil {
		return "", nil
	}
	return m.host.CheckRestore(ctx, a), nil
}

// switchWAL handles operator.Calls.SwitchWAL.
func (m *membership) switchWAL(ctx context.Context, _ struct{}) (pg.LSN, error) {
	if m.host == nil {
		return 0, errWitness
	}
	inst, err := m.host.Server.Instance(ctx)
	if err != nil {
		return 0, err
	}
	return inst.Replication.SwitchWAL(ctx)
}

// storeLostWAL handles operator.Calls.StoreLostWAL.
func (m *membership) storeLostWAL(ctx context.Context, last string) (struct{}, error) {
	if m.host == nil {
		return struct{}{}, errWitness
	}
	return struct{}{}, m.host.Archive.StoreLost(ctx, last)
}

// primaryOnly handles operator.Calls.PrimaryOnly.
func (m *membership) primaryOnly(ctx context.Context, _ struct{}) (pg.PrimaryOnly, error) {
	if m.host == nil {
		return pg.PrimaryOnly{}, nil
	}
	return m.host.PrimaryOnly(ctx), nil
}

// findDrift handles operator.Calls.FindDrift.
func (m *membership) findDrift(ctx context.Context, q state.DriftQuery) (state.ObjectDrift, error) {
	if m.host == nil {
		return state.ObjectDrift{}, errors.New("a witness has no databases")
	}
	return m.host.Objects.FindDrift(ctx, q)
}

// tryStart handles operator.Calls.TryStart.
func (m *membership) tryStart(ctx context.Context, a state.Assignment) (blocker string, err error) {
	if m.host == nil {
		return "", nil
	}
	return m.host.TryStart(ctx, a)
}

// checkClaim handles operator.Calls.CheckClaim. It checks that this primary's WAL can continue the archive in a
// repository.
func (m *membership) checkClaim(ctx context.Context, repository string) (blocker string, err error) {
	if m.host == nil {
		return "", errors.New("a witness has no WAL")
	}
	// A single observation can fail on a busy host.
	var server pg.Server
	clock.PollFor(ctx, 10*time.Second, 100*time.Millisecond, func() bool {
		server = m.agent.CurrentReport().Server
		return server.State == pg.ServerRunning
	})
	return m.host.Checker.CheckClaim(ctx, repository, server)
}

// checkUpgrade handles operator.Calls.CheckUpgrade.
func (m *membership) checkUpgrade(_ context.Context, r peer.CheckUpgradeRequest) (struct{}, error) {
	if m.host == nil {
		return struct{}{}, errors.New("its ramd was started as a witness: restart it with the current spec")
	}
	m.host.Upgrades.Check(r.ID, &r.Spec)
	return struct{}{}, nil
}
