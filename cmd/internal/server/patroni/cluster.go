package patroni

import (
	"cmp"
	"slices"
	"time"

	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/operation/switchover"
	"github.com/ramhq/ram/reconcile/state"
)

// Cluster is the response to GET /cluster.
type Cluster struct {
	Members             []Member    `json:"members"`
	Scope               string      `json:"scope"`
	Pause               bool        `json:"pause,omitempty"`
	ScheduledSwitchover *Switchover `json:"scheduled_switchover,omitempty"`
}

// Member is one node of the cluster.
type Member struct {
	Name           string         `json:"name"`
	Role           string         `json:"role"`
	State          string         `json:"state"`
	APIURL         string         `json:"api_url"`
	Host           string         `json:"host"`
	Port           int            `json:"port"`
	Timeline       pg.Timeline    `json:"timeline,omitempty"`
	PendingRestart bool           `json:"pending_restart,omitempty"`
	Tags           map[string]any `json:"tags,omitempty"`
	*Positions
}

// Positions holds a standby's WAL positions and its lag in bytes. An unknown lag or LSN is the string "unknown".
type Positions struct {
	ReceiveLSN string `json:"receive_lsn"`
	ReceiveLag any    `json:"receive_lag"`
	ReplayLSN  string `json:"replay_lsn"`
	ReplayLag  any    `json:"replay_lag"`
	LSN        string `json:"lsn"`
	Lag        any    `json:"lag"`
}

// Switchover is a scheduled switchover.
type Switchover struct {
	At   string `json:"at"`
	From string `json:"from,omitempty"`
	To   string `json:"to,omitempty"`
}

// DescribeCluster lists the data nodes whose ramd is reachable. Patroni also omits members whose host is down, and
// monitoring checks rely on that. The arguments come from the leader: the nodes as status.Of describes them, and their
// latest reports.
func (f Facts) DescribeCluster(nodes []status.NodeStatus, reports map[string]state.Report) Cluster {
	rec := f.record()
	c := Cluster{Members: []Member{}, Scope: rec.Cluster, Pause: rec.Pause != nil}
	for _, n := range nodes {
		member, joined := rec.Members[n.Name]
		if joined && n.State != status.NodeUnreachable && n.Role != state.RoleWitness {
			m := f.describeMember(n, member, reports[n.Name])
			if n.Name != rec.Primary {
				m.Positions = positions(n, reports[rec.Primary].Server)
			}
			c.Members = append(c.Members, m)
		}
	}
	slices.SortFunc(c.Members, func(a, b Member) int { return cmp.Compare(a.Name, b.Name) })
	if s := switchover.Scheduled(rec); s != nil {
		c.ScheduledSwitchover = &Switchover{At: s.At.Format(time.RFC3339), From: s.From, To: s.To}
	}
	return c
}

func (f Facts) describeMember(n status.NodeStatus, member state.Member, r state.Report) Member {
	m := Member{
		Name: n.Name, Role: roleLeader, State: serverState(r), Host: n.Host, Port: n.Port, Timeline: n.Timeline,
		PendingRestart: n.PendingRestart,
		APIURL:         transport.URL(transport.Address(member.Host, member.APIPort), "/patroni"),
	}
	if f.record().Spec != nil {
		own, _ := f.record().Spec.Node(n.Name)
		m.Tags = tagsOf(own)
	}
	if n.Name != f.record().Primary {
		m.Role, m.State = replicaRole(f.record(), n.Name), cmp.Or(replicationState(r), m.State)
	}
	return m
}

// unknown is Patroni's value for an unknown position or lag.
const unknown = "unknown"

// positions returns a standby's positions. All come from the primary's report, so they are consistent.
func positions(n status.NodeStatus, primary pg.Server) *Positions {
	p := &Positions{ReceiveLSN: unknown, ReceiveLag: unknown, ReplayLSN: unknown, ReplayLag: unknown, LSN: unknown, Lag: unknown}
	if n.LSN == "" || n.LagBytes < 0 {
		return p
	}
	p.ReceiveLSN = n.LSN
	p.ReceiveLag = n.LagBytes
	p.LSN = n.LSN
	p.Lag = n.LagBytes
	for _, s := range primary.Senders {
		if s.Application == pg.ApplicationName(n.Name) && s.ReplayLSN != 0 {
			p.ReplayLSN, p.ReplayLag = s.ReplayLSN.String(), int64(s.ReplayLSN.Behind(primary.LSN))
		}
	}
	return p
}
