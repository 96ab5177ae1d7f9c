package preview

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/failover/readiness"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Model is a cluster without failures, whose agents apply each assignment immediately.
type Model struct {
	Record   *state.Record
	Observed state.Observed
}

// Arbitrary values that every server of a Model reports.
const (
	systemID = pg.SystemID(7300000000000000001)
	lsn      = pg.LSN(0x3000060)
)

// NewModel returns a cluster whose ramds have formed a Raft group, and which has neither a spec nor data. It returns an
// error if state.Transition rejects the nodes of c as members.
func NewModel(c *spec.Cluster) (*Model, error) {
	m := &Model{Record: &state.Record{}, Observed: state.Observed{Nodes: map[string]state.NodeView{}}}
	bootstrap := state.Bootstrap{Cluster: c.Name, ClusterID: "0f1e2d3c"}
	voters := c.Topology().Voters()
	for _, n := range c.Nodes {
		bootstrap.Members = append(bootstrap.Members, m.start(n, slices.Contains(voters, n.Name)))
	}
	return m, m.apply(state.Command{Bootstrap: &bootstrap})
}

// Join starts ramd on the nodes of c that are not members yet. It returns an error if state.Transition rejects one of
// them.
func (m *Model) Join(c *spec.Cluster) error {
	voters := c.Topology().Voters()
	for _, n := range c.Nodes {
		if _, known := m.Record.Members[n.Name]; known {
			continue
		}
		member := m.start(n, slices.Contains(voters, n.Name))
		add := state.AddMember{Member: member, Format: state.RecordFormat}
		if err := m.apply(state.Command{AddMember: &add}); err != nil {
			return err
		}
	}
	return nil
}

// start adds the report of an empty host.
func (m *Model) start(n spec.Node, voter bool) state.Member {
	incarnation := n.Name + "-1"
	m.Observed.Nodes[n.Name] = state.NodeView{
		Reported: true, Reachable: true, SinceReport: 40 * time.Millisecond,
		Report: state.Report{
			Node:        n.Name,
			Incarnation: incarnation,
			Data:        pg.DataDirectory{State: pg.DirAbsent},
			Server:      pg.Server{State: pg.ServerStopped},
			RamdFacts:   state.RamdFacts{Ramd: "v1.0.0"},
		},
	}
	m.Observed.Raft = append(m.Observed.Raft, state.RaftMember{Name: n.Name, Incarnation: incarnation, Voter: voter})
	return state.Member{Name: n.Name, Incarnation: incarnation, Host: n.Host, APIPort: n.Ports.API, RaftPort: n.Ports.Raft}
}

func (m *Model) apply(cmd state.Command) (err error) {
	cmd.At, cmd.By = time.Date(2026, 11, 20, 12, 0, 0, 0, time.UTC), "model"
	m.Record, err = state.Transition(m.Record, cmd)
	return err
}

// Converge accepts c, which must be the spec passed to NewModel, and executes plans until one is empty. It returns an
// error if a plan is blocked or a step does not finish.
func (m *Model) Converge(c *spec.Cluster) error {
	accept := state.AcceptSpec{Spec: c, Base: m.Record.Revision, Trigger: state.TriggerApply}
	if err := m.apply(state.Command{AcceptSpec: &accept}); err != nil {
		return err
	}
	var plan planner.Plan
	// Each round plays the leader, which begins the steps, and then the agents, which report success. The limit only
	// ends a plan that never becomes empty.
	for range 50 + 5*len(c.Nodes) {
		if plan = planner.Diff(c, m.Record, m.Observed); plan.Empty() {
			break
		}
		for _, step := range planner.ReadySteps(plan) {
			if err := m.apply(state.Command{BeginStep: &state.BeginStep{Step: step.ID, Change: *step.Change()}}); err != nil {
				return err
			}
		}
		for _, a := range m.Record.Assignments {
			m.applyAssignment(a)
		}
		for name, view := range m.Observed.Nodes {
			// All connections between the nodes work.
			view.Report.Links = readiness.Passed(m.Record, name)
			m.Observed.Nodes[name] = view
		}
		// The primary has created all SQL objects of the spec, so none is pending.
		if err := m.apply(state.Command{Progress: &state.Progress{Objects: &state.ObjectProgress{Revision: m.Record.Revision}}}); err != nil {
			return err
		}
	}
	switch {
	case len(plan.Blocked) > 0:
		return fmt.Errorf("no cluster can converge to the spec: %s", plan.Blocked[0].Reason)
	case len(plan.Steps) > 0:
		step := plan.Steps[0]
		return fmt.Errorf("cannot model the cluster: step %s does not finish (%s)", step.ID, cmp.Or(step.WaitingFor, step.Reason))
	}
	return nil
}

