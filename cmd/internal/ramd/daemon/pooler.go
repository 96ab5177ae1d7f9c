package daemon

import (
	"context"

	"github.com/ramhq/ram/cmd/internal/base/logs"
	"github.com/ramhq/ram/cmd/internal/routing/pooler"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec/hostfile"
)

// openPoolers creates the control of all poolers, which the leader's loop uses. A witness has it too, because it may
// lead.
func (m *membership) openPoolers() {
	m.poolers = pooler.NewCluster(pooler.ClusterConfig{
		Calls: m.router(), Record: m.store.Record, Logger: m.log,
		// Neither the leader's loop nor this node's pooler exists yet.
		Observed: func() state.Observed { return m.leader.Observed() },
		Local:    func() *pooler.Node { return m.pooler },
	})
}

// openPooler creates the pooler of a data node. CheckCommand applies the policy for data nodes (witness is false).
func (m *membership) openPooler(host hostfile.Host) {
	m.pooler = pooler.NewNode(pooler.Config{
		Node: m.start.Node.Name, DataDir: m.dataDir, Command: m.opts.PoolerCommand,
		Record: m.store.Record, Changed: m.store.Changed, Instance: m.host.Server.Instance, Resolver: m.resolver,
		CheckCommand: func(program string) error { return host.CheckCommand(program, false) },
		RolePassword: m.host.Objects.RolePassword, ReportNow: func() { m.agent.ReportNow() },
		Logger: m.logs.Component(logs.Pooler), Warnings: m.warnings,
	})
}

// stopPooler stops PgBouncer before PostgreSQL is stopped together with ramd.
func (m *membership) stopPooler(ctx context.Context) {
	if err := m.pooler.Stop(ctx); err != nil {
		m.log.Warn().Err(err).Msg("could not stop PgBouncer")
	}
}
