package pg

import (
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestParseIdentifiersFollowsSQL(t *testing.T) {
	for text, want := range map[string][]string{
		`orders`:                {"orders"},
		`Public.ORDERS`:         {"public", "orders"},
		`"My.Schema"."a ""b"""`: {"My.Schema", `a "b"`},
		`Ärger$1`:               {"Ärger$1"},
		``:                      nil,
		`""`:                    nil,
		`a.`:                    nil,
		`.a`:                    nil,
		`a b`:                   nil,
		`"a"b`:                  nil,
		`1a`:                    nil,
	} {
		got, err := ParseIdentifiers(text)
		if diff := cmp.Diff(want, got); diff != "" || (err == nil) != (want != nil) {
			t.Errorf("%s: %v %s", text, err, diff)
		}
	}
	if got, want := (ObjectName{"d", "public", `a "B"`}).String(), `table public."a ""B"""`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
