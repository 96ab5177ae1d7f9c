package daemon

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/ramhq/ram/cmd/internal/base/statedir"
	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/pg/clock"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// supersession records that a takeover has superseded this node's Raft group. As an error, it ends the membership. It
// stays on disk until the node has joined the new group, and meanwhile keeps it from joining the old group or forming a
// cluster. The zero value means that there was no takeover.
type supersession struct {
	// Mark is the proof; see state.Record.GroupMarks.
	Mark string `json:"mark"`
	// Nodes has the addresses of the members, which the spec that ramd was started with may lack.
	Nodes []spec.Node `json:"nodes"`
}

func (*supersession) Error() string { return "another site has taken over" }

func supersessionPath(dataDir string) string { return filepath.Join(dataDir, "superseded.json") }

func newSupersession(rec *state.Record, mark string) *supersession {
	s := &supersession{Mark: mark}
	for _, n := range rec.Spec.Nodes {
		s.Nodes = append(s.Nodes, spec.Node{Name: n.Name, ID: n.ID, Host: n.Host, Ports: n.Ports})
	}
	return s
}

// loadSupersession reads the supersession of this node, if there is one, and makes the joiner query its nodes.
func (j *joiner) loadSupersession() error {
	err := statedir.ReadJSON(supersessionPath(j.dataDir), &j.superseded)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	known := *j.start.Spec
	known.Nodes, j.start.Spec = j.superseded.Nodes, &known
	return err
}

// publishedMarks returns peer.NodeInfo.Superseded. A node that has left a superseded group passes the proof on.
func (j *joiner) publishedMarks() []string {
	if rec := j.store.Record(); rec.Formed() || j.superseded.Mark == "" {
		return rec.SupersededMarks()
	}
	return []string{j.superseded.Mark}
}

// inNewestGroup returns the nodes whose Raft group is not superseded according to any response, or to this node.
func (j *joiner) inNewestGroup(nodes []spec.Node, responses map[string]peer.NodeInfo) []spec.Node {
	marks := j.publishedMarks()
	for _, info := range responses {
		marks = append(marks, info.Superseded...)
	}
	return slices.DeleteFunc(slices.Clone(nodes), func(n spec.Node) bool {
		return slices.ContainsFunc(marks, func(mark string) bool { return !slices.Contains(responses[n.Name].Superseded, mark) })
	})
}

// takeoverInterval is the pause between two searches for a takeover.
const takeoverInterval = time.Second

// watchForTakeover returns a *supersession when it finds that a takeover has superseded this node's Raft group, and nil
// when ctx is done. It closes m.searched after the first search.
func (m *membership) watchForTakeover(ctx context.Context) error {
	searched, left := sync.OnceFunc(func() { close(m.searched) }), m.joiner.superseded.Mark
	for first := true; ; first = false {
		rec := m.store.Record()
		if left != "" && slices.Contains(rec.SupersededMarks(), left) && os.Remove(supersessionPath(m.dataDir)) == nil {
			left = ""
		}
		if rec.ActiveSite != "" {
			// ramd may have been killed while it was leaving the group.
			if mark := cmp.Or(rec.OwnMarkIn([]string{left}), m.findMark(ctx, rec, m.toSearch(rec, first))); mark != "" {
				return newSupersession(rec, mark)
			}
		}
		searched()
		if !clock.Sleep(ctx, takeoverInterval) {
			return nil
		}
	}
}

// toSearch returns the members that this node queries for a takeover. The primary does not rely on other nodes to stop
// it. A follower queries none, because it loses its leader if there was a takeover.
func (m *membership) toSearch(rec *state.Record, first bool) (names []string) {
	self := m.start.Node.Name
	// Raft can name a leader that is long gone: a candidate keeps the one whose message arrived during its election.
	silence, heard := m.raft.LeaderContact()
	hasLeader := m.leader.Leads() || heard && silence < takeoverInterval
	all, views := first || !hasLeader || rec.Primary == self, m.leader.Observed().Nodes
	for name := range rec.Members {
		if missed := m.leader.Leads() && !views[name].Reachable; name != self && (all || missed) {
			names = append(names, name)
		}
	}
	return names
}

// findMark returns the proof that the group of rec was superseded as soon as one of the members presents it, or else an
// empty string.
func (m *membership) findMark(ctx context.Context, rec *state.Record, members []string) (mark string) {
	ctx, cancel := context.WithTimeout(ctx, discoveryTimeout)
	defer cancel()
	query := func(name string) (string, error) {
		info, err := m.client.NodeInfo(ctx, ramdOf(rec.Members[name]).Addr)
		found := rec.OwnMarkIn(info.Superseded)
		if found != "" {
			cancel()
		}
		return found, err
	}
	for _, result := range peer.FanOut(members, query) {
		mark = cmp.Or(mark, result.Value)
	}
	return mark
}

// leaveGroup kills a primary of a superseded group, and records the supersession. The data directory is unchanged: the
// new group has it rewound. If an error ends ramd, the guard still enforces the lease.
func (m *membership) leaveGroup(ctx context.Context, s *supersession) error {
	m.log.Warn().Msg("a site has taken over: this node leaves its Raft group, and joins the new one as a standby")
	var killed error
	// A standby keeps serving reads, unless it is being promoted.
	if standby := m.agent.CurrentReport().Server.Recovery; m.host != nil && (!standby || m.host.Lease.Remaining() > 0) {
		killed = m.host.KillServer(ctx)
	}
	if err := errors.Join(killed, statedir.WriteJSON(supersessionPath(m.dataDir), s)); err != nil {
		return fmt.Errorf("leave the Raft group after a takeover: %w", err)
	}
	return nil
}
