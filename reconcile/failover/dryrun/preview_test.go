package dryrun_test

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/failover/dryrun"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
)

// previewCase is an operator's request and its expected preview. request is "failover" or "switchover", optionally
// followed by "to NODE" for a target, "lossy" for --accept-data-loss, "stopped" for --old-primary-stopped, and
// "forced" for --force.
type previewCase struct {
	name, spec, seen, request string
	prepare                   func(*state.Record)
	modify                    func(state.Observed) state.Observed
	// want are the lines that previewLines returns.
	want []string
}

func previewOf(t *testing.T, c previewCase) dryrun.Preview {
	t.Helper()
	w := reconciletest.ConvergedWorld(t, c.spec)
	rec := *w.Record
	if c.prepare != nil {
		c.prepare(&rec)
	}
	words := strings.Fields(c.request)
	target := ""
	if i := slices.Index(words, "to"); i > 0 {
		target = words[i+1]
	}
	obs := reconciletest.Observe(t, w, c.seen)
	if c.modify != nil {
		obs = c.modify(obs)
	}
	return dryrun.PreviewOf(&rec, obs, state.FailoverKind(words[0]), target, failover.Consent{
		Loss: slices.Contains(words, "lossy"), OldPrimaryStopped: slices.Contains(words, "stopped"),
		Unfit: slices.Contains(words, "forced"),
	})
}

// previewLines returns the new primary, then the data loss, the rejections and the warnings.
func previewLines(p dryrun.Preview) []string {
	var parts []string
	if !p.Rejected() {
		parts = append(parts, p.Primary+" -> "+p.To)
	}
	if p.Loss != nil {
		parts = append(parts, "loss: "+p.Loss.Text)
	}
	for _, r := range p.Rejections.Messages() {
		parts = append(parts, "rejected: "+r)
	}
	for _, w := range p.Warnings {
		parts = append(parts, "warning: "+w)
	}
	return parts
}

func TestPreviewRejectsUnsuitableTargets(t *testing.T) {
	runPreviews(t, []previewCase{
		{
			name: "a node that does not exist is rejected", spec: "a b w(witness)", request: "switchover to x",
			want: []string{"rejected: there is no node \"x\": name one of b"},
		},
		{
			name: "a witness is rejected", spec: "a b w(witness)", seen: "a silent", request: "failover to w",
			want: []string{"rejected: node w is a witness and holds no data: name one of b"},
		},
		{
			name: "priority 0 is rejected", spec: "a b c(priority=0)", seen: "a silent", request: "failover to c",
			want: []string{"rejected: the priority of node c is 0, so it is never promoted: raise it in the spec, or name another node"},
		},
		{
			name: "the primary itself is rejected", spec: "a b c", request: "switchover to a",
			want: []string{"rejected: node a is already the primary"},
		},
		{
			name: "an unreachable node is rejected", spec: "a b c", seen: "b silent", request: "switchover to b",
			want: []string{"rejected: node b cannot become the primary: its ramd does not respond; see ramctrl status"},
		},
		{
			name: "a stopped node is rejected", spec: "a b c", seen: "b stopped", request: "switchover to b",
			want: []string{"rejected: node b cannot become the primary: its PostgreSQL is stopped; see ramctrl status"},
		},
		{
			name: "a node without data is rejected", spec: "a b c", seen: "b absent", request: "switchover to b",
			want: []string{"rejected: node b cannot become the primary: it has no usable data directory; see ramctrl status"},
		},
		{
			name: "data of another cluster is rejected",
			spec: "a b c", seen: "b other-system", request: "switchover to b",
			want: []string{"rejected: node b cannot become the primary: its data belongs to another cluster; see ramctrl status"},
		},
		{
			name: "the fallback of an upgrade is rejected",
			spec: "a b c", seen: "b other-system", request: "switchover to b",
			prepare: func(rec *state.Record) {
				rec.Upgrade = &state.Upgrade{From: state.System{Version: 14}, To: state.System{ID: rec.SystemID}, Fallback: "b"}
			},
			want: []string{"rejected: node b cannot become the primary: it is kept on PostgreSQL 14 until the upgrade is finalized; see ramctrl status"},
		},
		{
			name: "a node with a problem is rejected",
			spec: "a b c", seen: "b problem disk full", request: "switchover to b",
			want: []string{"rejected: node b cannot become the primary: disk full; see ramctrl status"},
		},
		{
			name: "a standby that does not stream cannot be promoted in a switchover",
			spec: "a b c", seen: "b idle", request: "switchover to b",
			want: []string{"rejected: node b cannot become the primary: it does not stream from the primary, so it would lack the last writes; see ramctrl status"},
		},
		{
			name: "a standby that is far behind cannot be promoted in a switchover",
			spec: "a b c", seen: "a lsn 0/9000000", request: "switchover",
			want: []string{"rejected: node b is 144 MB behind, and clients would have to wait until it has caught up: try again when it is less than 16 MB behind (ramctrl status)"},
		},
	})
}

