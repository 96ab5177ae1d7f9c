package ramd

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"github.com/rs/zerolog"

	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/raftstore"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// oldRecord returns the state of a cluster with three nodes whose primary is a.
func oldRecord() *state.Record {
	rec := &state.Record{
		Format: state.RecordFormat, Cluster: "demo", ClusterID: "old", SystemID: 7, Primary: "a", Term: 3, Timeline: 2,
		Secrets: state.Secrets{AdminToken: "admin", PeerToken: "old token", Superuser: "s", Replication: "r"},
		Members: map[string]state.Member{}, Assignments: map[string]state.Assignment{},
	}
	for i, name := range []string{"a", "b", "c"} {
		rec.Members[name] = state.Member{Name: name, Incarnation: "old" + name, Host: "127.9.9.9", APIPort: i + 1}
		rec.Assignments[name] = state.Assignment{
			Serial: 5, Node: name, Term: 3,
			Duty: state.Follow{Upstream: &state.Upstream{Node: "a"}}.Duty(),
		}
	}
	a := rec.Assignments["a"]
	a.Duty = state.Primary{}.Duty()
	rec.Assignments["a"] = a
	return rec
}

func TestClusterStateAfterARecovery(t *testing.T) {
	now := time.Unix(1700000000, 0).UTC()
	for _, tt := range []struct {
		name       string
		change     func(*state.Record)
		self       string
		acceptLoss bool
		failover   *state.Failover // nil if none begins
		term       uint64
	}{
		{
			name: "the primary remains the primary", self: "a", term: 3,
		},
		{
			name: "the loss of the primary begins a failover in a term that no lost node can have used", self: "b", term: 1004,
			failover: &state.Failover{
				Kind: state.KindFailover, Phase: state.PhaseChoose, OldPrimary: "a",
				By: "ramd recover", At: now,
			},
		},
		{
			name: "the failover accepts data loss if the operator does", self: "b", acceptLoss: true, term: 1004,
			failover: &state.Failover{
				Kind: state.KindFailover, Phase: state.PhaseChoose, OldPrimary: "a",
				By: "ramd recover", At: now, AcceptLoss: true, OldPrimaryStopped: true,
			},
		},
		{
			name: "a switchover that was in progress becomes a failover", self: "b", acceptLoss: true, term: 1003,
			change: func(r *state.Record) {
				r.Primary, r.Failover = "", &state.Failover{
					Kind: state.KindSwitchover, OldPrimary: "a",
					By: "ann", At: now.Add(-1), Phase: state.PhaseDrain,
				}
			},
			failover: &state.Failover{
				Kind: state.KindFailover, Phase: state.PhaseChoose, OldPrimary: "a",
				By: "ann", At: now.Add(-1), AcceptLoss: true, OldPrimaryStopped: true,
			},
		},
		{
			name: "a paused cluster begins no failover", self: "b", term: 3,
			change: func(r *state.Record) { r.Pause = &state.Pause{By: "ann"} },
		},
		{
			name: "a release permits no failover", self: "b", term: 3,
			change: func(r *state.Record) { r.Spec = &spec.Cluster{ReleaseTo: spec.ReleaseToService} },
		},
		{
			name: "the first phase of a restore permits no failover", self: "b", term: 3,
			change: func(r *state.Record) {
				r.Operations = []state.Operation{{ID: 1, Kind: "restore", Phase: state.Phase{Locks: state.WholeCluster}}}
			},
		},
		{
			name: "a cluster without data has no primary to be replaced", self: "b", term: 0,
			change: func(r *state.Record) { r.SystemID, r.Primary, r.Term, r.Timeline = 0, "", 0, 0 },
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			before := oldRecord()
			if tt.change != nil {
				tt.change(before)
			}
			was, err := json.Marshal(before)
			if err != nil {
				t.Fatal(err)
			}
			self := before.Members[tt.self]
			self.Incarnation = "new"
			got, err := recoveredRecord(before, self, peer.Identity{ClusterID: "new", PeerToken: "new token"}, now, tt.acceptLoss)
			if err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(tt.failover, got.Failover, cmpopts.IgnoreFields(state.Failover{}, "Reason")); diff != "" {
				t.Errorf("failover (-want +got):\n%s", diff)
			}
			if got.Term != tt.term || got.ClusterID != "new" || got.Secrets.PeerToken != "new token" || got.Secrets.AdminToken != "admin" {
				t.Errorf("wrong term, cluster ID or secrets: term %d of cluster %s, want term %d", got.Term, got.ClusterID, tt.term)
			}
			if before.SystemID != 0 && got.Timeline != before.Timeline+state.TimelineGap {
				t.Errorf("timeline %d, want one that no lost node can have used", got.Timeline)
			}
			want := map[string]string{"a": "olda", "b": "oldb", "c": "oldc", tt.self: "new"}
			for name, a := range got.Assignments {
				if a.Serial <= state.SerialGap+4 {
					t.Errorf("assignment of %s has serial %d, which a lost leader may have used", name, a.Serial)
				}
				if got.Members[name].Incarnation != want[name] {
					t.Errorf("%s is of incarnation %s, want %s", name, got.Members[name].Incarnation, want[name])
				}
				if tt.failover != nil && !a.Detached() {
					t.Errorf("a failover has begun, but %s still replicates: %+v", name, a)
				}
			}
			if now, err := json.Marshal(before); err != nil || !bytes.Equal(was, now) {
				t.Errorf("the old record was changed: %v", err)
			}
		})
	}
}

