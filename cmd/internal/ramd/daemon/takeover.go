package daemon

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/base/buildinfo"
	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/raftstore"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/failover/dryrun"
	"github.com/ramhq/ram/reconcile/operation/switchover"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

const (
	// surveyTimeout is how long a takeover waits for the other members, of which some are probably lost.
	surveyTimeout = 4 * time.Second
	// reservationPeriod is how long a node that supports one founder's takeover rejects those of other founders.
	reservationPeriod = time.Minute
)

// surveyRequest requests a member's state for a takeover.
type surveyRequest struct {
	// Founder is the node that is about to found the new Raft group; empty in a dry run.
	Founder string `json:"founder,omitempty"`
}

// surveyResponse is a member's state.
type surveyResponse struct {
	Report state.Report  `json:"report"`
	Record *state.Record `json:"record"`
	// Leads is set if the member is the Raft leader.
	Leads bool `json:"leads,omitempty"`
	// Founder is the node whose takeover the member supports; empty for none.
	Founder string `json:"founder,omitempty"`
}

// reservation is a member's support for one takeover. It keeps two operators from founding two Raft groups. The zero
// reservation supports none. It is safe for concurrent use.
type reservation struct {
	mu      sync.Mutex
	founder string
	expires time.Time
}

// offer supports founder, which may be empty, unless another is supported. It returns the supported one.
func (r *reservation) offer(founder string, now time.Time) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.founder == "" || r.founder == founder || now.After(r.expires) {
		r.founder, r.expires = founder, now.Add(reservationPeriod)
	}
	return r.founder
}

// takeovers lets this node found a new Raft group for its site, or support another node in that.
type takeovers struct {
	node          string
	record        func() *state.Record
	currentSpec   func() *spec.Cluster
	currentReport func() state.Report
	raftMembers   func() []state.RaftMember
	leads         func() bool
	surveyOn      peer.Func[surveyRequest, surveyResponse]
	ended         <-chan struct{} // closed when the membership has ended

	reservation reservation
	foundings   chan *founding // from endWith to awaitFounding
}

func (t *takeovers) handleSurvey(_ context.Context, r surveyRequest) (surveyResponse, error) {
	return surveyResponse{
		Report: t.currentReport(), Record: t.record(), Leads: t.leads(),
		Founder: t.reservation.offer(r.Founder, time.Now()),
	}, nil
}

// survey collects the input of dryrun.PreviewTakeover from all members that respond. It returns an error if it finds a
// Raft leader or another takeover. The returned cluster state is the newest among the responses.
func (t *takeovers) survey(ctx context.Context, r surveyRequest) (*state.Record, state.Observed, error) {
	ctx, cancel := context.WithTimeout(ctx, surveyTimeout)
	defer cancel()
	rec := t.record()
	obs := state.Observed{Nodes: map[string]state.NodeView{}, Raft: t.raftMembers(), Now: time.Now().UTC()}
	for _, result := range t.surveyOn.OnEach(ctx, slices.Sorted(maps.Keys(rec.Members)), r) {
		member := result.Value
		switch {
		case result.Err != nil:
			continue
		case t.isInOtherTakeover(rec, member):
			return nil, obs, api.Conflictf(state.CodeFailoverInProgress, "node %s takes part in another takeover: see ramctrl "+
				"status, and try again in a minute if there is no primary", result.Node)
		case member.Record.ClusterID != rec.ClusterID:
			// The node belongs to another Raft group, so its state does not count.
			continue
		case member.Leads:
			return nil, obs, api.Conflictf(state.CodeConflict, "node %s is the Raft leader, so no takeover is needed: use "+
				"ramctrl switchover --site, or ramctrl failover --site", result.Node)
		case member.Record.Version > rec.Version:
			// The new group starts from the newest cluster state that any responding member has.
			rec = member.Record
		}
		obs.Nodes[result.Node] = state.NodeView{Report: member.Report, Reported: true, Reachable: true}
	}
	return rec, obs, nil
}

// isInOtherTakeover reports whether a member takes part in a takeover that excludes a takeover by this node.
func (t *takeovers) isInOtherTakeover(rec *state.Record, member surveyResponse) bool {
	if member.Founder != "" && member.Founder != t.node {
		return true // the member supports another founder
	}
	// The member's Raft group may already have superseded this node's group.
	return rec.FencingMarkIn(member.Record.SupersededMarks()) != ""
}

