package operator

import (
	"context"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/failover/dryrun"
	"github.com/ramhq/ram/reconcile/state"
)

// PauseService pauses and resumes automatic management.
type PauseService struct {
	store     statestore.Store
	leader    Observer
	push      func(node string, a state.Assignment)
	pushPause func(ctx context.Context)
}

// Pause implements api.PauseService. It returns once the agents have received the pause, so that the operator can start
// manual work.
func (s *PauseService) Pause(ctx context.Context, r api.PauseRequest) error {
	if rec := s.store.Record(); rec.Assignments[rec.Primary].StepsDown() { // no primary until the pause would end
		return api.Conflictf(state.CodeFailoverInProgress, "a standby is about to replace primary %s: pause when "+
			"ramctrl status shows the new primary, or apply the spec without switchover_to first", rec.Primary)
	}
	if reason := failover.PauseBlocker(s.store.Record(), s.leader.Observed()); reason != "" {
		return api.Conflictf(state.CodeFailoverInProgress, "%s", reason)
	}
	err := s.store.Propose(ctx, state.Command{
		At: time.Now().UTC(), By: r.By, Pause: &state.SetPause{Paused: true, Reason: r.Reason},
	})
	if err != nil {
		return err
	}
	s.pushPause(ctx)
	return nil
}

// Resume implements api.PauseService. It decides from observations that begin after the request, because the operator
// may have promoted a standby a moment ago. A host whose observation hangs does not prevent the resume.
func (s *PauseService) Resume(ctx context.Context, r api.ResumeRequest) error {
	obs := s.leader.Barrier(ctx)
	if len(obs.Nodes) == 0 || !s.leader.ReadyToDecide() {
		return errNewLeader
	}
	// If a standby was promoted manually and has its own commits, r.Primary must name the node to continue with. Naming
	// the promoted one makes the command begin a failover.
	cmd, err := dryrun.Resume(s.store.Record(), obs, r.Primary, r.OldPrimaryStopped)
	if err != nil {
		return api.Conflictf(state.CodeManuallyPromoted, "%s", err)
	}
	if cmd.Failover != nil {
		action := "continuing with node " + r.Primary + " discards the commits that only the primary has, so it"
		if err := api.RequireAdmin(ctx, action); err != nil {
			return err
		}
	}
	if err := s.store.Propose(ctx, state.Command{At: time.Now().UTC(), By: r.By, Pause: cmd}); err != nil {
		return err
	}
	if cmd.Failover != nil {
		for _, a := range cmd.Failover.Assignments {
			s.push(a.Node, a)
		}
	}
	s.pushPause(ctx)
	return nil
}
