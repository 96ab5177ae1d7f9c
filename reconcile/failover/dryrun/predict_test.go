package dryrun_test

import (
	"maps"
	"testing"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
)

// withoutPrimaryReport makes the last WAL position of node a unknown.
func withoutPrimaryReport(obs state.Observed) state.Observed {
	obs.Nodes["a"], obs.Primary.LSN = state.NodeView{}, 0
	return obs
}

// replayPaused pauses WAL replay on node b, with a large backlog.
func replayPaused(obs state.Observed) state.Observed {
	v := obs.Nodes["b"]
	v.Report.Server.ReplayPaused, v.Report.Server.ReplayLSN, v.Report.Server.LSN = true, 1, 0x8000000
	obs.Nodes["b"] = v
	return obs
}

// expiredCertificate makes the other nodes reject the certificate of b.
func expiredCertificate(obs state.Observed) state.Observed {
	v := obs.Nodes["b"]
	v.Report.TLSProblem = "its certificate has expired"
	obs.Nodes["b"] = v
	return obs
}

func withoutTLS(rec *state.Record) {
	rec.Assignments = maps.Clone(rec.Assignments)
	for name, a := range rec.Assignments {
		a.TLS = state.TLSOff
		rec.Assignments[name] = a
	}
}

// longTransactions adds long-running transactions to node a.
func longTransactions(obs state.Observed) state.Observed {
	return withTransactions(obs, pg.Transactions{
		PID: 4711, User: "report", Age: 2*time.Hour + 3*time.Second + 4, Prepared: 2, PreparedAge: time.Minute, PreparedBy: "shop",
	})
}

// shortTransactions adds recently started transactions to node a.
func shortTransactions(obs state.Observed) state.Observed {
	return withTransactions(obs, pg.Transactions{PID: 4711, User: "shop", Age: time.Minute - 1, Prepared: 2, PreparedAge: time.Second, PreparedBy: "shop"})
}

// unarchived reports that archiving fails on node a.
func unarchived(obs state.Observed) state.Observed {
	v := obs.Nodes["a"]
	v.Report.Archive = &state.ArchiveReport{Backlog: 3, Bytes: 48 * pg.MB, Oldest: 4 * time.Minute, Failure: "access denied", Failing: 4 * time.Minute}
	obs.Nodes["a"] = v
	return obs
}

func withTransactions(obs state.Observed, transactions pg.Transactions) state.Observed {
	v := obs.Nodes["a"]
	v.Report.Server.Transactions = transactions
	obs.Nodes["a"] = v
	return obs
}

func TestPreviewPredictsTheNewPrimary(t *testing.T) {
	runPreviews(t, []previewCase{
		{
			name: "a switchover goes to the first of equal standbys", spec: "a b c", request: "switchover",
			want: []string{"a -> b"},
		},
		{
			name: "a switchover goes to the target", spec: "a b c", request: "switchover to c",
			want: []string{"a -> c"},
		},
		{
			name: "a switchover goes to the target although another standby has reported more WAL",
			spec: "a b c", seen: "c lsn 0/9000", request: "switchover to b",
			want: []string{"a -> b"},
		},
		{
			name: "priority decides between equal standbys",
			spec: "a(priority=300) b c(priority=200)", request: "switchover",
			want: []string{"a -> c"},
		},
		{
			name: "a standby that does not stream can be promoted if the primary has failed",
			spec: "a b c", seen: "a silent; b idle", request: "failover to b",
			want: []string{"a -> b"},
		},
		{
			name: "a switchover needs enough standbys", spec: "a b c", seen: "c silent", request: "switchover",
			want: []string{"rejected: node a would become the primary again: b, c must disconnect from the old primary (missing: c); see ramctrl status, and try again when this is resolved"},
		},
		{
			name: "a failover loses nothing in quorum mode", spec: "a b c", seen: "a silent", request: "failover",
			want: []string{"a -> b"},
		},
		{
			name: "the standby with the most WAL is chosen",
			spec: "a b c", seen: "a silent; c lsn 0/9000000", request: "failover",
			want: []string{"a -> c"},
		},
		{
			name: "a target that is behind is not chosen",
			spec: "a b c", seen: "a silent; c lsn 0/9000000", request: "failover to b",
			want: []string{
				"a -> c",
				"warning: node c would be chosen instead of node b: its WAL ends at 0/780, that of node c at 0/9000000",
			},
		},
		{
			name: "a target that is behind is chosen if data loss is accepted",
			spec: "a b c", seen: "a silent; c lsn 0/9000000", request: "failover to b lossy",
			want: []string{
				"a -> b",
				"loss: at most 144 MB of WAL, which node c has and node b lacks",
			},
		},
		{
			name: "a failover from a healthy primary recommends a switchover", spec: "a b c", request: "failover",
			want: []string{
				"a -> b",
				"warning: node a is healthy and accepts writes: ramctrl switchover would shut it down cleanly first",
			},
		},
		{
			name: "accepting data loss may be unnecessary", spec: "a b c", seen: "a silent", request: "failover lossy",
			want: []string{
				"a -> b",
				"warning: --accept-data-loss is not needed: no data would be lost in the current state",
			},
		},
	})
}

