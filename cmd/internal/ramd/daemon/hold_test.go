package daemon

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/cmd/internal/routing/pooler"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/reconcile/leader"
	"github.com/ramhq/ram/reconcile/routing/pooling"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

type noGroup struct{ leader.Group }

func (noGroup) Members() []state.RaftMember { return nil }

// noRaft rejects all proposals. A leader begins to propose as soon as it is ready to decide.
type noRaft struct{ statestore.Store }

func (noRaft) Propose(context.Context, state.Command) error {
	return errors.New("this test has no Raft group")
}

// recordOf returns the state of a cluster with node a and the given pooler.
func recordOf(p *spec.Pooler) *state.Record {
	c := spec.NewCluster("demo")
	c.Nodes, c.Pooler = []spec.Node{{Name: "a"}}, p
	return &state.Record{Spec: c, Primary: "a", Members: map[string]state.Member{"a": {Name: "a"}}}
}

func TestHoldWaitsForALateListOfOpenTransactions(t *testing.T) {
	var open []pooling.OpenTransaction
	pgtest.WaitFor(t, "a hold during which the machine does not stall", func() bool {
		begun := time.Now()
		open = holdWithLateResponse(t)
		return len(open) > 0 || time.Since(begun) < pooler.OpenTimeout
	})
	if len(open) != 1 || open[0].PID != 7 || open[0].Pooler != "a" {
		t.Errorf("the open transactions are %+v", open)
	}
}

// holdWithLateResponse holds the clients of a pooler that reports an open transaction well after hold_timeout.
func holdWithLateResponse(t *testing.T) []pooling.OpenTransaction {
	failOnTimeout := spec.NewPooler()
	failOnTimeout.HoldTimeout, failOnTimeout.HoldTimeoutAction = spec.Duration(100*time.Millisecond), spec.HoldFail
	fsm := statestore.NewFSM()
	fsm.Set(recordOf(&failOnTimeout))

	dir := t.TempDir()
	if err := os.Mkdir(filepath.Join(dir, "run"), 0o700); err != nil {
		t.Fatal(err)
	}
	listener, err := net.Listen("unix", filepath.Join(dir, "run", "pooler.sock"))
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	go func() {
		conn, err := listener.Accept()
		if err != nil {
			return
		}
		defer conn.Close()
		listener.Close()
		time.Sleep(1500 * time.Millisecond)
		fsm.Set(recordOf(nil)) // meanwhile, an operator removes the pooler from the spec
		_, _ = io.WriteString(conn, `{"open": [{"pid": 7}]}`+"\n")
	}()

	node := pooler.NewNode(pooler.Config{
		Node: "a", DataDir: dir, Record: fsm.Record, Logger: zerolog.Nop(),
		Instance: func(context.Context) (*instance.Instance, error) { return nil, errors.New("this test has no server") },
	})
	lead := leader.New(leader.Config{
		Name: "a", Store: noRaft{statestore.New(fsm, nil)}, Group: noGroup{}, Logger: zerolog.Nop(),
		UnreachableAfter: time.Minute, Interval: time.Minute,
	})
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- lead.Run(ctx) }()
	defer func() {
		cancel()
		<-ended
	}()
	for !lead.Report(state.Report{Node: "a"}) {
		time.Sleep(time.Millisecond)
	}
	poolers := pooler.NewCluster(pooler.ClusterConfig{
		Calls: peer.Router{Node: "a", Server: peer.NewServer(nil)}, Record: fsm.Record, Logger: zerolog.Nop(),
		Observed: lead.Observed, Local: func() *pooler.Node { return node },
	})
	return poolers.Hold(t.Context())
}
