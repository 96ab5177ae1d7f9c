package operator

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// withMarkers is a spec with one value that is secret only if marked sensitive, and one that looks like a secret.
const withMarkers = "a b; my.key=MARKER-1; hba host all all all ldap ldapserver=h ldapbasedn=x ldapbindpasswd=MARKER-2"

func markedSpec(t *testing.T) *spec.Cluster {
	c := reconciletest.MustSpec(t, withMarkers)
	c.Sensitive = []string{"postgres.parameters.my.key"}
	return c
}

func TestOpenRejectsAlteredOrForeignValues(t *testing.T) {
	c, s := markedSpec(t), newSealer(&state.Record{Secrets: state.Secrets{PeerToken: "one"}})
	sealed := s.seal(c)
	opened, err := s.open(sealed)
	if diff := cmp.Diff(c, opened); diff != "" || err != nil {
		t.Errorf("%v (-want +got):\n%s", err, diff)
	}
	if sealed.PublicDigest() != c.PublicDigest() || s.seal(c).Digest() == sealed.Digest() {
		t.Error("sealing should keep the public digest, and give another ciphertext each time")
	}
	if _, err := newSealer(&state.Record{Secrets: state.Secrets{PeerToken: "two"}}).open(sealed); err == nil {
		t.Error("another key opened the spec")
	}
	unmarked := *sealed
	unmarked.Sensitive = nil
	if opened, err := s.open(&unmarked); err != nil || opened.Digest() != c.Digest() {
		t.Errorf("a client removed the mark: %+v, %v", opened, err)
	}
	sealed.Postgres.Parameters["log_line_prefix"] = sealed.Postgres.Parameters["my.key"]
	if _, err := s.open(sealed); err == nil {
		t.Error("a value was opened for another parameter")
	}
}

// The first revision has the value unmarked, and in its source text. The second revision marks it as sensitive.
func TestASensitiveValueIsHiddenInTheWholeState(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, withMarkers)
	w.Record.History[0].Source = `"my.key" = "MARKER-1"`
	rec, err := state.Transition(w.Record, state.Command{AcceptSpec: &state.AcceptSpec{Spec: markedSpec(t), Base: w.Record.Revision}})
	if err != nil {
		t.Fatal(err)
	}
	rec.History[0].Inputs = state.Inputs{Variables: map[string]string{"key": `"MARKER-1"`}, Files: map[string]string{"key": "MARKER-digest"}}
	rec.History[1].Inputs = state.Inputs{Variables: map[string]string{"key": `"public"`}}
	digest := rec.Spec.Digest()
	rec.Source = state.Source{Digest: digest, HeadDigest: digest, Failed: &state.FailedCommit{Digest: digest}, Override: &state.Override{HeadDigest: digest}}
	rec.PendingSpec = &state.ProposedSpec{Spec: reconciletest.MustSpec(t, withMarkers)}
	fsm := statestore.NewFSM()
	fsm.Set(rec)
	services := New(Config{Store: statestore.Store{FSM: fsm}, Leader: fixedLeader{w.Observed()}})
	check := func(resp any, err error) {
		t.Helper()
		text, _ := json.Marshal(resp)
		if err != nil || strings.Contains(string(text), "MARKER") || strings.Contains(string(text), rec.Spec.Digest()) {
			t.Errorf("%v: %s", err, text)
		}
	}
	check(services.Spec.Spec(t.Context()))
	check(services.History.History(t.Context()))
	check(services.History.Revision(t.Context(), 1))
	check(services.History.Revision(t.Context(), 2))
	check(services.History.RevisionDiff(t.Context(), 1, 2))
	check(services.Status.Observed(t.Context()))
	check(services.Spec.Plan(t.Context(), api.PlanRequest{Spec: markedSpec(t)}))

	report := state.Report{
		AgentFacts: state.AgentFacts{Problem: &state.Problem{Text: `could not access file "MARKER-1"`}},
		ConfigFacts: state.ConfigFacts{
			Rejected: &state.RejectedSettings{Reason: "could not bind with MARKER-2"},
			Drift:    []state.Drift{{Name: "my.key", Have: "MARKER-3", Want: "MARKER-1"}},
		},
	}
	rec.SensitiveValues().RedactReport(&report)
	check(report, nil)

	if plan := planner.Diff(markedSpec(t).Redacted(), rec.Redacted(), w.Observed()); !plan.Empty() {
		t.Errorf("the offline plan of the current spec is not empty: %+v", plan)
	}
	active, _ := services.Spec.Spec(t.Context())
	if _, err := services.Spec.Plan(t.Context(), api.PlanRequest{Spec: active.Spec}); api.HTTPStatus(err) != http.StatusForbidden {
		t.Errorf("sealed values without an admin token: %v", err)
	}
}

func TestTheDefaultOfASensitiveVariableIsNotStored(t *testing.T) {
	r := api.ApplyRequest{Source: "variable \"pw\" {\n  sensitive = true\n  default = \"MARKER\"\n}\n"}
	if got := storedSource(r); strings.Contains(got, "MARKER") || !strings.Contains(got, `variable "pw"`) {
		t.Errorf("got:\n%s", got)
	}
}

// The first revision builds the value from a variable's default. The second one only makes the variable sensitive.
func TestSourceIsHiddenOnceItsValueIsMarkedSensitive(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, withMarkers)
	w.Record.History[0].Source = `variable "key" { default = "MARKER" } # "my.key" = "${var.key}-1"`
	accept := &state.AcceptSpec{Spec: markedSpec(t), Source: "# marked", Base: w.Record.Revision}
	rec, err := state.Transition(w.Record, state.Command{AcceptSpec: accept})
	if err != nil {
		t.Fatal(err)
	}
	if history := rec.Redacted().History; history[0].Source != "" || history[1].Source != accept.Source {
		t.Errorf("the sources are %q and %q", history[0].Source, history[1].Source)
	}
}
