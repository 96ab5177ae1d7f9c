package api

import (
	"testing"

	"github.com/ramhq/ram/reconcile/state"
)

func TestSubjectNamesTheObjectAndADryRun(t *testing.T) {
	for want, request := range map[string]any{
		"table public.items; database shop": &ExtractRequest{Table: "public.items", Database: "shop"},
		"database shop; as copy; dry run":   &ExtractRequest{Database: "shop", As: "copy", DryRun: true},
		"target restore point x":            &RestoreRequest{Target: state.RecoveryTarget{RestorePoint: "x"}},
		"dry run":                           &RestoreRequest{DryRun: true},
	} {
		var c client
		if c.setSubject(request); c.subject != want {
			t.Errorf("got %q, want %q", c.subject, want)
		}
	}
}