func TestOperatorHasToTypeTheClustersName(t *testing.T) {
	for resp, want := range map[string]string{
		"demo\n": "", "demo": "",
		"": "not the cluster's name", "yes\n": "not the cluster's name", "Demo\n": "not the cluster's name",
	} {
		var out bytes.Buffer
		err := promptForName(strings.NewReader(resp), &out, "demo")
		if want == "" && err != nil || want != "" && (err == nil || !strings.Contains(err.Error(), want)) {
			t.Errorf("input %q: %v, want %q", resp, err, want)
		}
		if !strings.Contains(out.String(), "(demo)") {
			t.Errorf("unexpected prompt %q", out.String())
		}
	}
	if err := confirm(strings.NewReader("demo\n"), &bytes.Buffer{}, "demo", false); err == nil {
		t.Error("input that is not from a terminal was accepted")
	}
}

// dirWithoutQuorum returns the data directory of a node whose Raft group has a second voter that is permanently down.
func dirWithoutQuorum(t *testing.T) string {
	t.Helper()
	dir, m := t.TempDir(), statestore.NewFSM()
	id := peer.Identity{ClusterID: "old", PeerToken: peer.NewSecret(), SystemID: pg.SystemID(7)}
	if err := id.Save(dir); err != nil {
		t.Fatal(err)
	}
	store, err := raftstore.Open(raftstore.Config{
		Dir: filepath.Join(dir, "raft"), Cluster: "demo", Name: "a", Bind: transport.Address("127.0.0.1", pgtest.FreePort(t)), Version: "test", Machine: m,
		Secret: func() []byte { return []byte(id.PeerToken) }, Logger: zerolog.Nop(), Listen: transport.Listen,
		Dial: func(ctx context.Context, addr, _ string) (net.Conn, error) { return transport.Dial(ctx, addr) },
	})
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	self := store.Self()
	if err := store.Bootstrap(t.Context(), []raftstore.Member{self}); err != nil {
		t.Fatal(err)
	}
	form := state.Bootstrap{Cluster: "demo", ClusterID: "old", Secrets: state.Secrets{PeerToken: id.PeerToken}, Members: []state.Member{
		{Name: "a", Incarnation: self.Incarnation, Host: "127.0.0.1", APIPort: 1, RaftPort: 2},
	}}
	records := statestore.New(m, store)
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(10 * time.Millisecond) {
		err = records.Propose(t.Context(), state.Command{At: time.Now(), Bootstrap: &form})
		if err == nil {
			break
		}
		if !errors.Is(err, raftstore.ErrNotLeader) || time.Now().After(deadline) {
			t.Fatal(err)
		}
	}
	// The single voter commits the addition of b, after which a quorum requires b.
	if err := store.AddVoter(t.Context(), raftstore.Member{Name: "b", Incarnation: "12345678", Address: "127.255.255.254:1", Voter: true}); err != nil {
		t.Fatal(err)
	}
	// The proposal ends when the leader steps down for lack of a majority.
	pause := state.Command{At: time.Now(), Pause: &state.SetPause{Paused: true}}
	switch err := records.Propose(t.Context(), pause); {
	case errors.Is(err, raftstore.ErrOutcomeUnknown):
	case errors.Is(err, raftstore.ErrNotLeader): // this process stalled, so the log has no uncommitted entry
		return dirWithoutQuorum(t)
	default:
		t.Fatalf("a proposal with a voter that does not respond: %v", err)
	}
	return dir
}

