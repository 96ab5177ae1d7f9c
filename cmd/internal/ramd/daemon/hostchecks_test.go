package daemon

import (
	"errors"
	"testing"

	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/spec"
)

func TestHostCheckDoesNotPassWithoutTheClusterState(t *testing.T) {
	m := &membership{store: statestore.New(statestore.NewFSM(), nil)}
	if _, err := m.checkHost(t.Context(), &spec.Cluster{}); !errors.Is(err, errNoClusterState) {
		t.Errorf("checkHost() = %v, want %v", err, errNoClusterState)
	}
}
