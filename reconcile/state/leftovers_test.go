package state_test

import (
	"testing"

	"github.com/ramhq/ram/reconcile/state"
)

func TestLeftoversEndWithTheCommandThatRemovesThem(t *testing.T) {
	for want, left := range map[string]state.Leftovers{
		"on host h its ramd waits to be added again: when this is no longer needed, run on that host: ramd stop --data-dir /var/lib/ram/c/a && rm -r /var/lib/ram/c/a": {RamdDir: "/var/lib/ram/c/a"},
		"on host h its data is kept in /srv/my data, and its ramd waits to be added again: when this is no longer needed, run on that host: ramd stop --data-dir /ram && rm -r /ram '/srv/my data'": {
			RamdDir: "/ram", Data: []string{"/ram/postgres.ram-removed-1", "/srv/my data"},
		},
	} {
		if got := left.Describe("h"); got != want {
			t.Errorf("got  %s\nwant %s", got, want)
		}
	}
}
