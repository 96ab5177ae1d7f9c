package operator

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/reconcile/operation/restore"
	"github.com/ramhq/ram/reconcile/state"
)

func TestOnlyAnAdminCancelsARestore(t *testing.T) {
	cfg := leading(t, "a b c")
	cfg.Push = func(string, state.Assignment) {}
	change, err := restore.Start(cfg.Store.Record(), cfg.Leader.Observed(), restore.Request{Node: "b"})
	if err != nil {
		t.Fatal(err)
	}
	rec, err := New(cfg).Operations.operate(t.Context(), "ann", change)
	if err != nil {
		t.Fatal(err)
	}
	_, err = New(cfg).Operations.CancelOperation(t.Context(), api.CancelOperationRequest{ID: rec.LastOperation}) // without a role
	if _, restoring := restore.Uncommitted(cfg.Store.Record()); api.HTTPStatus(err) != http.StatusForbidden || !restoring {
		t.Errorf("got %v, restoring: %t", err, restoring)
	}
}

func TestOperationShowsTheStepsThatRanDuringIt(t *testing.T) {
	at := func(second int64) time.Time { return time.Unix(second, 0) }
	rec := &state.Record{
		Runs: []state.Run{
			{State: state.RunDone, Steps: []state.RunStep{{ID: "before", Finished: at(1)}, {ID: "first", Finished: at(3)}}},
			{State: state.RunSuperseded, Steps: []state.RunStep{{ID: "abandoned"}, {ID: "first", Finished: at(4)}}},
		},
		Run: &state.Run{State: state.RunRunning, Steps: []state.RunStep{{ID: "late", Finished: at(6)}, {ID: "remaining"}}},
	}
	for want, op := range map[string]state.Operation{
		"first late remaining": {Started: at(2)},
		"first":                {Started: at(2), Finished: at(5), Outcome: state.OutcomeDone},
	} {
		var ids []string
		for _, s := range stepsDuring(rec, op) {
			ids = append(ids, s.ID)
		}
		if diff := cmp.Diff(want, strings.Join(ids, " ")); diff != "" {
			t.Error(diff)
		}
	}
}
