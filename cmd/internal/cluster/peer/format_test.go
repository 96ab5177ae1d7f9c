package peer

import (
	"context"
	"net/http"
	"testing"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/pg/base/strictjson"
)

func TestCallsHaveTheCommittedFormat(t *testing.T) {
	type message struct {
		Old string `json:"old"`
		New string `json:"new,omitempty" since:"6"`
	}
	s := &Server{Format: func() int { return 5 }}
	handler := decoded(s, func(_ context.Context, in message) (message, error) { return message{in.Old, "set"}, nil })
	if got, err := handler(t.Context(), []byte(`{"old":"x"}`)); got != (message{Old: "x"}) || err != nil {
		t.Errorf("the response is %+v, %v; want only the old field", got, err)
	}
	if _, err := handler(t.Context(), []byte(`{"old":"x","invented":1}`)); !api.HasStatus(err, http.StatusBadRequest) {
		t.Errorf("a request with an unknown field: got %v, want status 400", err)
	}
	var info NodeInfo
	if err := strictjson.Decode([]byte(`{"node":"a","invented":1}`), &info); err != nil || info.Node != "a" {
		t.Errorf("the NodeInfo of a newer ramd is %+v, %v", info, err)
	}
}
