package daemon

import (
	"context"
	"net"
	"net/http"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/cmd/internal/cluster/detector"
	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/raftstore"
)

// If Raft kept running on a leader whose membership has ended, the other nodes would not elect a new leader.
func TestPendingNotificationDoesNotKeepRaftOpen(t *testing.T) {
	store, err := raftstore.Open(raftstore.Config{
		Dir: t.TempDir(), Cluster: "orders", Name: "a", Bind: "127.0.0.1:0", Version: "test", Machine: statestore.NewFSM(),
		Secret: func() []byte { return []byte("secret") }, Logger: zerolog.Nop(), Listen: transport.Listen,
		Dial: func(ctx context.Context, addr, _ string) (net.Conn, error) { return transport.Dial(ctx, addr) },
	})
	if err != nil {
		t.Fatal(err)
	}
	m := &membership{
		raft: store, leaderLoops: &leaderLoops{}, instructor: &instructor{},
		peers: peers{client: peer.NewClient(&http.Client{}, nil, nil)},
		local: localServices{endpointClient: peer.NewClient(&http.Client{}, nil, nil)},
		voter: &voter{prober: detector.NewProber(func(context.Context, string, func()) bool { return false })},
	}
	reported, closed := make(chan struct{}), make(chan struct{})
	defer close(reported)
	m.leaderLoops.runningNotifiers.Go(func() { <-reported })
	go func() {
		defer close(closed)
		m.close(zerolog.Nop())
	}()
	select {
	case <-closed:
	case <-time.After(time.Minute):
		t.Fatal("the membership waits for an unresponsive receiver")
	}
}