func TestPreviewRejectsRequestsThatTheClusterStateForbids(t *testing.T) {
	runPreviews(t, []previewCase{
		{
			name: "a switchover needs the primary", spec: "a b c", seen: "a silent", request: "switchover",
			want: []string{"rejected: the primary a does not respond, but a switchover needs it: use ramctrl failover instead"},
		},
		{
			name: "a switchover loses nothing", spec: "a b", request: "switchover lossy",
			want: []string{"rejected: a switchover loses no data: omit --accept-data-loss"},
		},
		{
			name: "nothing is decided while paused",
			spec: "a b", request: "failover", prepare: reconciletest.PauseRecord,
			want: []string{"rejected: the cluster is paused by ann: run ramctrl resume first"},
		},
		{
			name: "a failover cannot begin twice",
			spec: "a b c", seen: "a silent", request: "failover", prepare: reconciletest.BeginFailover,
			want: []string{"rejected: a failover is already in progress (term 2), and only --to, --accept-data-loss or --old-primary-stopped would change it: ramctrl status shows what it waits for"},
		},
		{
			name: "a switchover cannot begin during a failover",
			spec: "a b c", seen: "a silent", request: "switchover", prepare: reconciletest.BeginFailover,
			want: []string{"rejected: a failover is already in progress (term 2): wait until it is complete (ramctrl status), or intervene with ramctrl failover"},
		},
		{
			name: "the old primary cannot be the target",
			spec: "a b c", seen: "a silent", request: "failover to a", prepare: reconciletest.BeginFailover,
			want: []string{"rejected: node a was the primary until now, and is restarted automatically if no standby can be promoted: name another node"},
		},
	})
}

func TestPreviewOfUnfitNodes(t *testing.T) {
	unfit := func(rec *state.Record) { rec.Unfit = state.UnfitNodes{"b": "X"} }
	const rejection = "rejected: node b is unfit to be the primary, because X: correct its host (ramctrl status), or switch " +
		"over regardless with --to b --force"
	const warning = "warning: node b is unfit to be the primary, because X: queries can fail or miss rows, and unique " +
		"indexes can accept duplicates, until that is corrected (ramctrl status)"
	runPreviews(t, []previewCase{
		{name: "a switchover prefers another node", spec: "a b c", prepare: unfit, request: "switchover", want: []string{"a -> c"}},
		{name: "a failover too", spec: "a b c", seen: "a silent", prepare: unfit, request: "failover", want: []string{"a -> c"}},
		{name: "as a target it is rejected", spec: "a b c", prepare: unfit, request: "switchover to b", want: []string{rejection}},
		{name: "also as the only standby", spec: "a b w(witness)", prepare: unfit, request: "switchover", want: []string{rejection}},
		{name: "it can be forced", spec: "a b c", prepare: unfit, request: "switchover to b forced", want: []string{"a -> b", warning}},
	})
}

func runPreviews(t *testing.T, cases []previewCase) {
	t.Helper()
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			got := previewLines(previewOf(t, c))
			if diff := cmp.Diff(c.want, got); diff != "" {
				t.Error(diff)
			}
		})
	}
}

func TestAPrimaryThatContinuedWithItsOwnDataCanSwitchOver(t *testing.T) {
	diverged := func(rec *state.Record) {
		a := rec.Assignments["a"]
		a.Duty.Primary.Branched = true
		rec.Assignments = maps.Clone(rec.Assignments)
		rec.Assignments["a"] = a
	}
	runPreviews(t, []previewCase{
		{name: "quorum", spec: "a b c", request: "switchover to b", prepare: diverged, want: []string{"a -> b"}},
		{name: "async", spec: "a b; async", request: "switchover to b", prepare: diverged, want: []string{"a -> b"}},
	})
}