func TestPreviewWithTooFewStandbys(t *testing.T) {
	runPreviews(t, []previewCase{
		{
			name: "too few standbys: only the primary may have a write",
			spec: "a b c", seen: "a silent, lsn 0/9000000; b silent", request: "failover",
			want: []string{"rejected: the failover could not complete now: b, c must disconnect from the old primary (missing: b); start a missing node or node a, or accept data loss (ramctrl failover --accept-data-loss); with --accept-data-loss, node c would become the primary, and this may be lost: 144 MB of WAL that node a is known to have written, and an unknown amount that it wrote after its last heartbeat"},
		},
		{
			name: "too few standbys, with accepted data loss: the old primary may still accept writes",
			spec: "a b c", seen: "a silent, lsn 0/9000000; b silent", request: "failover lossy",
			want: []string{
				"loss: 144 MB of WAL that node a is known to have written, and an unknown amount that it wrote after its last heartbeat",
				"rejected: PostgreSQL on node a may still run and accept writes, and then there would be two primaries: stop it there, or switch the host off, and then add --old-primary-stopped; writes made on node a until then are lost",
				"warning: sync_standbys is 1, but no standby would replicate from node c: writes will wait until enough standbys replicate",
			},
		},
		{
			name: "too few standbys, with accepted data loss and a stopped primary",
			spec: "a b c", seen: "a silent, lsn 0/9000000; b silent", request: "failover lossy stopped",
			want: []string{
				"a -> c",
				"loss: 144 MB of WAL that node a is known to have written, and an unknown amount that it wrote after its last heartbeat",
				"warning: sync_standbys is 1, but no standby would replicate from node c: writes will wait until enough standbys replicate",
			},
		},
		{
			name: "no standby responds", spec: "a b c", seen: "a silent; b silent; c silent", request: "failover lossy",
			want: []string{"rejected: the failover could not complete now: no standby can be promoted; start a standby or node a"},
		},
		{
			name: "only the old primary has every write", spec: "a b", seen: "a stopped; b silent", request: "failover",
			want: []string{"rejected: node a would become the primary again: b must disconnect from the old primary (missing: b); see ramctrl status, and try again when this is resolved"},
		},
		{
			name: "writes wait if no standby follows the new primary",
			spec: "a b", seen: "a silent", request: "failover",
			want: []string{
				"a -> b",
				"warning: sync_standbys is 1, but no standby would replicate from node b: writes will wait until enough standbys replicate",
			},
		},
		{
			name: "writes do not wait if on_standby_loss is degrade",
			spec: "a b", seen: "a silent", request: "failover", prepare: degradeAllowed,
			want: []string{
				"a -> b",
				"warning: sync_standbys is 1, but no standby would replicate from node b: writes will be acknowledged without them (on_standby_loss is degrade), and may be lost in another failover",
			},
		},
	})
}

