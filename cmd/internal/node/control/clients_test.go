package control

import (
	"fmt"
	"testing"

	"github.com/ramhq/ram/cmd/internal/node/repositories"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

func TestHoldExemptsStandbyAddresses(t *testing.T) {
	rec := &state.Record{Spec: &spec.Cluster{Nodes: []spec.Node{{Name: "a", Host: "10.0.0.1"}, {Name: "b", Host: "10.0.0.2"}}}}
	m := &ClientHolder{}
	m.env.Repositories = repositories.New(func() *state.Record { return rec }, t.TempDir())
	m.RecordSenderAddrs([]pg.WALSender{
		{Application: pg.ApplicationName("b"), ClientAddr: "192.168.0.2"},
		{Application: "barman", ClientAddr: "192.168.0.9"},
	})
	m.RecordSenderAddrs(nil) // the server has stopped
	if got, want := fmt.Sprint(m.hold(t.Context()).Except), "[10.0.0.1 192.168.0.2 10.0.0.2]"; got != want {
		t.Errorf("exempt addresses are %s, want %s", got, want)
	}
}