func TestThePreviewExplainsEveryNode(t *testing.T) {
	p := previewOf(t, previewCase{spec: "a b c(priority=0) w(witness)", seen: "c silent", request: "switchover"})
	if p.Clients == "" || p.Reason == "" {
		t.Errorf("the preview lacks the effect on clients or the reason: %+v", p)
	}
	var lines []string
	for _, n := range p.Nodes {
		lines = append(lines, n.Node+": "+n.Note)
	}
	want := "b: it is the preferred standby, and will receive all WAL of the primary; c: its priority is 0, so it is never promoted"
	if diff := cmp.Diff(want, strings.Join(lines, "; ")); diff != "" {
		t.Error(diff)
	}
}

func TestASwitchoverPreviewDoesNotCompareCurrentPositions(t *testing.T) {
	p := previewOf(t, previewCase{spec: "a b c", seen: "c lsn 0/9000", request: "switchover"})
	want := "it will receive the same WAL as node b, which comes first by zone or name"
	if b, c := p.Nodes[0], p.Nodes[1]; !b.Chosen || b.LSN == c.LSN || c.Note != want {
		t.Errorf("nodes = %+v, want different positions, and for c the note %q", p.Nodes, want)
	}
}

// Scripts rely on empty lists being encoded as [], not as null.
func TestAnEmptyPreviewAsJSON(t *testing.T) {
	text, err := json.Marshal(dryrun.PreviewOf(&state.Record{}, state.Observed{}, state.KindFailover, "", failover.Consent{}))
	if err != nil {
		t.Fatal(err)
	}
	want := `{"format":1,"kind":"failover","term":0,"primary":"","to":"","nodes":[],"rejections":[{"code":"no_primary","message":"the cluster has no primary yet: ramctrl plan shows what it waits for"}],"warnings":[]}`
	if diff := cmp.Diff(want, string(text)); diff != "" {
		t.Error(diff)
	}
}

func degradeAllowed(rec *state.Record) {
	sync := rec.Sync
	reconciletest.AllowDegraded(rec)
	rec.Sync = sync
}

func TestPreviewUsesReadiness(t *testing.T) {
	const (
		blocked = "a cannot-reach b replication; c cannot-reach b replication"
		unready = "node b is not ready to be the primary: node a cannot connect to its PostgreSQL port: timeout; " +
			"check the firewalls, and host and ports in the spec"
		force = "; then try again, or switch over regardless with --to b --force"
	)
	runPreviews(t, []previewCase{
		{name: "a ready node wins over a higher priority", spec: "a b c(priority=1)", seen: blocked, request: "switchover", want: []string{"a -> c"}},
		{name: "in a failover too", spec: "a b c(priority=1)", seen: "a silent; c cannot-reach b replication", request: "failover", want: []string{"a -> c"}},
		{name: "an unready target is rejected", spec: "a b c", seen: blocked, request: "switchover to b", want: []string{"rejected: " + unready + force}},
		{name: "unless it is forced", spec: "a b c", seen: blocked, request: "switchover to b forced", want: []string{"a -> b", "warning: " + unready}},
		{
			name: "unknown is not ready", spec: "a b c", seen: "b unchecked", request: "switchover to b",
			want: []string{"rejected: node b is not ready to be the primary: its logins have not been checked yet" + force},
		},
	})
}

func TestPreviewWarnsOfABackupThatItWouldAbort(t *testing.T) {
	running := func(kind state.JobKind, node string) func(*state.Record) {
		return func(rec *state.Record) {
			job := &state.Job{Kind: kind, Node: node}
			rec.Operations = []state.Operation{{ID: 7, Kind: state.OperationKind(kind), Job: job}}
		}
	}
	const request = "switchover to b"
	warned := func(node string) []string {
		return []string{"a -> b", "warning: the backup that is being taken from node " + node +
			" would be aborted: wait for it with ramctrl operation follow 7"}
	}
	silent := []string{"a -> b"}
	runPreviews(t, []previewCase{
		{name: "from the primary", spec: "a b c", request: request, prepare: running(state.JobBackup, "a"), want: warned("a")},
		{name: "from the successor", spec: "a b c", request: request, prepare: running(state.JobBackup, "b"), want: warned("b")},
		{name: "from another standby", spec: "a b c", request: request, prepare: running(state.JobBackup, "c"), want: silent},
		{name: "a verification", spec: "a b c", request: request, prepare: running(state.JobVerify, "a"), want: silent},
	})
}