func TestPreviewWithoutASyncQuorum(t *testing.T) {
	runPreviews(t, []previewCase{
		{
			name: "without a sync set, only the primary has every write",
			spec: "a b c", seen: "a silent", request: "failover", prepare: reconciletest.WithoutSyncQuorum,
			want: []string{"rejected: the failover could not complete now: synchronous replication was not active, so only node a is sure to have every acknowledged write; start node a, or accept data loss (ramctrl failover --accept-data-loss); with --accept-data-loss, node b would become the primary, and this may be lost: only the WAL that node a wrote after its last heartbeat, an unknown amount"},
		},
		{
			name: "without a sync set, a switchover is rejected",
			spec: "a b c", request: "switchover", prepare: reconciletest.WithoutSyncQuorum,
			want: []string{"rejected: node a would become the primary again: synchronous replication was not active, so only this node is sure to have every acknowledged write; see ramctrl status, and try again when this is resolved"},
		},
		{
			name: "without a sync set, with accepted data loss",
			spec: "a b c", seen: "a silent, lsn 0/9000000", request: "failover lossy", prepare: reconciletest.WithoutSyncQuorum,
			want: []string{
				"a -> b",
				"loss: 144 MB of WAL that node a is known to have written, and an unknown amount that it wrote after its last heartbeat",
			},
		},
		{
			name: "with on_standby_loss = degrade, writes may be lost",
			spec: "a b c", seen: "a silent", request: "failover", prepare: reconciletest.AllowDegraded,
			want: []string{
				"a -> b",
				"loss: only the WAL that node a wrote after its last heartbeat, an unknown amount",
			},
		},
		{
			name: "async mode may lose writes", spec: "a b c; async", seen: "a silent", request: "failover",
			want: []string{
				"a -> b",
				"loss: only the WAL that node a wrote after its last heartbeat, an unknown amount",
			},
		},
		{
			name: "async mode rejects a loss of more than max_lag",
			spec: "a b c; async", seen: "a silent, lsn 0/9000000", request: "failover",
			want: []string{"rejected: the failover could not complete now: node b, the standby with the most WAL, is 144 MB behind, more than max_lag (16 MB); start node a, or accept data loss (ramctrl failover --accept-data-loss); with --accept-data-loss, node b would become the primary, and this may be lost: 144 MB of WAL that node a is known to have written, and an unknown amount that it wrote after its last heartbeat"},
		},
		{
			name: "a loss of more than max_lag can be accepted",
			spec: "a b c; async", seen: "a silent, lsn 0/9000000", request: "failover lossy",
			want: []string{
				"a -> b",
				"loss: 144 MB of WAL that node a is known to have written, and an unknown amount that it wrote after its last heartbeat",
			},
		},
		{
			name: "a switchover loses nothing in async mode", spec: "a b c; async", request: "switchover to c",
			want: []string{"a -> c"},
		},
		{
			name: "an unknown last position means an unknown loss",
			spec: "a b c; async", request: "failover", modify: withoutPrimaryReport,
			want: []string{"rejected: the failover could not complete now: the last WAL position of node a is unknown, so the lag cannot be compared with max_lag; start node a, or accept data loss (ramctrl failover --accept-data-loss); with --accept-data-loss, node b would become the primary, and this may be lost: an unknown amount, because the last WAL position of node a is not known"},
		},
		{
			name: "an unknown loss can be accepted",
			spec: "a b c; async", request: "failover lossy", modify: withoutPrimaryReport,
			want: []string{
				"a -> b",
				"loss: an unknown amount, because the last WAL position of node a is not known",
			},
		},
	})
}

