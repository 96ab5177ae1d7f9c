package state

import (
	"testing"
	"time"

	"github.com/ramhq/ram/pg"
)

func TestCommitLag(t *testing.T) {
	const mb = pg.LSN(pg.MB)
	// The primary writes 2 MB a second, up to 40 MB.
	for _, rule := range []struct {
		name              string
		k                 int
		level             string
		b, c, replayedByC pg.LSN
		want              CommitLag
	}{
		{"a current standby has none", 1, "on", 40, 40, 2, CommitLag{}},
		{"it counts from the acknowledged position", 1, "on", 36, 10, 10, CommitLag{26 * pg.MB, 13 * time.Second}},
		{"standbys that trail alike have none", 1, "on", 10, 10, 10, CommitLag{}},
		{"nor has one for which commits wait already", 2, "on", 40, 10, 10, CommitLag{}},
		{"nor has the only one that is connected", 1, "on", 0, 10, 10, CommitLag{}},
		{"without a sync set it counts from the end of WAL", 0, "on", 10, 10, 10, CommitLag{30 * pg.MB, 14 * time.Second}},
		{"remote_apply waits for replay", 1, "remote_apply", 40, 40, 10, CommitLag{30 * pg.MB, 14 * time.Second}},
	} {
		var primary Assignment
		primary.Settings = map[string]string{"synchronous_commit": rule.level}
		rec := &Record{
			Primary: "a", Members: map[string]Member{"a": {Name: "a"}, "c": {Name: "c"}}, Assignments: map[string]Assignment{"a": primary},
			Sync: SyncState{Current: SyncSet{K: rule.k, Members: []string{"b", "c"}}},
		}
		server := pg.Server{State: pg.ServerRunning, Senders: []pg.WALSender{
			{Application: pg.ApplicationName("b"), FlushLSN: rule.b * mb, ReplayLSN: rule.b * mb},
			{Application: pg.ApplicationName("c"), FlushLSN: rule.c * mb, ReplayLSN: rule.replayedByC * mb},
		}}
		var reports Reports
		for second := range int64(20) {
			server.LSN += 2 * mb
			reports.Add(Report{Node: "a", Server: server}, time.Unix(second, 0))
		}
		if got := reports.Nodes(rec, time.Unix(20, 0))["c"].CommitLag; got != rule.want {
			t.Errorf("%s: got %s, want %s", rule.name, got, rule.want)
		}
	}
}
