package operator

import (
	"context"
	"net/http"
	"slices"
	"sync"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/reconcile/monitor/notify"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/spec"
)

// NotifyService tests the delivery of notifications.
type NotifyService struct {
	store    statestore.Store
	notifier Notifier
	raft     func() status.RaftStatus
}

// TestNotify implements api.NotifyService.
func (s *NotifyService) TestNotify(ctx context.Context, r api.TestNotifyRequest) ([]api.NotifyTestResult, error) {
	rec := s.store.Record()
	if rec.Spec == nil {
		return nil, errNoSpec
	}
	blocks := slices.Clone(rec.Spec.Notify)
	if r.Notify != "" {
		blocks = slices.DeleteFunc(blocks, func(n spec.Notify) bool { return n.Name != r.Notify })
	}
	switch {
	case len(rec.Spec.Notify) == 0:
		return nil, api.Errorf(http.StatusNotFound, "the current spec has no notify block")
	case len(blocks) == 0:
		return nil, api.Errorf(http.StatusNotFound, "the current spec has no notify block %q", r.Notify)
	}
	results := make([]api.NotifyTestResult, len(blocks))
	var tests sync.WaitGroup
	for i, n := range blocks {
		tests.Go(func() {
			resp, err := s.notifier.Try(ctx, n, notify.Test(rec.Cluster, n, r.By))
			results[i] = api.NotifyTestResult{Notify: n.Name, Node: s.raft().Leader, Delivered: err == nil, Response: resp}
			if err != nil {
				results[i].Error = err.Error()
			}
		})
	}
	tests.Wait()
	return results, nil
}
