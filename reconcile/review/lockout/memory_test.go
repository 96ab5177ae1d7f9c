package lockout

import (
	"fmt"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/hba"
	"github.com/ramhq/ram/reconcile/state"
)

var start = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

func kindOf(number int) state.ClientKind {
	return state.ClientKind{Client: hba.Client{Role: "app", Address: fmt.Sprintf("10.0.%d.%d", number/256, number%256)}}
}

func TestSampleHasOnlyTheSessionsOfClients(t *testing.T) {
	app := pg.Backend{Type: pg.BackendClient, User: "app", Database: "orders", Client: "10.0.3.7"}
	got := SampleOf(pg.Activity{Backends: []pg.Backend{
		app, app,
		{Type: pg.BackendWALSender, User: "barman", Client: "10.0.3.8", Encryption: pg.EncryptionTLS},
		{Type: pg.BackendWALSender, User: state.ReplicationRole, Client: "10.0.0.2"},
		{Type: pg.BackendClient, User: pg.OwnSuperuser, Database: "postgres"},
		{Type: pg.BackendClient, Client: "10.9.9.9"},
		{Type: "parallel worker", User: "app", Database: "orders"},
	}})
	want := Sample{
		{Client: hba.Client{Role: "app", Database: "orders", Address: "10.0.3.7"}}:                                 2,
		{Client: hba.Client{Role: "barman", Address: "10.0.3.8", Encryption: pg.EncryptionTLS, Replication: true}}: 1,
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
}

func TestAKindIsStoredUntilItAgesOut(t *testing.T) {
	var m Memory
	m.Add(Sample{kindOf(1): 5, kindOf(2): 1}, start)
	current := Sample{kindOf(2): 3}
	m.Add(current, start.Add(time.Hour))
	want := state.SeenClients{
		Period: time.Hour, Clients: []state.SeenClient{{Kind: kindOf(2), Sessions: 3}, {Kind: kindOf(1), Ago: time.Hour}},
		Peaks: state.SessionCounts{Server: 6, Roles: map[string]int{"app": 6}, Databases: map[string]int{"": 6}},
	}
	if diff := cmp.Diff(want, m.Recall(current, start.Add(time.Hour))); diff != "" {
		t.Error(diff)
	}
	want = state.SeenClients{Period: Retention, Clients: []state.SeenClient{{Kind: kindOf(2), Ago: Retention}}}
	want.Peaks = state.SessionCounts{Server: 3, Roles: map[string]int{"app": 3}, Databases: map[string]int{"": 3}}
	if diff := cmp.Diff(want, m.Recall(nil, start.Add(time.Hour+Retention))); diff != "" {
		t.Error(diff)
	}
}

func TestAFullMemoryCoversAShorterPeriod(t *testing.T) {
	var m Memory
	now := start
	for i := range 2 * state.MaxClientKinds {
		now = now.Add(time.Second)
		m.Add(Sample{kindOf(i): 1}, now)
	}
	seen := m.Recall(nil, now)
	oldest := seen.Clients[len(seen.Clients)-1]
	if oldest.Kind != kindOf(state.MaxClientKinds) || seen.Period != state.MaxClientKinds*time.Second || seen.Problem != "" {
		t.Errorf("got %d kinds since %+v, the period %s and the problem %q", len(seen.Clients), oldest, seen.Period, seen.Problem)
	}

	crowd := Sample{}
	for i := range state.MaxClientKinds + 1 {
		crowd[kindOf(i)] = 1
	}
	m.Add(crowd, now)
	if seen := m.Recall(crowd, now); len(seen.Clients) != state.MaxClientKinds || seen.Problem == "" {
		t.Errorf("got %d kinds and the problem %q, although a connected kind was discarded", len(seen.Clients), seen.Problem)
	}
}
