package extraction

import (
	"context"
	"errors"
	"net/http"
	"testing"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/cmd/internal/server/operator"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Status 503 of the dump's node must not reach the client, for which it means that the cluster has no leader.
func TestStatusOfADumpRequest(t *testing.T) {
	job := state.Job{ID: 4, Node: "b"}
	job.Result.SHA256 = "ab"
	fsm := statestore.NewFSM()
	fsm.Set(&state.Record{Operations: []state.Operation{{ID: job.ID, Job: &job}}})
	for _, c := range []struct {
		job    uint64
		onNode error
		want   int
	}{
		{4, nil, http.StatusOK},
		{5, nil, http.StatusNotFound},
		{4, api.Errorf(http.StatusNotFound, "deleted"), http.StatusNotFound},
		{4, api.Errorf(http.StatusServiceUnavailable, "starting"), http.StatusConflict},
		{4, errors.New("connection refused"), http.StatusConflict},
	} {
		s := service{core: operator.Core{Store: statestore.Store{FSM: fsm}}}
		s.calls.ReadDump = func(_ context.Context, node string, _ api.DumpRequest) (api.DumpChunk, error) {
			if node != job.Node {
				t.Errorf("node %s was called", node)
			}
			return api.DumpChunk{}, c.onNode
		}
		if _, err := s.ReadDump(t.Context(), api.DumpRequest{Operation: c.job}); api.HTTPStatus(err) != c.want {
			t.Errorf("job %d, %v on its node: %v, want status %d", c.job, c.onNode, err, c.want)
		}
	}
}

func TestTheDefaultDatabaseIgnoresTheBlockOfPostgres(t *testing.T) {
	for want, declared := range map[string][]spec.Database{
		"orders":   {{Name: "postgres"}, {Name: "orders"}},
		"postgres": {{Name: "postgres"}},
		"":         {{Name: "orders"}, {Name: "billing"}, {Name: "postgres"}},
	} {
		e, err := extractionOf(&state.Record{Spec: &spec.Cluster{Databases: declared}}, api.ExtractRequest{Table: "items"})
		if (err != nil) != (want == "") || err == nil && e.Object.Database != want {
			t.Errorf("%+v: got %+v, %v; want %q", declared, e.Object, err, want)
		}
	}
}
