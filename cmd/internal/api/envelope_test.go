package api

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/ramhq/ram/reconcile/state"
)

func TestErrorCodeRoundTrip(t *testing.T) {
	for want, sent := range map[state.Code]error{
		"paused":         fmt.Errorf("apply: %w", Conflictf(state.CodePaused, "the cluster is paused")),
		"conflict":       Errorf(http.StatusConflict, "no"),
		"stale_plan":     Errorf(http.StatusPreconditionFailed, "plan again"),
		"state_changed":  fmt.Errorf("%w: revision 3", state.ErrStale),
		"leader_changed": state.ErrLeadershipLost,
		"not_formed":     state.ErrNotFormed,
		"internal":       errors.New("disk failure"),
	} {
		w := httptest.NewRecorder()
		WriteError(w, sent)
		got, ok := errors.AsType[*Error](decodeResponse(hostA, w.Code, w.Body.Bytes(), nil))
		if !ok || got.Code != want || got.Message != sent.Error() {
			t.Errorf("%v: got %+v, want code %s", sent, got, want)
		}
	}
}
