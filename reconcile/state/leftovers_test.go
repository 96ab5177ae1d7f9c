package state_test

import (
	"testing"

	"github.com/ramhq/ram/reconcile/state"
)

func TestLeftoversEndWithTheCommandThatRemovesThem(t *testing.T) {
	for want, left := range map[string]state.Leftovers{
		"ramd keeps running on host h, so that the node can be added again; to stop ramd and delete the node's files, run on that host: ramd stop --data-dir /var/lib/ram/c/a && rm -r /var/lib/ram/c/a": {RamdDir: "/var/lib/ram/c/a"},
		"its data is kept in /srv/my data, and ramd keeps running on host h, so that the node can be added again; to stop ramd and delete the node's files, run on that host: ramd stop --data-dir /ram && rm -r /ram '/srv/my data'": {
			RamdDir: "/ram", Data: []string{"/ram/postgres.ram-removed-1", "/srv/my data"},
		},
	} {
		if got := left.Describe("h"); got != want {
			t.Errorf("got  %s\nwant %s", got, want)
		}
	}
}
