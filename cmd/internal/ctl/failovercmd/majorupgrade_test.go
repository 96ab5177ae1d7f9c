package failovercmd

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/ctltest"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/operation/majorupgrade"
	"github.com/ramhq/ram/reconcile/state"
)

func TestRollbackNeedsTheWordDiscard(t *testing.T) {
	plan := majorupgrade.RollbackPlan{
		Node: "c", From: 18, To: 15, Since: time.Date(2026, 3, 1, 2, 0, 0, 0, time.UTC), WAL: 48 * pg.MB, Cloned: []string{"a", "b"},
	}
	for resp, want := range map[string]uint64{"yes\n": 0, "discard\n": 7} {
		synctest.Test(t, func(t *testing.T) {
			f, rolledBack := newCluster(t), uint64(0)
			f.Always("GET /operations/7", ctltest.Operation7(state.OutcomeCanceled))
			f.On("POST /upgrade/rollback", func(_ int, r *http.Request) (any, error) {
				var request api.UpgradeRequest
				body, _ := r.GetBody()
				err := json.NewDecoder(body).Decode(&request)
				if !request.DryRun {
					rolledBack = request.Operation
				}
				return api.UpgradeResponse{Operation: 7, Rollback: &plan}, err
			})
			got := ctltest.Typing(f, resp).Run(t.Context(), "upgrade", "rollback")
			if rolledBack != want || (got.Code == 0) != (want != 0) || !strings.Contains(got.Stdout, "2026-03-01T02:00:00Z (48") {
				t.Errorf("after %q, operation %d was rolled back: %+v", resp, rolledBack, got)
			}
			if strings.Contains(got.Stdout, "Done after") != (want != 0) || strings.Contains(got.Stdout, "Canceled after") {
				t.Errorf("after %q, the outcome is reported as:\n%s", resp, got.Stdout)
			}
		})
	}
}

func TestRehearseFailsIfItFindsAProblem(t *testing.T) {
	for want, result := range map[string]majorupgrade.Findings{
		"would pause writes for about 4.2s":      {Pause: 4200 * time.Millisecond},
		`version = 18 and bin_dir = "/pg/bin"`:   {},
		"Problem: node b: a library is missing.": {Problems: []string{"node b: a library is missing"}},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newCluster(t)
			f.On("POST /upgrade/rehearse", func(before int, _ *http.Request) (any, error) {
				if before < 2 {
					return api.RehearseResponse{ID: "x", Findings: majorupgrade.Findings{Running: "node a: starting"}}, nil
				}
				return api.RehearseResponse{ID: "x", From: 15, To: 18, Findings: result}, nil
			})
			got := ctltest.Typing(f, "").Run(t.Context(), "upgrade", "rehearse", "--to", "18", "--bin-dir", "/pg/bin")
			if !strings.Contains(got.Stdout, want) || got.Code != len(result.Problems) {
				t.Errorf("%+v, want %q", got, want)
			}
		})
	}
}
