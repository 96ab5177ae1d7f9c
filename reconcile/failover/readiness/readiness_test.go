package readiness_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/ramhq/ram/reconcile/failover/readiness"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
)

// lacking lists the abilities that each node lacks, as in "b: vote serve_as_primary".
func lacking(r readiness.Result) string {
	var lines []string
	for _, node := range slices.Sorted(maps.Keys(r)) {
		line := node + ":"
		for _, a := range []readiness.Ability{readiness.Vote, readiness.Confirm, readiness.Serve} {
			if !r.Can(node, a) {
				line += " " + string(a)
			}
		}
		lines = append(lines, line)
	}
	return strings.Join(lines, "; ")
}

func TestUnmetNeeds(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	for _, rule := range []struct{ name, seen, want string }{
		{"a healthy cluster has none", "", ""},
		{"a port that no node reaches counts against its node", "a cannot-reach b raft; c cannot-reach b raft", "b: vote serve_as_primary"},
		{"so does one that some node does not reach", "c cannot-reach b replication", "b: serve_as_primary"},
		{"a node that reaches no other is at fault itself", "b cannot-reach a replication, cannot-reach c replication", "b: confirm_commits"},
		{"a lost node adds nothing to the others", "b silent; a cannot-reach b raft; c cannot-reach b api", ""},
		{"the results of a lost node do not count", "b silent, cannot-reach c raft", ""},
		{"a stopped server adds nothing", "b stopped; a cannot-reach b replication", ""},
		{"its ramd must still be reachable", "b stopped; a cannot-reach b api", "b: vote serve_as_primary"},
		{"unknown is not good", "b unchecked", "b: vote confirm_commits serve_as_primary"},
		{"a full disk", "b free 1GB", "b: confirm_commits serve_as_primary"},
		{"rejected logins", "b rejects-logins 2s", "b: serve_as_primary"},
	} {
		if got := lacking(readiness.Of(w.Record, reconciletest.Observe(t, w, rule.seen))); got != rule.want {
			t.Errorf("%s: got %q, want %q", rule.name, got, rule.want)
		}
	}
}

func TestLinksOfAWitness(t *testing.T) {
	for spec, want := range map[string]string{
		"a b w(witness)":     "[{a raft} {a api} {b raft} {b api}]", // pg_hba.conf has no line for it
		"a b w(witness,wal)": "[{a raft} {a api} {a replication} {b raft} {b api} {b replication}]",
	} {
		if got := fmt.Sprint(readiness.Links(reconciletest.ConvergedWorld(t, spec).Record, "w")); got != want {
			t.Errorf("%s: got %s, want %s", spec, got, want)
		}
	}
}

func TestTwoNonVotersDoNotCheckEachOther(t *testing.T) {
	rec := reconciletest.ConvergedWorld(t, "a b c d e f g").Record
	checks := func(from, to string) bool {
		return slices.Contains(readiness.Links(rec, from), state.Link{To: to, Service: state.ServiceReplication})
	}
	if checks("f", "g") || !checks("f", "a") || !checks("a", "g") {
		t.Errorf("node f checks %v", readiness.Links(rec, "f"))
	}
}

func TestAnErrorOfTheServerIsNotBlamedOnAFirewall(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	const failure = "FATAL: out of shared memory (SQLSTATE 53200)"
	for _, seen := range []string{
		"b cannot-reach a replication",
		"b cannot-reach a replication; c cannot-reach a replication",
		"b cannot-reach a replication, cannot-reach c replication",
		"b cannot-reach a api",
	} {
		obs := reconciletest.Observe(t, w, seen)
		for _, view := range obs.Nodes {
			for i, l := range view.Report.Links {
				if l.Error != "" {
					view.Report.Links[i] = state.LinkResult{Link: l.Link, Error: failure, Rejected: true}
				}
			}
		}
		all := slices.Concat(slices.Collect(maps.Values(readiness.Of(w.Record, obs)))...)
		if len(all) == 0 {
			t.Errorf("%s: all needs are met", seen)
		}
		for _, u := range all {
			if cause, remedy := u.CauseAndRemedy(); !strings.Contains(cause, failure) || !strings.Contains(remedy, "has responded") {
				t.Errorf("%s: got %q, want the error of the server and its remedy", seen, u.Message)
			}
		}
	}
}
