package operator

import (
	"context"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/raftstore"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
)

// leading returns the backend of a Raft leader without followers. Its nodes have converged.
func leading(t *testing.T, spec string) Config {
	t.Helper()
	w := reconciletest.ConvergedWorld(t, spec)
	fsm := statestore.NewFSM()
	raft, err := raftstore.Open(raftstore.Config{
		Dir: t.TempDir(), Cluster: "demo", Name: "a", Bind: "127.0.0.1:0", Machine: fsm,
		Secret: func() []byte { return []byte(strings.Repeat("secret", 6)) }, Logger: zerolog.Nop(), Listen: transport.Listen,
		Dial: func(ctx context.Context, addr, _ string) (net.Conn, error) { return transport.Dial(ctx, addr) },
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = raft.Close() })
	if err := raft.Bootstrap(t.Context(), []raftstore.Member{raft.Self()}); err != nil {
		t.Fatal(err)
	}
	for deadline := time.Now().Add(time.Minute); raft.Barrier(t.Context()) != nil; time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("there is no Raft leader")
		}
	}
	fsm.Set(w.Record)
	return Config{Store: statestore.New(fsm, raft), Leader: fixedLeader{reconciletest.Observe(t, w, "")}}
}

func TestConcurrentRequestsDoNotStopAllReplication(t *testing.T) {
	cfg := leading(t, "a b c")
	nodes := New(cfg).Nodes
	for range 20 {
		var requests sync.WaitGroup
		for _, node := range []api.NodeRef{"b", "c"} {
			requests.Go(func() {
				if err := nodes.SetReplication(t.Context(), true, api.ReplicationRequest{Node: node}); err != nil && api.HTTPStatus(err) != http.StatusConflict {
					t.Error(err)
				}
			})
		}
		requests.Wait()
		stopped := cfg.Store.Record().StoppedReplication
		if len(stopped) != 1 {
			t.Fatalf("replication is stopped to %v, want exactly one standby", stopped)
		}
		for node := range stopped {
			if err := nodes.SetReplication(t.Context(), false, api.ReplicationRequest{Node: api.NodeRef(node)}); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// A standby that is not replicating never receives the new passwords, so the old ones would stay valid.
func TestSecretsAreNotRotatedWhileReplicationIsStopped(t *testing.T) {
	cfg := leading(t, "a b c")
	nodes := New(cfg).Nodes
	if err := nodes.SetReplication(t.Context(), true, api.ReplicationRequest{Node: "c"}); err != nil {
		t.Fatal(err)
	}
	cfg.KeyFile = func() (state.DerivedCA, []string) { return state.DerivedCA{}, nil }
	_, err := New(cfg).Secrets.RotateSecrets(t.Context(), api.RotateSecretsRequest{By: "ann"})
	if api.HTTPStatus(err) != http.StatusConflict || !strings.Contains(err.Error(), `ramctrl nodes replication start c starts it again`) {
		t.Errorf("RotateSecrets = %v, want status 409 and the command that starts replication", err)
	}
	if err := nodes.SetReplication(t.Context(), false, api.ReplicationRequest{Node: "c"}); err != nil {
		t.Fatal(err)
	}
	if _, err := New(cfg).Secrets.RotateSecrets(t.Context(), api.RotateSecretsRequest{By: "ann"}); err != nil {
		t.Error(err)
	}
}
