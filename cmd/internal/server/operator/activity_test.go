package operator

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/monitor/activity"
	"github.com/ramhq/ram/reconcile/state"
)

func TestActivityDuringARollingUpgrade(t *testing.T) {
	// The calls are nil, as no member may receive them.
	s := New(settled(t, func(rec *state.Record) { rec.Format = activity.Format - 1 })).Activity
	_, historyErr := s.ActivityHistory(t.Context(), "", time.Hour)
	_, statementsErr := s.TopStatements(t.Context(), api.StatementsRequest{Limit: 1})
	_, sizesErr := s.Sizes(t.Context(), api.SizesRequest{Limit: 1})
	for _, err := range []error{historyErr, statementsErr, sizesErr} {
		if api.HTTPStatus(err) != http.StatusConflict || !strings.Contains(err.Error(), "upgrade ramd on all hosts") {
			t.Errorf("got %v", err)
		}
	}
}

func TestServersThatCannotBeReadAreNotShownAsQuiet(t *testing.T) {
	cfg := settled(t, func(rec *state.Record) { rec.Format = state.RecordFormat })
	lost := errors.New("connection refused")
	cfg.Calls.ReadSessions = func(context.Context, string, bool) (pg.Activity, error) { return pg.Activity{}, lost }
	cfg.Calls.LoadPoints = func(context.Context, string, activity.Grid) ([]activity.Point, error) { return nil, lost }
	s := New(cfg).Activity
	_, historyErr := s.ActivityHistory(t.Context(), "", time.Hour)
	_, locksErr := s.Locks(t.Context())
	for _, err := range []error{historyErr, locksErr} {
		if api.HTTPStatus(err) != http.StatusServiceUnavailable || !strings.Contains(err.Error(), lost.Error()) {
			t.Errorf("got %v", err)
		}
	}
}
