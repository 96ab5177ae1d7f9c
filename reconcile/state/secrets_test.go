package state

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/ramhq/ram/reconcile/state/access"
)

func generation(n string) Secrets {
	return Secrets{AdminToken: "admin" + n, PeerToken: "peer" + n, Superuser: "super" + n, Replication: "replication" + n}
}

// At each step of a rotation, members with the previous state and members with the next must accept each other's
// secrets.
func TestMembersAcceptEachOthersSecretsDuringRotation(t *testing.T) {
	rec := &Record{Format: RecordFormat, Revision: 1, Secrets: generation("1")}
	next := func(cmd Command) *Record {
		t.Helper()
		cmd.At = time.Unix(1, 0)
		after, err := Transition(rec, cmd)
		if err != nil {
			t.Fatal(err)
		}
		if !slices.Contains(after.AcceptedSecrets(), rec.Secrets) || !slices.Contains(rec.AcceptedSecrets(), after.Secrets) {
			t.Errorf("version %d and %d do not accept each other's secrets", rec.Rotation.Version, after.Rotation.Version)
		}
		return after
	}
	advance := func(version uint64) Command {
		return Command{BeginStep: &BeginStep{Change: StateChange{Revision: 1, SecretsVersion: version}}}
	}
	rec = next(Command{By: "ann", Operate: &StateChange{NextSecrets: new(generation("2")), BeginRun: TriggerRotate}})
	if rec.Secrets != generation("1") || rec.Run == nil {
		t.Errorf("the new secrets are used immediately, or no run has begun: %+v", rec.Run)
	}
	for _, stale := range []Command{advance(7), {Operate: &StateChange{NextSecrets: new(generation("3")), BeginRun: TriggerRotate}}} {
		if _, err := Transition(rec, stale); !errors.Is(err, ErrStale) {
			t.Errorf("%+v: %v", stale, err)
		}
	}
	rec = next(advance(1))
	rec = next(advance(2))
	if got := rec.AcceptedSecrets(); !slices.Equal(got, []Secrets{generation("2")}) || rec.Rotation.InProgress() {
		t.Errorf("%d sets of secrets are valid after the rotation", len(got))
	}
	if !slices.Equal(rec.Rotation.Replaced, []string{ReplacedMark("peer1")}) {
		t.Errorf("a removed node cannot detect that its token was replaced: %q", rec.Rotation.Replaced)
	}
	if !slices.Equal(rec.Rotation.Retired, []Secrets{{Superuser: "super1"}}) || rec.Rotation.Masked().Retired != nil {
		t.Error("the previous password is not retained, or not masked")
	}
	if _, err := Transition(rec, advance(3)); !errors.Is(err, ErrStale) {
		t.Errorf("advancing a complete rotation: %v", err)
	}
}

func TestHolderOfAcceptsAdminAndOperatorTokens(t *testing.T) {
	next := generation("2")
	rec := &Record{Format: RecordFormat, Secrets: generation("1"), Rotation: Rotation{Version: 1, Next: &next}}
	create := Command{At: time.Unix(1, 0), By: "ann", ChangeTokens: &access.Change{
		Create: &access.Create{Name: "ci", Role: access.Viewer, Secret: access.Secret{Hash: access.HashOf("ci-secret")}},
	}}
	rec, err := Transition(rec, create)
	if err != nil {
		t.Fatal(err)
	}
	for secret, want := range map[string]access.Holder{
		"admin1": {Token: access.AdminToken, Role: access.Admin}, "admin2": {Token: access.AdminToken, Role: access.Admin},
		"ci-secret": {Token: "ci", Role: access.Viewer}, "peer1": {}, "": {}, "admin3": {},
	} {
		if got, err := rec.HolderOf(secret, time.Unix(2, 0)); got != want || (err == nil) != (want.Role != "") {
			t.Errorf("%q belongs to %+v, %v", secret, got, err)
		}
	}
}
