package clustercmd

import (
	"net/http"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/cmd/internal/ctl/ctltest"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/monitor/status"
)

func TestReplicationStatus(t *testing.T) {
	f := newCluster(t)
	f.Always("GET /replication/status", status.Replication{
		Primary: "a", SyncStandbys: 1, Synchronous: []string{"b"},
		Standbys: []status.StandbyStatus{
			{ID: 2, Node: "b", Receiver: "streaming", Upstream: "a", Sync: "quorum", LSN: "0/5000060", ReplayLSN: "0/5000000", ReplayLagBytes: 96, LagSeconds: 0.0021},
			{ID: 3, Node: "c", Receiver: "stopped", Upstream: "a", Sync: "async", LSN: "0/4000060", ReplayLSN: "0/4000060", LagBytes: 16 << 20, ReplayLagBytes: 16 << 20, LagSeconds: -1, Stopped: true},
			{ID: 4, Node: "d", Receiver: "stopped", LagBytes: -1, ReplayLagBytes: -1, LagSeconds: -1},
		},
		Slots: []status.SlotStatus{{Slot: pg.Slot{Name: "ram_b", Active: true}}, {
			Slot: pg.Slot{Name: "orders", ConfirmedLSN: 1}, Logical: true, RetainedBytes: 3 << 20, LagBytes: 1 << 20,
			Copies: []string{"b"}, MissingOn: []string{"c"},
		}, {Slot: pg.Slot{Name: "search"}, Logical: true, Problem: "it is lost"}},
	})
	want := `Primary a: commits wait for standby b.

STANDBY  RECEIVER                FROM  SYNC    RECEIVED   REPLAYED   RECEIVE LAG  REPLAY LAG  REPLAY DELAY
b        streaming               a     quorum  0/5000060  0/5000000          0 B        96 B       0.0021s
c        stopped by an operator  a     async   0/4000060  0/4000060        16 MB       16 MB             -
d        stopped                 -     -       -          -                    -           -             -

SLOT    KIND      IN USE   KEEPS     LAG  COPIES
ram_b   physical  yes        0 B       -  -
orders  logical   no      3.0 MB  1.0 MB  b (missing on c)
search  logical   no        lost       -  -
`
	got := ctltest.Operator{Cluster: f}.Run(t.Context(), "replication", "status")
	if diff := cmp.Diff(want, got.Stdout); diff != "" || got.Code != 0 {
		t.Errorf("code %d (-want +got):\n%s", got.Code, diff)
	}
}

func TestReplicationIsStoppedAndStarted(t *testing.T) {
	f := newCluster(t)
	f.Always("GET /status", ctltest.Status())
	f.Always("POST /replication/stop", nil)
	f.On("POST /replication/start", func(int, *http.Request) (any, error) {
		return nil, ctltest.HTTPError{Status: http.StatusConflict, Message: "try again later"}
	})
	for _, test := range []struct {
		args []string
		want ctltest.Outcome
	}{
		{[]string{"stop", "b"}, ctltest.Outcome{Stdout: "Replication to standby b is stopped. Restart it with: ramctrl nodes replication start b\n"}},
		{[]string{"stop", "b", "-o", "json"}, ctltest.Outcome{Stdout: "{\n  \"format\": 1,\n  \"node\": \"b\",\n  \"stopped\": true\n}\n"}},
		{[]string{"start", "b"}, ctltest.Outcome{Code: 1, Stderr: "ramctrl: try again later\n"}},
		{[]string{"stop", "x"}, ctltest.Outcome{Code: 2, Stderr: "ramctrl: there is no node \"x\": see ramctrl nodes\nSee ramctrl replication stop --help.\n"}},
	} {
		got := ctltest.Operator{Cluster: f}.Run(t.Context(), append([]string{"replication"}, test.args...)...)
		if diff := cmp.Diff(test.want, got); diff != "" {
			t.Errorf("%q (-want +got):\n%s", test.args, diff)
		}
	}
	var sent map[string]string
	if f.Sent("POST /replication/stop", &sent); sent["node_id"] != "b" || sent["by"] == "" {
		t.Errorf("sent: %v", sent)
	}
}