// applyAssignment updates a node's report to show that its assignment is applied. An assignment is the desired state of
// a node, and its serial is its version. The report has the serials that the node has received, applied, written to its
// configuration, loaded, and started its server with.
func (m *Model) applyAssignment(a state.Assignment) {
	view := m.Observed.Nodes[a.Node]
	r := &view.Report
	if a.Duty.Kind == state.DutyReceive {
		// A witness stores WAL, and has no server.
		wal := pg.StoredWAL{SystemID: systemID, History: pg.TimelineHistory{Timeline: 1}, End: lsn}
		r.Serial, r.AppliedSerial = a.Serial, a.Serial
		r.WALStore = &state.WALStoreReport{WAL: wal, State: state.StoreStreaming, Upstream: *a.Upstream()}
		m.Observed.Nodes[a.Node] = view
		return
	}
	// The server starts for the first time, or a restart was requested after its last start.
	if r.StartedSerial == 0 || r.StartedSerial < a.Restart {
		r.StartedSerial = a.Serial
	}
	r.Serial, r.AppliedSerial, r.WrittenSerial, r.LoadedSerial = a.Serial, a.Serial, a.Serial, a.Serial
	r.Data = pg.DataDirectory{
		State: pg.DirCluster, Version: a.Server.Version, SystemID: systemID,
		Timeline: 1, Generation: a.Data.Generation, Standby: a.Role() == state.RoleStandby,
	}
	if a.Server.WALDir != "" {
		r.Data.WALLink = a.Server.WALDir + "/" + pg.WALDirPrefix + a.Node
	}
	r.Server = pg.Server{
		State: pg.ServerRunning, Guarded: true, Recovery: a.Role() == state.RoleStandby, Timeline: 1, LSN: lsn,
		Size: r.Server.Size, Settings: map[string]string{"port": strconv.Itoa(a.Server.Port)},
	}
	defaults := pg.DefaultStandbyMinimum(a.Server.Version)
	for _, name := range pgconf.HotStandbyMinimums {
		r.Server.Settings[name] = strconv.FormatInt(defaults.Of(name), 10)
	}
	for _, name := range pgconf.WatchedSettings() {
		if v, ok := a.Settings[name]; ok {
			r.Server.Settings[name] = v
		}
	}
	for _, name := range a.Slots {
		r.Server.Slots = append(r.Server.Slots, pg.Slot{Name: name, Active: true, WALStatus: "reserved"})
	}
	r.Server.AllWALRead = true
	if a.Role() == state.RolePrimary {
		// The server was started as the primary, and its synchronous_standby_names is in effect.
		r.UsedStartPermit, r.SyncEffectiveLSN = a.Serial, lsn
	}
	r.Server.Senders = m.senders(a.Node)
	if a.Upstream() != nil {
		r.Server.Receiver = &pg.WALReceiver{
			Status: "streaming", Host: a.Upstream().Host, Port: a.Upstream().Port, Slot: a.Upstream().Slot, Timeline: 1,
		}
	}
	m.Observed.Nodes[a.Node] = view
}

// senders returns a WAL sender for each standby of a node.
func (m *Model) senders(upstream string) []pg.WALSender {
	var list []pg.WALSender
	for _, name := range slices.Sorted(maps.Keys(m.Record.Assignments)) {
		if up := m.Record.Assignments[name].Upstream(); up != nil && up.Node == upstream {
			list = append(list, pg.WALSender{
				Application: pg.ApplicationName(name), State: "streaming", SentLSN: lsn, FlushLSN: lsn, ReplayLSN: lsn,
			})
		}
	}
	return list
}
