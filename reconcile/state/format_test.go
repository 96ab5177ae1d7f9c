package state

import (
	"encoding/json"
	"errors"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestInFormatRemovesOnlyNewerFields(t *testing.T) {
	type block struct {
		Old string `json:"old"`
		New string `json:"new,omitempty" since:"6"`
	}
	type message struct {
		One   *block           `json:"one"`
		List  []block          `json:"list"`
		ByKey map[string]block `json:"by_key"`
		Unset *block           `json:"unset,omitempty" since:"6"`
	}
	build := func(added string) any {
		b := block{"old", added}
		return message{One: &b, List: []block{{Old: "plain"}, b, b}, ByKey: map[string]block{"a": b, "b": {Old: "plain"}}}
	}
	original := build("new")
	got, removed := InFormat(original, 5)
	if diff := cmp.Diff(build(""), got); diff != "" {
		t.Errorf("in the older format (-want +got):\n%s", diff)
	}
	if diff := cmp.Diff([]NewerField{{"by_key.new", 6}, {"list.new", 6}, {"one.new", 6}}, removed); diff != "" {
		t.Errorf("the removed fields (-want +got):\n%s", diff)
	}
	if diff := cmp.Diff(build("new"), original); diff != "" {
		t.Errorf("the argument was modified:\n%s", diff)
	}
	if got, removed := InFormat(original, 6); !cmp.Equal(got, original) || removed != nil {
		t.Errorf("the newer format has %+v, and lacks %v", got, removed)
	}
	if got, removed := InFormat[any](nil, 5); got != nil || removed != nil {
		t.Errorf("nil became %v without %v", got, removed)
	}
}

func TestFormatRisesWhenEveryMemberSupportsIt(t *testing.T) {
	rec := &Record{Format: RecordFormat - 1, Members: map[string]Member{"a": {Incarnation: "1"}, "passive": {Incarnation: "1"}}}
	upgraded := Report{Incarnation: "1", RamdFacts: RamdFacts{RecordFormat: RecordFormat}}
	for name, c := range map[string]struct {
		view NodeView
		want int
	}{
		"upgraded": {NodeView{Reachable: true, Report: upgraded}, RecordFormat},
		"newer than the leader": {NodeView{Reachable: true, Report: Report{
			Incarnation: "1",
			RamdFacts:   RamdFacts{RecordFormat: RecordFormat + 1},
		}}, RecordFormat},
		"old": {NodeView{Reachable: true, Report: Report{
			Incarnation: "1",
			RamdFacts:   RamdFacts{RecordFormat: RecordFormat - 1},
		}}, 0},
		"unreachable since": {NodeView{Report: upgraded}, 0},
		"another incarnation": {NodeView{Reachable: true, Report: Report{
			Incarnation: "2",
			RamdFacts:   RamdFacts{RecordFormat: RecordFormat},
		}}, 0},
		"never reported": {NodeView{}, 0},
	} {
		obs := Observed{Nodes: map[string]NodeView{"a": {Reachable: true, Report: upgraded}, "passive": c.view}}
		if got := SupportedFormat(rec, obs); got != c.want {
			t.Errorf("%s: the format rises to %d, want %d", name, got, c.want)
		}
	}
}

func TestAPauseHoldsTheFormat(t *testing.T) {
	rec := &Record{Format: RecordFormat - 1, Members: map[string]Member{"a": {Incarnation: "1"}}, Pause: &Pause{By: "ann"}}
	obs := Observed{Nodes: map[string]NodeView{"a": {Reachable: true, Report: Report{
		Incarnation: "1",
		RamdFacts:   RamdFacts{RecordFormat: RecordFormat},
	}}}}
	if got := SupportedFormat(rec, obs); got != 0 {
		t.Errorf("the format rises to %d", got)
	}
	// The leader may have decided just before the pause.
	raise := Command{RaiseFormat: &RaiseFormat{Format: RecordFormat, Members: rec.Members}}
	if _, err := Transition(rec, raise); !errors.Is(err, ErrStale) {
		t.Errorf("got %v, want ErrStale", err)
	}
}

func TestEntriesHaveTheCommittedFormat(t *testing.T) {
	rec := &Record{Format: RecordFormat - 1, Members: map[string]Member{"a": {Incarnation: "1"}}}
	formatOf := func(cmd Command) (int, error) {
		var e entry
		text, err := EncodeEntry(rec, cmd)
		if err == nil {
			err = json.Unmarshal(text, &e)
		}
		return e.Format, err
	}
	if got, err := formatOf(Command{Pause: &SetPause{Paused: true}}); got != rec.Format || err != nil {
		t.Errorf("an ordinary entry has format %d, %v; want %d", got, err, rec.Format)
	}
	raise := RaiseFormat{Format: RecordFormat, Members: rec.Members}
	if got, err := formatOf(Command{RaiseFormat: &raise}); got != RecordFormat || err != nil {
		t.Errorf("the entry that raises the format has format %d, %v", got, err)
	}
	for name, stale := range map[string]RaiseFormat{
		"a node has joined": {Format: RecordFormat},
		"a lower format":    {Format: rec.Format - 1, Members: rec.Members},
	} {
		if _, err := formatOf(Command{RaiseFormat: &stale}); !errors.Is(err, ErrStale) {
			t.Errorf("%s: got %v, want ErrStale", name, err)
		}
	}
}

// The leader has checked both commands against the same cluster state. Only the first may be committed.
func TestOlderNodeJoinsOrFormatRises(t *testing.T) {
	rec := &Record{Format: RecordFormat - 1, Members: map[string]Member{"a": {Name: "a", Incarnation: "1"}}}
	raise := Command{RaiseFormat: &RaiseFormat{Format: RecordFormat, Members: rec.Members}}
	join := func(name string, format int) Command {
		return Command{AddMember: &AddMember{Member: Member{Name: name, Incarnation: "2"}, Format: format}}
	}
	for name, c := range map[string]struct {
		first, second Command
		want          error
	}{
		"an older node joins after the rise":      {raise, join("b", rec.Format), ErrStale},
		"an older member rejoins after the rise":  {raise, join("a", rec.Format), ErrStale},
		"an older node joins before the rise":     {join("b", rec.Format), raise, ErrStale},
		"an older member rejoins before the rise": {join("a", rec.Format), raise, ErrStale},
		"an upgraded node joins after the rise":   {raise, join("b", RecordFormat), nil},
	} {
		next, err := Transition(rec, c.first)
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		if _, err := Transition(next, c.second); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
	}
}

func TestStoredStateWithAnUnknownFieldIsRejected(t *testing.T) {
	var rec Record
	if err := json.Unmarshal([]byte(`{"format":6,"pause":{"invented":true}}`), &rec); !errors.Is(err, ErrUnknownFormat) {
		t.Errorf("got %v, want ErrUnknownFormat", err)
	}
}
