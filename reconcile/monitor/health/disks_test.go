package health_test

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/monitor/health"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
)

func TestStatusReportsDiskConsumers(t *testing.T) {
	const enlarge = "enlarge the disk, or delete other files (never those in pg_wal)"
	const gb = pg.LSN(pg.GB)
	data := state.FileSystem{Contents: []state.DiskUse{state.UseData}, Size: 100 * pg.GB, Free: 10 * pg.GB}
	wal := state.FileSystem{Contents: []state.DiskUse{state.UseWAL}, Size: 50 * pg.GB, Free: 3 * pg.GB}
	for _, rule := range []struct {
		name   string
		disk   state.FileSystem
		change func(*state.Report)
		want   string
	}{
		{"nothing while there is enough space", state.FileSystem{Contents: data.Contents, Size: 100 * pg.GB, Free: 16 * pg.GB}, func(*state.Report) {}, ""},
		{"nothing on a large disk with 20 GB", state.FileSystem{Contents: data.Contents, Size: 4 * pg.TB, Free: 20 * pg.GB}, func(*state.Report) {}, ""},
		{"the databases", data, func(r *state.Report) { r.Server.Size = 80 * pg.GB }, "node a: only 10 GB free of 100 GB on the disk with data: the databases take 80 GB: " + enlarge},
		{"a slot that retains WAL", wal, func(r *state.Report) {
			r.Server.OldestWAL, r.Server.LSN = 10*gb, 55*gb
			r.Server.Slots = []pg.Slot{{Name: "ram_b", Active: true, RestartLSN: 55 * gb}, {Name: "barman", RestartLSN: 11 * gb}}
		}, "node a: only 3.0 GB free of 50 GB on the disk with WAL: WAL takes 45 GB, of which 44 GB are kept by replication slot barman, which is not in use: start its consumer, or drop it with " +
			`ramctrl connect psql --node a -- -c "SELECT pg_drop_replication_slot('barman')"` + "; or " + enlarge},
		{"a stalled archive", wal, func(r *state.Report) {
			r.Server.OldestWAL, r.Server.LSN, r.Server.Slots = 10*gb, 55*gb, nil
			r.Archive = &state.ArchiveReport{Backlog: 1, Bytes: 40 * pg.GB, Failure: "access denied"}
		}, "node a: only 3.0 GB free of 50 GB on the disk with WAL: WAL takes 45 GB, of which 40 GB wait to be archived (access denied): repair the archive; or " + enlarge},
		{
			"old data directories",
			state.FileSystem{Contents: data.Contents, Size: data.Size, Free: data.Free, OldDirectories: []string{"/data.ram-removed-1"}},
			func(*state.Report) {},
			"node a: only 10 GB free of 100 GB on the disk with data: old data directories are kept: /data.ram-removed-1: run ramctrl nodes clean a; or " + enlarge,
		},
	} {
		t.Run(rule.name, func(t *testing.T) {
			w := reconciletest.ConvergedWorld(t, "a b")
			obs := w.Observed()
			v := obs.Nodes["a"]
			v.Report.FileSystems = []state.FileSystem{rule.disk}
			rule.change(&v.Report)
			obs.Nodes["a"] = v
			got := strings.Join(health.Of(w.Record, obs, planner.Plan{}, true).Select(health.DiskSpace).Texts(), "\n")
			if diff := cmp.Diff(rule.want, got); diff != "" {
				t.Error(diff)
			}
		})
	}
}
