package raftstore

import (
	"bytes"
	"errors"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/raft"
)

func TestDamagedSnapshotIsNotDecoded(t *testing.T) {
	ours := snapshotCodec{cluster: "demo", writer: "0.1"}
	intact, err := ours.encode(42, []byte("the record\nof the cluster"))
	must(t, err)
	replace := func(old, new string) func([]byte) []byte {
		return func(b []byte) []byte { return bytes.Replace(b, []byte(old), []byte(new), 1) }
	}
	cases := []struct {
		name   string
		change func([]byte) []byte
		is     error
	}{
		{"an intact snapshot", func(b []byte) []byte { return b }, nil},
		{"truncated", func(b []byte) []byte { return b[:len(b)-1] }, ErrDamaged},
		{"trailing bytes", func(b []byte) []byte { return append(b, 'x') }, ErrDamaged},
		{"with a changed byte", replace("record", "recorD"), ErrDamaged},
		{"without a header", func(b []byte) []byte { return b[bytes.IndexByte(b, '\n')+1:] }, ErrDamaged},
		{"with an oversized header", func([]byte) []byte { return []byte(strings.Repeat("{", 1<<20)) }, ErrDamaged},
		{"empty", func([]byte) []byte { return nil }, ErrDamaged},
		{"without a format", replace(`"format":1`, `"format":0`), ErrDamaged},
		{"of a newer format", replace(`"format":1`, `"format":2`), ErrIncompatible},
		{"of another cluster", replace("demo", "orders"), ErrForeign},
	}
	for _, tc := range cases {
		t.Run(tc.name, func(t *testing.T) {
			index, payload, err := ours.decode(bytes.NewReader(tc.change(bytes.Clone(intact))))
			if !errors.Is(err, tc.is) {
				t.Fatalf("error is %v, want %v", err, tc.is)
			}
			if err == nil && (index != 42 || string(payload) != "the record\nof the cluster") {
				t.Errorf("got %q at %d", payload, index)
			}
		})
	}
}

// A snapshot may contain entries beyond the index in its name, and an older snapshot may arrive when the machine is
// already ahead of it.
func TestOldSnapshotsAndRepeatedEntriesAreSkipped(t *testing.T) {
	machine := &commandLog{}
	a := newFSM(machine, snapshotCodec{cluster: "demo"}, func(uint64) {})
	a.Apply(entry(1, "one"))
	old, err := a.Snapshot()
	must(t, err)
	a.Apply(entry(2, "two"))
	newer, err := a.Snapshot()
	must(t, err)
	restore := func(into *fsm, snapshot any) {
		t.Helper()
		must(t, into.Restore(readCloser{bytes.NewReader(snapshot.(encodedSnapshot))}))
	}
	restore(a, old)
	a.Apply(entry(2, "two"))
	a.Apply(entry(3, "three"))
	want(t, machine, "one", "two", "three")

	second := &commandLog{}
	b := newFSM(second, snapshotCodec{cluster: "demo"}, func(uint64) {})
	restore(b, newer)
	for i, command := range []string{"one", "two", "three"} {
		b.Apply(entry(uint64(i+1), command))
	}
	want(t, second, "one", "two", "three")
}

func TestFailedFSMRejectsAllFurtherCalls(t *testing.T) {
	machine := &commandLog{}
	a := newFSM(machine, snapshotCodec{cluster: "demo"}, func(uint64) {})
	a.Apply(entry(1, "one"))
	before, err := a.Snapshot()
	must(t, err)
	for i, command := range []string{"newer", "after"} {
		resp := a.Apply(entry(uint64(i+2), command)).(applyResult)
		wantError(t, resp.err, ErrIncompatible, "entry 2")
	}
	a.StoreConfiguration(4, raft.Configuration{})
	_, err = a.Snapshot()
	wantError(t, err, ErrIncompatible)
	wantError(t, a.Restore(readCloser{bytes.NewReader(before.(encodedSnapshot))}), ErrIncompatible)
	want(t, machine, "one")
	if a.applied.Load() != 1 {
		t.Errorf("applied is %d", a.applied.Load())
	}
}

type readCloser struct{ *bytes.Reader }

func (readCloser) Close() error { return nil }

func entry(index uint64, command string) *raft.Log {
	return &raft.Log{Index: index, Type: raft.LogCommand, Data: []byte(command)}
}

func want(t *testing.T, machine *commandLog, commands ...string) {
	t.Helper()
	if diff := cmp.Diff(commands, machine.commands()); diff != "" {
		t.Errorf("machine (-want +got):\n%s", diff)
	}
}