// TakeOver implements api.DaemonService. In a takeover, a site without a majority of the voters continues in a new Raft
// group. TakeOver surveys the members and previews the result. Except in a dry run, it then ends the membership, and
// returns once this node has founded the new group.
func (t *takeovers) TakeOver(ctx context.Context, r api.TakeoverRequest) (resp api.TakeoverResponse, err error) {
	var request surveyRequest
	self, _ := t.currentSpec().Node(t.node)
	_, knownTarget := t.currentSpec().Node(r.To)
	switch {
	case r.To != "" && !knownTarget:
		return resp, api.Errorf(http.StatusNotFound, "the spec has no node %q: see ramctrl status", r.To)
	case self.Site != r.Site && slices.Contains(t.currentSpec().Sites(), r.Site):
		// An unknown site is left to the preview.
		return resp, api.Errorf(http.StatusBadRequest, "node %s has received the request, but is not in site %s: name a "+
			"node of that site with --addr", t.node, r.Site)
	case !r.DryRun && !r.OldSiteStopped:
		return resp, api.Conflictf(state.CodePrimaryNotFenced, "stop the old site, and confirm that with old_site_stopped")
	case !r.DryRun:
		// Naming the founder reserves the members for this takeover.
		request.Founder = self.Name
	}
	rec, obs, err := t.survey(ctx, request)
	if err != nil {
		return resp, err
	}
	resp.Preview = dryrun.PreviewTakeover(rec, obs, r.Site, self.Name)
	switch p := resp.Preview; {
	case r.DryRun:
		return resp, nil
	case p.Rejected():
		return resp, api.Conflictf(p.Rejections[0].Code, "%s", p.Rejections.String())
	case r.To != "" && !obs.Nodes[r.To].Reachable:
		// r.To is the new primary that the operator has reviewed. Another node could lack more writes.
		return resp, api.Conflictf(state.CodeStateChanged, "node %s no longer responds: repeat the command", r.To)
	}
	f := &founding{from: rec, result: make(chan error, 1), takeover: switchover.Takeover{
		Site: r.Site, Target: resp.Preview.To, ClusterID: peer.NewSecret()[:16], Founder: rec.Members[self.Name],
		Timeline: failover.NextTimeline(rec, obs) - 1, At: obs.Now, By: cmp.Or(r.By, "token "+api.HolderIn(ctx).Token),
	}}
	// The new group continues the numbering of operations with the takeover.
	resp.Operation = rec.LastOperation + 1
	return resp, t.endWith(ctx, f)
}

// founding is the error that ends a membership, so that this node founds the Raft group of a takeover.
type founding struct {
	takeover switchover.Takeover
	from     *state.Record
	result   chan error // receives the result of Daemon.foundGroup
}

func (f *founding) Error() string { return "site " + f.takeover.Site + " takes over" }

// endWith ends the membership, and waits until the new Raft group is on disk.
func (t *takeovers) endWith(ctx context.Context, f *founding) error {
	select {
	case t.foundings <- f:
	case <-t.ended:
		return api.Conflictf(state.CodeStateChanged, "the cluster has changed in the meantime: see ramctrl status")
	case <-ctx.Done():
		return ctx.Err()
	}
	select {
	case err := <-f.result:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// awaitFounding returns the first *founding, or nil when ctx is done.
func (t *takeovers) awaitFounding(ctx context.Context) error {
	select {
	case f := <-t.foundings:
		return f
	case <-ctx.Done():
		return nil
	}
}

// foundGroup replaces the closed Raft directory by that of a new group. That exchange is the only step that takes
// effect, so a takeover that is interrupted has either begun or changed nothing (S9).
func (d *Daemon) foundGroup(f *founding) (err error) {
	old, err := raftstore.OpenForRecovery(filepath.Join(d.dataDir, "raft"), buildinfo.Version, statestore.NewFSM(), d.log)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, old.Close()) }()
	t := f.takeover
	group, err := old.CreateGroup(transport.Address(t.Founder.Host, t.Founder.RaftPort), func(self raftstore.Member) ([]byte, error) {
		// The new Raft directory gives the founder a new incarnation, which the initial cluster state must contain.
		t.Founder.Incarnation, t.Founder.JoinedAt = self.Incarnation, t.At
		rec, err := t.Record(f.from)
		if err != nil {
			return nil, err
		}
		return json.Marshal(rec)
	})
	if err != nil {
		return fmt.Errorf("nothing was changed: %w", err)
	}
	kept, err := group.Activate()
	if err != nil {
		return err
	}
	d.log.Warn().Str("site", t.Site).Str("kept", kept).
		Msg("this site takes over, and this node has founded a new Raft group")
	return nil
}
