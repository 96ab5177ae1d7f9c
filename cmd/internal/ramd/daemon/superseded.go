package daemon

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/cmd/internal/base/statedir"
	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/cmd/internal/node/repositories"
	"github.com/ramhq/ram/raftstore"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// supersession records that a takeover has superseded this node's Raft group. As an error, it ends the membership. It
// stays on disk until the node has joined the new group, and meanwhile keeps it from joining the old group or forming a
// cluster. The zero value means that there was no takeover.
type supersession struct {
	// Mark is the proof; see state.Record.FencingMarkIn.
	Mark string `json:"mark"`
	// Nodes has the addresses of the members, which the spec that ramd was started with may lack.
	Nodes []spec.Node `json:"nodes"`
	// Started has the addresses in that spec.
	Started []spec.Node `json:"started"`
}

func (*supersession) Error() string { return "another site has taken over" }

func supersessionPath(dataDir string) string { return filepath.Join(dataDir, "superseded.json") }

func onlyAddresses(nodes []spec.Node) (addresses []spec.Node) {
	for _, n := range nodes {
		addresses = append(addresses, spec.Node{Name: n.Name, ID: n.ID, Host: n.Host, Ports: n.Ports})
	}
	return addresses
}

// nodesWith returns the members and the nodes of the spec with which ramd has now been started. The spec's address of a
// member applies only if it was changed after the supersession; otherwise it may be long out of date.
func (s *supersession) nodesWith(started []spec.Node) []spec.Node {
	nodes := slices.Clone(s.Nodes)
	for _, n := range started {
		unchanged := func(o spec.Node) bool { return o.Name == n.Name && ramdIn(o).Addr == ramdIn(n).Addr }
		switch i := slices.IndexFunc(nodes, func(o spec.Node) bool { return o.Name == n.Name }); {
		case i < 0:
			nodes = append(nodes, n)
		case !slices.ContainsFunc(s.Started, unchanged):
			nodes[i] = n
		}
	}
	return nodes
}

// loadSupersession reads the supersession of this node, if there is one, and makes the joiner query its nodes.
func (j *joiner) loadSupersession() error {
	err := statedir.ReadJSON(supersessionPath(j.dataDir), &j.superseded)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("another site has taken over, so make sure that the other nodes of this site are stopped; %w", err)
	}
	// The joiner gets a copy of the startup spec, because other parts share the original.
	known := *j.start.Spec
	known.Nodes, j.start.Spec = j.superseded.nodesWith(known.Nodes), &known
	return nil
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

// The pauses between two searches for a takeover among the nodes, and in the repositories, where requests cost money.
const (
	takeoverInterval           = time.Second
	repositoryTakeoverInterval = 10 * time.Second
)

// takeoverSearch searches the other nodes and the repositories for the proof of a takeover.
type takeoverSearch struct {
	start   Start
	dataDir string
	store   statestore.Store
	raft    *raftstore.Store
	leader  *leading
	client  peer.Client
	log     zerolog.Logger
	// leftFor is the mark of the takeover for which this node last left a group; empty if there was none.
	leftFor string
	// searched is closed after the first search.
	searched chan struct{}
}

// watchForTakeover returns a *supersession when it finds that a takeover has superseded this node's Raft group, and nil
// when ctx is done. It closes t.searched after the first search.
func (t *takeoverSearch) watchForTakeover(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	inRepositories := make(chan string, 1)
	firstRead := make(chan struct{})
	// An unmounted file system can block a read indefinitely, so nothing waits for this goroutine.
	go t.searchRepositories(ctx, inRepositories, sync.OnceFunc(func() { close(firstRead) }))
	limit := time.After(discoveryTimeout)
	searched := sync.OnceFunc(func() { close(t.searched) })
	left := t.leftFor
	for first := true; ; first = false {
		rec := t.store.Record()
		hasJoinedNewGroup := left != "" && slices.Contains(rec.SupersededMarks(), left)
		if hasJoinedNewGroup && os.Remove(supersessionPath(t.dataDir)) == nil {
			// The file has served its purpose. If it cannot be deleted, the next round retries.
			left = ""
		}
		// Only a cluster with sites, or with removed nodes that could still take over, needs the search.
		if rec.MayBeSuperseded() {
			// A mark is the proof of a takeover. The saved one counts too, because ramd may have been killed while it
			// was leaving the group.
			mark := cmp.Or(rec.FencingMarkIn([]string{left}), t.findMark(ctx, rec, t.searcher(first).toSearch(rec)))
			// The leader does not begin before the first search has ended, so that search waits briefly for the
			// repositories.
			if first && mark == "" {
				select {
				case <-firstRead:
				case <-limit:
				}
			}
			if mark == "" && len(inRepositories) > 0 {
				mark = <-inRepositories
			}
			if mark != "" {
				return &supersession{Mark: mark, Nodes: knownAddresses(rec), Started: onlyAddresses(t.start.Spec.Nodes)}
			}
		}
		searched()
		if !t.awaitNextSearch(ctx) {
			return nil
		}
	}
}

// awaitNextSearch returns when the next search is due, or false when ctx is done. Most clusters have no sites, and need no
// timer until their cluster state changes.
func (t *takeoverSearch) awaitNextSearch(ctx context.Context) bool {
	changed := t.store.Changed()
	if !t.store.Record().MayBeSuperseded() {
		select {
		case <-ctx.Done():
			return false
		case <-changed:
		}
	}
	return local.Tick(ctx, takeoverInterval)
}