func TestPreviewWarnings(t *testing.T) {
	runPreviews(t, []previewCase{
		{
			name: "a switchover warns of long transactions",
			spec: "a b c", request: "switchover", modify: longTransactions,
			want: []string{
				"a -> b",
				"warning: the transaction of user report on node a (pid 4711) has been open for 2h0m3s, and would be rolled back: let it finish first",
				"warning: prepared transactions stay prepared and keep their locks: there are 2, the oldest is from user shop and 1m old; end them with COMMIT PREPARED or ROLLBACK PREPARED (see pg_prepared_xacts)",
			},
		},
		{
			name: "a switchover does not warn of short transactions",
			spec: "a b c", request: "switchover", modify: shortTransactions,
			want: []string{"a -> b"},
		},
		{
			name: "a failover does not warn of transactions on a failed primary",
			spec: "a b c", seen: "a silent", request: "failover", modify: longTransactions,
			want: []string{"a -> b"},
		},
		{
			name: "a switchover warns of WAL that is not archived",
			spec: "a b c", request: "switchover", modify: unarchived,
			want: []string{
				"a -> b",
				"warning: some WAL of node a is not archived yet, and the new primary has to archive it: access denied; waiting in pg_wal: 3 files (48 MB), the oldest for 4m; the disk will keep filling up until archiving succeeds",
			},
		},
		{
			name: "a failover in progress can get a target",
			spec: "a b c", seen: "a silent", request: "failover to c", prepare: reconciletest.BeginFailover,
			want: []string{"a -> c"},
		},
		{
			name: "data loss can be accepted for a failover in progress",
			spec: "a b c", seen: "a silent; b silent", request: "failover lossy stopped", prepare: reconciletest.BeginFailover,
			want: []string{
				"a -> c",
				"loss: only the WAL that node a wrote after its last heartbeat, an unknown amount",
				"warning: sync_standbys is 1, but no standby would replicate from node c: writes will wait until enough standbys replicate",
			},
		},
		{
			name: "the stop of the old primary can be confirmed after data loss was accepted",
			spec: "a b c", seen: "a silent; b silent", request: "failover stopped", prepare: beginWithLoss,
			want: []string{
				"a -> c",
				"loss: only the WAL that node a wrote after its last heartbeat, an unknown amount",
				"warning: sync_standbys is 1, but no standby would replicate from node c: writes will wait until enough standbys replicate",
			},
		},
		{
			name: "the stop can be confirmed while the old primary's agent fails to stop its server",
			spec: "a b c", seen: "b silent", request: "failover lossy stopped", prepare: beginWithLoss,
			want: []string{
				"a -> c",
				"loss: 0 B of WAL as of now, and everything that node a writes until it stops",
				"warning: sync_standbys is 1, but no standby would replicate from node c: writes will wait until enough standbys replicate",
			},
		},
		{
			name: "a switchover warns of a gap in an external WAL archive",
			spec: "a b c; archive_mode=on; archive_command=false", request: "switchover", modify: unarchived,
			want: []string{
				"a -> b",
				"warning: archive_command on node a has yet to archive 3 WAL files, the oldest for 4m. The new primary will not archive them, so the archive will have a gap if the command keeps failing: fix it first",
			},
		},
		{
			name: "a node from which the others could not replicate is not chosen",
			spec: "a b c", request: "switchover", modify: expiredCertificate,
			want: []string{"a -> c"},
		},
		{
			name: "such a node is chosen if an operator forces it",
			spec: "a b c", request: "switchover to b forced", modify: expiredCertificate,
			want: []string{"a -> b", "warning: node b is not ready to be the primary: other nodes do not accept its certificate: its certificate has expired"},
		},
		{
			name: "certificates are ignored in a cluster without TLS",
			spec: "a b c", request: "switchover", modify: expiredCertificate, prepare: withoutTLS,
			want: []string{"a -> b"},
		},
		{
			name: "a failover warns of WAL that must be replayed",
			spec: "a b c", seen: "a silent", request: "failover to b", modify: replayPaused,
			want: []string{
				"a -> b",
				"warning: WAL replay is paused on node b; the promotion resumes it",
				"warning: node b must replay 128 MB of WAL before it accepts writes",
			},
		},
	})
}

// beginWithLoss begins a failover from node a, for which an operator has accepted data loss.
func beginWithLoss(rec *state.Record) {
	reconciletest.BeginFailover(rec)
	rec.Failover.AcceptLoss = true
}
