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
	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/cmd/internal/render"
	"github.com/ramhq/ram/reconcile/failover/dryrun"
	"github.com/ramhq/ram/reconcile/failover/survival"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/reconcile/state/access"
	"github.com/ramhq/ram/spec"
)

// PageService renders the content of the live page.
type PageService struct {
	store     statestore.Store
	leader    Observer
	gitSource GitSource
	startSpec *spec.Cluster
	raft      func() status.RaftStatus
	status    *StatusService
	specs     *SpecService
	failover  *FailoverService
	jobs      *JobService
	backups   *BackupService
	hosts     *hostChecker
}

// Overview implements api.PageService. The live page polls Overview, so it checks no hosts.
func (s *PageService) Overview(ctx context.Context, zone *time.Location) (api.Overview, error) {
	rec, obs := s.status.observe(ctx)
	raft := s.raft()
	current, plan := s.status.statusAndPlan(rec, obs, raft)
	if raft.HasQuorum {
		current.Survival = survival.Now(rec, obs) // for the headline
	}
	o := render.Overview(current, render.Style{Color: true, Zone: zone, Now: time.Now()})
	o.Endpoint = render.EndpointAddresses(current, rec.Spec)
	o.Rollout, o.Drift = s.latestRollout(rec, plan), status.DriftOf(rec, obs)
	// Only a leader has the reports and the fetched commit on which a pending change depends.
	if s.leader.Leads() && raft.HasQuorum {
		o.Pending = s.pendingKey(rec, plan)
	}
	holder := api.HolderIn(ctx)
	o.Token, o.Role, o.CanOperate = holder.Token, holder.Role, holder.Role.Includes(access.Operator)
	for i, n := range o.Nodes {
		o.Nodes[i].Gauges = render.Gauges(obs.Nodes[n.Name])
		if m, is := rec.Members[n.Name]; is {
			o.Nodes[i].API = transport.Address(m.Host, m.APIPort)
		}
		if upstream := rec.Assignments[n.Name].Upstream(); upstream != nil {
			o.Nodes[i].Upstream, o.Nodes[i].Streams = upstream.Node, obs.Nodes[n.Name].StreamingFrom(upstream)
		}
	}
	return o, nil
}

// Preview implements api.PageService.
func (s *PageService) Preview(ctx context.Context, action api.Action, node string) (api.PreviewResponse, error) {
	isNode := func(n status.NodeStatus) bool { return n.Name == node }
	if node != "" && !slices.ContainsFunc(s.status.statusNow(ctx).Nodes, isNode) {
		return api.PreviewResponse{}, errNoNode(node)
	}
	switch action {
	case api.ActionSwitchover:
		return s.previewSwitchover(ctx, node)
	case api.ActionRestart:
		var nodes []string
		if node != "" {
			nodes = []string{node}
		}
		return api.PreviewResponse{Prompt: render.RestartQuestion(s.status.statusNow(ctx), nodes)}, nil
	case api.ActionPause:
		return api.PreviewResponse{Prompt: strings.ReplaceAll(render.PauseEffects, "\n", " ")}, nil
	case api.ActionResume:
		return s.previewResume()
	case api.ActionBackup:
		return s.previewBackup(ctx, node)
	}
	return api.PreviewResponse{}, api.Errorf(http.StatusNotFound, "there is no preview of %q", action)
}

var previewStyle = render.Style{Color: true}

func (s *PageService) previewSwitchover(ctx context.Context, to string) (api.PreviewResponse, error) {
	p, err := s.failover.Preflight(ctx, state.KindSwitchover, api.FailoverRequest{To: to})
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
func (s *PageService) previewResume() (api.PreviewResponse, error) {
	// The page cannot name a primary ("") or confirm that the old one is stopped (false). If a manual promotion
	// requires that, it shows the reason, and no prompt.
	if _, err := dryrun.Resume(s.store.Record(), s.leader.Observed(), "", false); err != nil {
		return api.PreviewResponse{Text: render.Capital(err.Error())}, nil
	}
	// nil selects the current spec.
	desired, _ := s.specs.desired(nil)
	plan := planner.Diff(desired, s.store.Record(), s.leader.Observed())
	return api.PreviewResponse{Text: render.Plan(plan, previewStyle), Prompt: "Resume the cluster?"}, nil
}

func (s *PageService) previewBackup(ctx context.Context, from string) (api.PreviewResponse, error) {
	job, err := s.jobs.newBackup(ctx, api.CreateBackupRequest{From: from})
	if err != nil {
		return api.PreviewResponse{}, err
	}
	question := fmt.Sprintf("%s, in the repository %s?", render.Capital(job.Summary()), job.Repository)
	if job.Note != "" {
		question += "\nNote: " + strings.TrimSuffix(job.Note, ".") + "."
	}
	return api.PreviewResponse{Prompt: question}, nil
}
