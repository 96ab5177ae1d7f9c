package secrets_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/ramhq/ram/reconcile/operation/secrets"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/sim"
	"github.com/ramhq/ram/reconcile/state"
)

func TestSecretsAreReplacedWhenAllNodesAreReady(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	other := &state.Secrets{AdminToken: "x"}
	accepting, using := state.Rotation{Version: 4, Next: other}, state.Rotation{Version: 5, Previous: other}
	for _, c := range []struct {
		rule     string
		rotation state.Rotation
		versions map[string]uint64
		seen     string
		want     string
		ready    int // steps that begin now
	}{
		{"no rotation is in progress", state.Rotation{Version: 3}, nil, "", "", 0},
		{
			"the new secrets wait until every node accepts them", accepting,
			map[string]uint64{"a": 4, "b": 4, "c": 3},
			"",
			"secrets/use [node c to receive the new tokens and passwords]: an operator requested a rotation\nsecrets/forget < secrets/use: an operator requested a rotation", 0,
		},
		{
			"the new secrets wait for a node that is down", accepting,
			map[string]uint64{"a": 4, "b": 4, "c": 3},
			"c silent 1m",
			"secrets/use [ramd on node c to respond, or the node to be removed from the spec]: an operator requested a rotation\nsecrets/forget < secrets/use: an operator requested a rotation", 0,
		},
		{
			"the new secrets are used once all nodes accept them", accepting,
			map[string]uint64{"a": 4, "b": 4, "c": 4},
			"",
			"secrets/use !: an operator requested a rotation\nsecrets/forget < secrets/use: an operator requested a rotation", 1,
		},
		{
			"the old secrets stay valid while a node uses them", using,
			map[string]uint64{"a": 5, "b": 4, "c": 5},
			"",
			"secrets/forget [node b to receive the new tokens and passwords]: an operator requested a rotation", 0,
		},
		{"the old secrets are dropped once no node uses them", using, map[string]uint64{"a": 5, "b": 5, "c": 5}, "", "secrets/forget !: an operator requested a rotation", 1},
	} {
		t.Run(c.rule, func(t *testing.T) {
			rec, obs := *w.Record, reconciletest.Observe(t, w, c.seen)
			if rec.Rotation = c.rotation; c.rotation.InProgress() {
				phase := secrets.Kind.Phases[c.rotation.Version-accepting.Version]
				rec.Operations = []state.Operation{{ID: 1, Kind: secrets.Name, Phase: phase}}
			}
			for name, version := range c.versions {
				v := obs.Nodes[name]
				v.Report.SecretsVersion = version
				obs.Nodes[name] = v
			}
			plan := planner.Diff(rec.Spec, &rec, obs)
			var got []string
			for _, line := range sim.PlanLines(plan) {
				if strings.HasPrefix(line, "secrets/") {
					got = append(got, line)
				}
			}
			if text := strings.Join(got, "\n"); text != c.want {
				t.Errorf("%s\nwant %s", text, c.want)
			}
			ready := slices.DeleteFunc(planner.ReadySteps(plan), func(s planner.Step) bool { return s.Kind != state.StepSecrets })
			if len(ready) != c.ready {
				t.Errorf("%d steps begin", len(ready))
			}
		})
	}
}

func TestThePasswordKeyFollowsTheKeyFile(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	for _, c := range []struct {
		rule, inFile string
		format       int
		keyIDOfC     string
		seen         string
		want         string // all password keys, or a part of the error
	}{
		{"a cluster without a key file keeps its key", "", 9, "id", "", "old present"},
		{"an unchanged file keeps the key", "present", 9, "id", "", "old present"},
		{"an outdated file brings back neither a retired key nor its CA", "old", 9, "id", "", "outdated cluster key file"},
		{"a new key retires the present one", "new", 9, "id", "", "old present new"},
		{"a new key needs the same file on every host", "new", 9, "other", "", "the Raft leader and node c"},
		{"the leader lacks the new file of another host", "present", 9, "newer", "", "the Raft leader and node c"},
		{"a key that the cluster has skipped is retired too", "old present skipped new", 9, "id", "", "old present skipped new"},
		{"the file of an unreachable node is unknown", "new", 9, "other", "c silent 1m", "old present new"},
		{"a new CA needs the same file on every host", "present", 9, "of the present CA", "", "the Raft leader and node c"},
		{"so does that of a file without a password key", "", 9, "of the present CA", "", "the Raft leader and node c"},
		{"a new key needs the cluster version", "new", 8, "id", "", "needs cluster version 9"},
		{"other rotations do not need it", "present", 8, "other", "", "old present"},
	} {
		t.Run(c.rule, func(t *testing.T) {
			rec, obs := *w.Record, reconciletest.Observe(t, w, c.seen)
			rec.Format = c.format
			rec.Secrets = state.Secrets{PasswordKey: "present", RetiredPasswordKeys: "old", CA: state.DerivedCA{KeyID: "id"}}
			if c.keyIDOfC == "of the present CA" {
				rec.Secrets.CA.KeyID = c.keyIDOfC
			}
			for name, id := range map[string]string{"a": "id", "b": "id", "c": c.keyIDOfC} {
				v := obs.Nodes[name]
				v.Report.KeyID = id
				v.Report.LacksPasswordKey = id == "newer"
				obs.Nodes[name] = v
			}
			to, err := secrets.WithPasswordKeys(&rec, obs, state.Secrets{CA: state.DerivedCA{KeyID: "id"}}, strings.Fields(c.inFile))
			if err != nil {
				if !strings.Contains(err.Error(), c.want) {
					t.Errorf("got the error %q, want %q", err, c.want)
				}
				return
			}
			if got := strings.Join(to.PasswordKeys(), " "); got != c.want {
				t.Errorf("got the keys %q, want %q", got, c.want)
			}
		})
	}
}
