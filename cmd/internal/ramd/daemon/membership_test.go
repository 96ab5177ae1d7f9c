package daemon

import (
	"testing"

	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/reconcile/state"
)

func TestAnIdentityFollowsTheClusterState(t *testing.T) {
	secrets := func(token string) state.Secrets { return state.Secrets{PeerToken: token} }
	next := secrets("next")
	rec := &state.Record{
		Format: state.RecordFormat, ClusterID: "c1", SystemID: 7,
		Secrets: secrets("current"), Rotation: state.Rotation{Version: 3, Next: &next},
	}
	whole := peer.Identity{ClusterID: "c1", PeerToken: "current", OtherToken: "next", SecretsVersion: 3, SystemID: 7}
	recovered := peer.Identity{ClusterID: "c2", PeerToken: "new", SecretsVersion: 3, SystemID: 7}
	newer := peer.Identity{ClusterID: "c1", PeerToken: "newer", SecretsVersion: 4, SystemID: 7}
	for _, rule := range []struct {
		name       string
		have, want peer.Identity
	}{
		{"a lost identity is restored completely", peer.Identity{}, whole},
		{"newer tokens are adopted", peer.Identity{ClusterID: "c1", PeerToken: "old", SecretsVersion: 1, SystemID: 7}, whole},
		{"older tokens are ignored", newer, newer},
		{"the identity of an interrupted recovery is kept", recovered, recovered},
	} {
		t.Run(rule.name, func(t *testing.T) {
			if got := identityIn(rec, rule.have); got != rule.want {
				t.Errorf("%+v, want %+v", got, rule.want)
			}
		})
	}
}
