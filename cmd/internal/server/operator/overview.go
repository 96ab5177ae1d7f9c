package operator

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/cmd/internal/render"
	"github.com/ramhq/ram/reconcile"
	"github.com/ramhq/ram/reconcile/access"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/reconcile/status"
)

// Overview implements api.Backend. The live page polls Overview, so the plan skips the host checks.
func (b *Backend) Overview(ctx context.Context, zone *time.Location) (api.Overview, error) {
	rec, obs, raft := b.Store.Record(), b.Leader.Observed(), b.Raft()
	s, plan := b.statusAndPlan(rec, obs, raft)
	isPlanned := b.Leader.Leads() && raft.HasQuorum
	if isPlanned && rec.Spec == nil {
		plan = reconcile.Diff(b.StartSpec, rec, obs)
	}
	style := render.Style{Color: true, Zone: zone, Now: time.Now()}
	o := render.Overview(s, plan, style)
	o.History = render.RecentHistory(rec.History, style)
	if s.Source != nil {
		o.Source = render.Source(api.SourceResponse{Source: *s.Source, Pending: pendingPlan(b.GitSource.Head(), rec, obs)}, style)
	}
	if !isPlanned {
		o.Plan = "Not known without a leader."
	}
	holder := api.HolderIn(ctx)
	o.Token, o.CanOperate = holder.Token, holder.Role.Includes(access.Operator)
	for i, n := range o.Nodes {
		if m, is := rec.Members[n.Name]; is {
			o.Nodes[i].API = transport.Address(m.Host, m.APIPort)
		}
		if upstream := rec.Assignments[n.Name].Upstream(); upstream != nil {
			o.Nodes[i].Upstream, o.Nodes[i].Streams = upstream.Node, obs.Nodes[n.Name].StreamingFrom(upstream)
		}
	}
	return o, nil
}

// Preview implements api.Backend.
func (b *Backend) Preview(ctx context.Context, action api.Action, node string) (api.PreviewResponse, error) {
	if node != "" && !slices.ContainsFunc(b.statusNow().Nodes, func(n status.NodeStatus) bool { return n.Name == node }) {
		return api.PreviewResponse{}, errNoNode(node)
	}
	switch action {
	case api.ActionSwitchover:
		return b.previewSwitchover(ctx, node)
	case api.ActionRestart:
		var nodes []string
		if node != "" {
			nodes = []string{node}
		}
		return api.PreviewResponse{Prompt: render.RestartQuestion(b.statusNow(), nodes)}, nil
	case api.ActionPause:
		return api.PreviewResponse{Prompt: strings.ReplaceAll(render.PauseEffects, "\n", " ")}, nil
	case api.ActionResume:
		return b.previewResume()
	case api.ActionBackup:
		return b.previewBackup(ctx, node)
	}
	return api.PreviewResponse{}, api.Errorf(http.StatusNotFound, "there is no preview of %q", action)
}

func (b *Backend) statusNow() status.Status {
	return b.statusOf(b.Store.Record(), b.Leader.Observed(), b.Raft())
}

var previewStyle = render.Style{Color: true}

func (b *Backend) previewSwitchover(ctx context.Context, to string) (api.PreviewResponse, error) {
	p, err := b.Preflight(ctx, state.KindSwitchover, api.FailoverRequest{To: to})
	if err != nil {
		return api.PreviewResponse{}, err
	}
	resp := api.PreviewResponse{Term: p.Term, Text: render.Preflight(p, previewStyle)}
	if !p.Rejected() {
		resp.Prompt = render.FailoverQuestion(p, previewStyle)
	}
	return resp, nil
}

// previewResume shows the plan that takes effect when the pause ends.
func (b *Backend) previewResume() (api.PreviewResponse, error) {
	if _, err := failover.Resume(b.Store.Record(), b.Leader.Observed(), "", false); err != nil {
		return api.PreviewResponse{Text: render.Capital(err.Error())}, nil
	}
	desired, _ := b.desired(nil)
	plan := reconcile.Diff(desired, b.Store.Record(), b.Leader.Observed())
	return api.PreviewResponse{Text: render.Plan(plan, previewStyle), Prompt: "Resume the cluster?"}, nil
}

func (b *Backend) previewBackup(ctx context.Context, from string) (api.PreviewResponse, error) {
	job, err := b.newBackup(ctx, api.CreateBackupRequest{From: from})
	if err != nil {
		return api.PreviewResponse{}, err
	}
	question := fmt.Sprintf("%s, in the repository %s?", render.Capital(render.JobOnNode(job)), job.Repository)
	if job.Note != "" {
		question += "\nNote: " + strings.TrimSuffix(job.Note, ".") + "."
	}
	return api.PreviewResponse{Prompt: question}, nil
}
