package roles

import (
	"context"
	"testing"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
)

func TestOperatorsKeepTheirRoleWhenThePrimaryMissesAProbe(t *testing.T) {
	for duty, want := range map[state.DutyKind]string{state.DutyPrimary: pg.OwnSuperuser, state.DutyDetach: ""} {
		nc := NewNeedsChecker(zerolog.Nop())
		nc.check.Update(t.Context(), true, func(context.Context, bool, needs) (needs, error) {
			return needs{operatorRole: pg.OwnSuperuser}, nil
		})
		observed := nodeplan.HostState{Server: pg.Server{State: pg.ServerUnresponsive}}
		nc.Drift(t.Context(), nil, state.Secrets{}, state.Assignment{Duty: state.Duty{Kind: duty}}, observed)
		if got := nc.SuperuserRole(); got != want {
			t.Errorf("the duty %s reports the role %q, want %q", duty, got, want)
		}
	}
}