// searchRepositories sends the first proof of a takeover that it finds in a repository. Every data node searches once,
// and the primary periodically. It calls searched after each search, and when it returns.
func (t *takeoverSearch) searchRepositories(ctx context.Context, found chan<- string, searched func()) {
	defer searched()
	if !t.start.Node.HasData() {
		return
	}
	var last time.Time
	for {
		rec := t.store.Record()
		isPrimary := rec.Primary == t.start.Node.Name
		repeats := isPrimary && time.Since(last) >= repositoryTakeoverInterval
		due := last.IsZero() || repeats
		if due && rec.MayBeSuperseded() {
			if mark := t.markInRepositories(ctx, rec); mark != "" {
				found <- mark
				return
			}
			last = time.Now()
		}
		searched()
		if !t.awaitNextSearch(ctx) {
			return
		}
	}
}

// markInRepositories returns the first mark in a repository that ends the group of rec, or "".
func (t *takeoverSearch) markInRepositories(ctx context.Context, rec *state.Record) string {
	for _, block := range rec.Spec.Repositories {
		ctx, cancel := context.WithTimeout(ctx, repositoryTakeoverInterval)
		marks, err := repositories.TakeoverMarks(ctx, block)
		cancel()
		if mark := rec.FencingMarkIn(marks); mark != "" {
			t.log.Warn().Str("repository", block.Name).Msg("the repository has the proof of a takeover")
			return mark
		}
		if err != nil { // the archiver and the checks of the backups report it
			t.log.Debug().Err(err).Str("repository", block.Name).Msg("could not search the repository for a takeover")
		}
	}
	return ""
}

// knownAddresses returns the addresses of the nodes in the spec, and of the absent ones.
func knownAddresses(rec *state.Record) []spec.Node {
	nodes := onlyAddresses(rec.Spec.Nodes)
	for _, a := range rec.Absent {
		if _, inSpec := rec.Spec.Node(a.Name); !inSpec {
			nodes = append(nodes, spec.Node{Name: a.Name, Host: a.Host, Ports: spec.Ports{API: a.APIPort, Raft: a.RaftPort}})
		}
	}
	return nodes
}

// searcher is the state of a node that searches for a takeover.
type searcher struct {
	name string
	// first is set for the first search of a membership.
	first bool
	// leads is set on the Raft leader, whose view of the members is views.
	leads bool
	views map[string]state.NodeView
	// leaderSilence is the time since the last message of a leader. The leader's name proves nothing: a Raft candidate
	// keeps that of a leader whose message arrived during its election, however long ago.
	leaderSilence time.Duration
}

func (t *takeoverSearch) searcher(first bool) searcher {
	silence, heard := t.raft.LeaderContact()
	if !heard {
		silence = math.MaxInt64
	}
	return searcher{
		name: t.start.Node.Name, first: first, leads: t.leader.Leads(), views: t.leader.Observed().Nodes,
		leaderSilence: silence,
	}
}

// toSearch returns the members and absent nodes that the node queries for the proof of a takeover, by name. The node
// queries all others in its first search, while it has no leader, and if it is the primary, which does not rely on
// other nodes to stop it. Otherwise the leader queries those that do not report, and a follower queries none, because
// it loses its leader if there was a takeover.
func (s searcher) toSearch(rec *state.Record) map[string]state.Member {
	hasLeader := s.leads || s.leaderSilence < takeoverInterval
	all := s.first || !hasLeader || rec.Primary == s.name
	nodes := map[string]state.Member{}
	maps.Copy(nodes, rec.Members)
	for _, a := range rec.Absent {
		nodes[a.Name] = a.Member
	}
	maps.DeleteFunc(nodes, func(name string, _ state.Member) bool {
		// The leader queries the nodes that do not report to it, which may have moved to another group.
		missed := s.leads && !s.views[name].Reachable
		queried := all || missed
		return name == s.name || !queried
	})
	return nodes
}

// findMark returns the proof that the group of rec was superseded as soon as one of the nodes presents it, or else an
// empty string.
func (t *takeoverSearch) findMark(ctx context.Context, rec *state.Record, nodes map[string]state.Member) (mark string) {
	ctx, cancel := context.WithTimeout(ctx, discoveryTimeout)
	defer cancel()
	query := func(name string) (string, error) {
		info, err := t.client.NodeInfo(ctx, ramdOf(nodes[name]).Addr)
		found := rec.FencingMarkIn(info.Superseded)
		if found != "" {
			cancel()
		}
		return found, err
	}
	for _, result := range peer.FanOut(slices.Collect(maps.Keys(nodes)), query) {
		mark = cmp.Or(mark, result.Value)
	}
	return mark
}

// leaveGroup kills a primary of a superseded group, and records the supersession. The new group has the data directory
// rewound, unless it is a rival. If an error ends ramd, the guard still enforces the lease.
func (d *Daemon) leaveGroup(ctx context.Context, m *membership, s *supersession) error {
	host := m.local.host
	d.log.Warn().Msg("a site has taken over: this node leaves its Raft group, and joins the new one as a standby")
	var killed error
	// A standby keeps serving reads, unless it is being promoted, which its lease shows.
	isStandby := m.agent.CurrentReport().Server.Recovery
	if host != nil {
		if !isStandby || host.Lease.Remaining() > 0 {
			killed = host.KillServer(context.WithoutCancel(ctx))
		}
	}
	if err := errors.Join(killed, statedir.WriteJSON(supersessionPath(d.dataDir), s)); err != nil {
		return fmt.Errorf("leave the Raft group after a takeover: %w", err)
	}
	if rec := m.store.Record(); host != nil && rec.RivalMarkIn([]string{s.Mark}) != "" {
		// This group and the new one are rivals: each was founded by a takeover, and neither from the other. The rival
		// has not skipped this group's timelines, so this data could win one of its failovers.
		d.log.Warn().Msg("two sites have taken over, and the later takeover prevails: this node keeps its data directory " +
			"under another name, and is cloned")
		return host.Abandon(ctx, rec.SystemID)
	}
	return nil
}
