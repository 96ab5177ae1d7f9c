package daemon

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/ramhq/ram/cmd/internal/node/localpg"
	"github.com/ramhq/ram/cmd/internal/node/witness"
	"github.com/ramhq/ram/cmd/internal/ramd/gitsource"
	"github.com/ramhq/ram/cmd/internal/ramd/notifier"
	"github.com/ramhq/ram/cmd/internal/routing/endpoint"
	"github.com/ramhq/ram/cmd/internal/routing/pooler"
	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/hostfile"
)

var errNoClusterState = errors.New("it has not received the cluster state yet")

// hostChecker checks whether a proposed spec can work on this host.
type hostChecker struct {
	node   spec.Node
	record func() *state.Record
	git    gitsource.Reader
	sender notifier.Sender

	// A witness uses none of the remaining fields, and its host is nil.
	host     *localpg.Manager
	pooler   *pooler.Node
	endpoint *endpoint.Node
	sharing  sharing
}

// checkHost handles operator.Calls.CheckHost. It reports the parts of the proposed spec c that cannot work on this
// host.
func (h hostChecker) checkHost(ctx context.Context, c *spec.Cluster) (check state.HostCheck, err error) {
	if err := rejectRemovedFeatures(c); err != nil {
		return check, err
	}
	if !h.record().Formed() {
		// A new member reports before it has applied its first entry. Until then it knows no member with which to
		// compare its host, so the checks would pass without evidence. The leader repeats the call.
		return check, errNoClusterState
	}
	// A witness has no server, pooler or endpoint to check.
	if h.host != nil {
		check = h.host.Checker.CheckHost(ctx, c)
		check.Findings = append(check.Findings, h.pooler.CheckHook(c)...)
		check.Findings = append(check.Findings, h.endpoint.CheckSpec(c)...)
		check.Findings = append(check.Findings, h.sharing.findings(ctx, c)...)
		check.PgBouncer = h.pooler.CheckProgram(ctx, c)
		check.Clients = h.recentClients(ctx)
	}
	check.Findings = append(check.Findings, witness.CheckHost(c, h.node.Name)...)
	if !c.Topology().Votes(h.node) {
		return check, nil // a non-voter never leads, so it needs neither Git nor receivers
	}
	if c.Source != nil {
		if err := h.git.Check(*c.Source); err != nil {
			check.Findings = append(check.Findings, state.HostFinding{
				Object: "source", Text: "source: " + err.Error(),
				Attributes: []string{"ssh_key_file", "known_hosts_file", "token_file", "ca_file", "webhook_secret_file"},
			})
		}
	}
	for _, n := range c.Notify {
		if err := h.sender.Check(n); err != nil {
			check.Findings = append(check.Findings, state.HostFinding{
				Object: "notify " + n.Name, Attributes: []string{"url_file", "token_file", "command[0]"},
				Text: fmt.Sprintf("notify %s: %s", n.Name, err),
			})
		}
	}
	return check, nil
}

// hostPolicy returns the policy of this host, which also keeps a spec from using the cluster's secrets.
func (d *Daemon) hostPolicy(record func() *state.Record) hostfile.Host {
	host := hostfile.New(d.opts.HostFile, d.dataDir)
	host.HasClusterSecret = func(text string) bool {
		isInText := func(key string) bool { return strings.Contains(text, key) }
		return record().HasSecretIn(text) || slices.ContainsFunc(d.start.key.Keys(), isInText)
	}
	return host
}

// commandUser returns a function that looks up the system user for the commands of notify blocks and of the endpoint. That
// is PostgreSQL's user, even on a witness, whose host is nil.
func commandUser(host *localpg.Manager, policy hostfile.Host, current func() *spec.Cluster) func() (sysuser.User, error) {
	if host != nil {
		return host.Server.User
	}
	return func() (sysuser.User, error) {
		name := current().Postgres.User
		// No server runs as that user on a witness, so the user is not exempt from the host policy.
		const isInUse = false
		if err := policy.CheckUser(name, isInUse); err != nil {
			return sysuser.User{}, err
		}
		return sysuser.LookUp(name)
	}
}

// recentClients returns state.HostCheck.Clients. The plan shows those that a spec would lock out. The result is nil
// before the first spec.
func (h hostChecker) recentClients(ctx context.Context) *state.SeenClients {
	if h.record().Spec == nil {
		return nil
	}
	seen := h.host.Clients(ctx)
	h.pooler.AddClients(ctx, &seen)
	return &seen
}
