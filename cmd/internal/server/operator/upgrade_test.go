package operator

import (
	"net/http"
	"slices"
	"testing"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/reconcile/operation"
	"github.com/ramhq/ram/reconcile/operation/majorupgrade"
	"github.com/ramhq/ram/reconcile/state"
)

// A pause would interrupt pg_upgrade, and nothing would start the primary again.
func TestPauseIsRejectedDuringUpgrade(t *testing.T) {
	cfg, phases := leading(t, "a b c"), majorupgrade.Kind.Phases
	convert := phases[slices.IndexFunc(phases, func(p state.Phase) bool { return p.Name == "convert" })]
	start := state.StateChange{Operation: operation.Start(majorupgrade.Name, convert, "upgrade", nil)}
	if _, err := New(cfg).Operations.operate(t.Context(), "ann", start); err != nil {
		t.Fatal(err)
	}
	err := New(cfg).Pause.Pause(t.Context(), api.PauseRequest{By: "ann"})
	if api.HTTPStatus(err) != http.StatusConflict {
		t.Errorf("Pause = %v, want status 409", err)
	}
}