func openTest(t *testing.T, dir string) *recovery {
	t.Helper()
	r, err := openRecovery(dir, recoverFlags{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(r.close)
	return r
}

func TestRecoveryThatIsKilledCanBeRunAgain(t *testing.T) {
	for _, killed := range []struct {
		name string
		at   func(t *testing.T, r *recovery)
	}{
		{"before the new identity", func(t *testing.T, r *recovery) {
			if _, _, err := r.prepare(); err != nil {
				t.Fatal(err)
			}
		}},
		{"between the new identity and the new group", func(t *testing.T, r *recovery) {
			_, id, err := r.prepare()
			if err == nil {
				_, err = r.replaceIdentity(id)
			}
			if err != nil {
				t.Fatal(err)
			}
		}},
	} {
		t.Run(killed.name, func(t *testing.T) {
			dir := dirWithoutQuorum(t)
			old, err := os.ReadFile(peer.IdentityPath(dir))
			if err != nil {
				t.Fatal(err)
			}
			r := openTest(t, dir)
			if r.oldGroup.OnlyVoter() || len(r.oldGroup.Others()) != 1 {
				t.Fatalf("members are %v", r.oldGroup.Members)
			}
			killed.at(t, r)
			r.close()

			done, err := openTest(t, dir).createGroup()
			if err != nil {
				t.Fatal(err)
			}
			done.close()
			kept, err := os.ReadFile(done.oldIdentityFile)
			if err != nil || !bytes.Equal(kept, old) {
				t.Errorf("the old identity is not kept: %v", err)
			}
			r = openTest(t, dir)
			id, err := peer.LoadIdentity(dir)
			if err != nil {
				t.Fatal(err)
			}
			if r.record.Pause == nil {
				t.Error("the possibly uncommitted entry was not kept")
			}
			if !r.oldGroup.OnlyVoter() || r.record.ClusterID != id.ClusterID || r.record.Secrets.PeerToken != id.PeerToken || id.ClusterID == "old" || id.SystemID != 7 {
				t.Errorf("members %v, record of %s, identity %s of %s", r.oldGroup.Members, r.record.ClusterID, id.ClusterID, id.SystemID)
			}
			if r.record.Members["a"].Incarnation != r.oldGroup.Self.Incarnation {
				t.Errorf("the cluster state has incarnation %s, the node has %s", r.record.Members["a"].Incarnation, r.oldGroup.Self.ID())
			}
		})
	}
}

func TestRecoveryShowsThePossibleLoss(t *testing.T) {
	dir := dirWithoutQuorum(t)
	r := openTest(t, dir)
	for _, tt := range []struct {
		name     string
		change   func(*state.Record)
		wantText []string
	}{
		{"of a primary", func(rec *state.Record) {}, []string{"this node, of term 3", "This node stays the primary"}},
		{"of a standby", func(rec *state.Record) { rec.Primary = "b" }, []string{"Acknowledged writes that were on b", "A failover begins"}},
		{"of a paused cluster", func(rec *state.Record) { rec.Primary, rec.Pause = "b", &state.Pause{} }, []string{"The cluster stays paused"}},
		{"during a release", func(rec *state.Record) {
			rec.Primary, rec.Spec = "b", &spec.Cluster{ReleaseTo: spec.ReleaseToService}
		}, []string{"No failover begins, because ram is releasing"}},
		{"during a restore", func(rec *state.Record) {
			rec.Primary, rec.Operations = "b", []state.Operation{{ID: 1, Kind: "restore", Phase: state.Phase{Locks: state.WholeCluster}}}
		}, []string{"No failover begins, because operation 1 (restore)"}},
		{"of a witness", func(rec *state.Record) {
			rec.Spec = &spec.Cluster{Nodes: []spec.Node{{Name: "a", Witness: true}}}
		}, []string{"All PostgreSQL data"}},
		{"before initialization", func(rec *state.Record) { rec.SystemID, rec.Primary = 0, "" }, []string{"it was not set up yet", "There is no primary"}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			rec := oldRecord()
			tt.change(rec)
			r.record = rec
			var out bytes.Buffer
			r.show(&out)
			for _, text := range append(tt.wantText, "raft members  a (this node), b\n", "may not have been committed, and are kept",
				"b started again with the old raft directory", "All changes that the lost nodes made") {
				if !strings.Contains(out.String(), text) {
					t.Errorf("%q is missing from:\n%s", text, out.String())
				}
			}
		})
	}
}

func TestRecoveryAdvisesBackupClaim(t *testing.T) {
	r := openTest(t, dirWithoutQuorum(t))
	for _, repositories := range [][]spec.Repository{nil, {{Name: "main"}}} {
		r.record = oldRecord()
		r.record.Spec = &spec.Cluster{Repositories: repositories}
		var out bytes.Buffer
		recoveryResult{recovery: r}.show(&out)
		if got, want := strings.Contains(out.String(), "Run ramctrl backup claim"), len(repositories) > 0; got != want {
			t.Errorf("with %d repositories:\n%s", len(repositories), out.String())
		}
	}
}
