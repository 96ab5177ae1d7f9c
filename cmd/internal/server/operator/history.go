package operator

import (
	"context"
	"net/http"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// HistoryService reads the revisions of the spec.
type HistoryService struct {
	store statestore.Store
}

// History implements api.HistoryService. The returned revisions have no spec.
func (s *HistoryService) History(context.Context) ([]state.Revision, error) {
	list := s.store.Record().Redacted().History
	for i := range list {
		list[i].Spec, list[i].Source, list[i].Inputs = nil, "", state.Inputs{}
	}
	return list, nil
}

// Revision implements api.HistoryService.
func (s *HistoryService) Revision(_ context.Context, number uint64) (state.Revision, error) {
	rec := s.store.Record()
	if r, found := rec.FindRevision(number); found {
		return rec.SensitiveValues().Revision(r, newSealer(rec).seal), nil
	}
	return state.Revision{}, api.Errorf(http.StatusNotFound, "there is no revision %d: see ramctrl spec history", number)
}

// RevisionDiff implements api.HistoryService.
func (s *HistoryService) RevisionDiff(_ context.Context, from, to uint64) (api.RevisionDiff, error) {
	rec := s.store.Record()
	sensitive := rec.SensitiveValues()
	var stored, shown [2]state.Revision
	for i, number := range []uint64{from, to} {
		if i == 0 && number == 0 {
			continue // the first revision is compared with no spec
		}
		var found bool
		if stored[i], found = rec.FindRevision(number); !found {
			return api.RevisionDiff{}, api.Errorf(http.StatusNotFound, "there is no revision %d: see ramctrl spec history", number)
		}
		// stored is compared and shown is returned. The comparison needs the real values, marked so that it masks the
		// sensitive ones. The response has only the metadata of each revision.
		shown[i] = sensitive.Revision(stored[i], (*spec.Cluster).Redacted)
		stored[i].Spec, stored[i].Inputs.Variables = sensitive.Mark(stored[i].Spec), shown[i].Inputs.Variables
		shown[i].Spec, shown[i].Source, shown[i].Inputs = nil, "", state.Inputs{}
	}
	changes, inputs := planner.RevisionChanges(stored[0], stored[1])
	return api.RevisionDiff{From: shown[0], To: shown[1], Changes: changes, Inputs: inputs}, nil
}
