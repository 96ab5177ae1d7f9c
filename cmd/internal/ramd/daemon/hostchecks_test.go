package daemon

import (
	"errors"
	"testing"

	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/spec"
)

func TestHostCheckDoesNotPassWithoutTheClusterState(t *testing.T) {
	h := hostChecker{record: statestore.NewFSM().Record}
	if _, err := h.checkHost(t.Context(), &spec.Cluster{}); !errors.Is(err, errNoClusterState) {
		t.Errorf("checkHost() = %v, want %v", err, errNoClusterState)
	}
}
