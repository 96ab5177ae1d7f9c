package upgrade_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/instance/program"
	"github.com/ramhq/ram/pg/instance/upgrade"
	"github.com/ramhq/ram/pg/pgtest"
)

const digest = `SELECT concat_ws(' ', (SELECT sum(hashtext(t::text)) FROM public.near t),
	(SELECT sum(hashtext(t::text)) FROM public.far t), md5(lo_get(4242)))`

// cluster is a primary a and its standbys b and c. Each has a tablespace, and a and b have their WAL on another disk.
type cluster struct {
	a, b, c *pgtest.Node
	to      upgrade.Target
	// oldFiles lists the files of b before the upgrade.
	oldFiles []string
	digest   string
	bundle   string
}

func newCluster(t *testing.T) *cluster {
	cl := &cluster{to: targetFor(t, pgtest.Major(t), map[string]string{"wal_level": "logical", "wal_log_hints": "on"})}
	a := pgtest.NewPrimary(t, "wal_level = logical", "wal_log_hints = on", "max_slot_wal_keep_size = '1GB'")
	moveWAL(t, a)
	a.MustStart(t)
	must(t, a.Roles.EnsureReplicationRole(t.Context(), pgtest.Replicator, pgtest.ReplicatorPassword))
	space := filepath.Join(a.Dir, "space")
	must(t, a.SystemUser().MakeDir(space))
	exec(t, a, "CREATE TABLESPACE space LOCATION '"+space+"'",
		"CREATE EXTENSION amcheck SCHEMA public VERSION '1.2'",
		"CREATE EXTENSION pg_stat_statements SCHEMA public", "CREATE ROLE watcher",
		"REVOKE SELECT ON public.pg_stat_statements FROM PUBLIC", "GRANT SELECT ON public.pg_stat_statements TO watcher",
		"GRANT EXECUTE ON FUNCTION public.pg_stat_statements_reset TO watcher",
		"CREATE TABLE public.near AS SELECT i, repeat(md5(i::text), 10) AS s FROM generate_series(1, 50000) i",
		"ALTER TABLE public.near ADD PRIMARY KEY (i)",
		"CREATE TABLE public.far TABLESPACE space AS SELECT generate_series(1, 1000) AS i",
		"CREATE INDEX ON public.far (i) TABLESPACE space",
		"CREATE UNLOGGED TABLE public.scratch (i serial PRIMARY KEY)", "INSERT INTO public.scratch DEFAULT VALUES",
		"SELECT lo_from_bytea(4242, convert_to(repeat('large', 10000), 'UTF8'))", "VACUUM")
	standby := func(name string) *pgtest.Node {
		n, slot := pgtest.New(t, name), "ram_"+name
		must(t, a.Slots.CreateSlot(t.Context(), slot))
		o := pgtest.CloneOptions(t, a)
		o.Slot, o.Files = slot, pgtest.StandbyFiles(a, slot)
		must(t, n.Clone(t.Context(), o))
		return n
	}
	cl.a, cl.b, cl.c = a, standby("b"), standby("c")
	moveWAL(t, cl.b)
	cl.b.MustStart(t)
	cl.c.MustStart(t)
	pgtest.WaitFor(t, "streaming", func() bool {
		return a.SQL(t, "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'") == "2"
	})
	cl.oldFiles = files(t, cl.b)
	return cl
}

func TestUpgrade(t *testing.T) {
	t.Parallel()
	cl := newCluster(t)
	part(t, "a rehearsal under load changes nothing", cl.rehearse)
	part(t, "a killed pg_upgrade is reverted", cl.killUpgrade)
	part(t, "the primary is converted", cl.convert)
	part(t, "pg_upgrade is not run on a standby", cl.rejectStandbyConversion)
	part(t, "a standby that stopped early is rejected", cl.rejectEarlyStandby)
	part(t, "a wrong bundle is rejected", cl.rejectBundle)
	part(t, "a killed Link or Revert can be reverted", cl.killLink)
	part(t, "the standby is linked", cl.link)
	part(t, "a failed start can be reverted", cl.failStart)
	cl.a, cl.b = onVersion(t, cl.a, cl.to), onVersion(t, cl.b, cl.to)
	part(t, "the new servers have the data", cl.start)
	part(t, "extensions and statistics are updated", cl.finish)
	part(t, "a standby that was set aside is cloned", cl.cloneEarlyStandby)
	part(t, "the old files are removed", cl.cleanUp)
	part(t, "a rollback keeps the upgraded data", cl.abandon)
}

func (cl *cluster) rehearse(t *testing.T) {
	h, before := upgrade.New(cl.a.Data), files(t, cl.a)
	for _, n := range []*pgtest.Node{cl.a, cl.b} {
		if found := upgrade.New(n.Data).Check(t.Context(), cl.to, n.Sessions.ConnectTo); len(found.Problems)+len(found.Warnings) > 0 {
			t.Errorf("Check on %s returned %+v, want no findings", n.Config.Name, found)
		}
	}
	// The copy must replay changes to tables whose data it lacks.
	connect := func(ctx context.Context, database string) (*pgx.Conn, error) {
		exec(t, cl.a, "UPDATE public.near SET s = 'x' WHERE i % 100 = 0", "VACUUM public.near")
		return cl.a.Sessions.ConnectTo(ctx, database)
	}
	cl.a.OnFailpoint = func(name string) {
		if name == "rehearsal: pg_upgrade begins" {
			var stat syscall.Stat_t
			table := cl.a.SQL(t, "SELECT pg_relation_filepath('public.near')")
			must(t, syscall.Stat(filepath.Join(cl.a.DataDir()+".ram-rehearsal", "data", table), &stat))
			if stat.Blocks*512 > stat.Size/2 {
				t.Errorf("the copy has %d of the table's %d bytes", stat.Blocks*512, stat.Size)
			}
		}
	}
	defer func() { cl.a.OnFailpoint = nil }()
	r, err := h.Rehearse(t.Context(), cl.to, connect, func(string) {})
	if err != nil || r.Pause == 0 {
		t.Fatalf("Rehearse returned %+v, %v; want an estimate of the pause", r, err)
	}
	wantText(t, r.Warnings, "the defaults of these parameters change")
	if len(r.Suspects) > 0 {
		t.Errorf("got the suspects %v, want none", r.Suspects)
	}
	wantText(t, r.Updates, "updates extension amcheck from version 1.2 to ", "in database postgres, and keeps the privileges")
	wantText(t, r.Updates, "updates extension pg_stat_statements from version ", "and keeps the privileges")
	wantFiles(t, cl.a, before...)
	wantSQL(t, cl.a, "SELECT count(*) FROM public.far", "1000")
}

// killUpgrade kills ramd while pg_upgrade has a server running on the old data directory.
func (cl *cluster) killUpgrade(t *testing.T) {
	h, before := upgrade.New(cl.a.Data), files(t, cl.a)
	// Standby c stops cleanly at this checkpoint, and so misses the last one.
	checkpoint := stop(t, cl.a)
	pgtest.WaitFor(t, "replay", func() bool { return pgtest.Probe(t, cl.c).ReplayLSN > checkpoint })
	stop(t, cl.c)
	// A fake pg_dumpall blocks pg_upgrade while the old server is running.
	stuck := cl.to
	stuck.Binaries.Dir = filepath.Join(cl.a.Dir, "bin")
	must(t, os.Mkdir(stuck.Binaries.Dir, 0o755))
	programs, _ := filepath.Glob(filepath.Join(cl.to.Binaries.Dir, "*"))
	for _, path := range programs {
		must(t, os.Symlink(path, stuck.Binaries.Path(filepath.Base(path))))
	}
	reached := filepath.Join(cl.a.SocketDir(), "reached")
	pgtest.Replace(t, stuck.Binaries.Path("pg_dumpall"), fmt.Appendf(nil, `#!/bin/sh
[ "$1" != -V ] || exec %s -V
touch %s
while [ -e %s/postmaster.pid ]; do sleep 0.1; done
exit 1
`, cl.to.Binaries.Path("pg_dumpall"), reached, cl.a.DataDir()))
	ramd := pgtest.StartRamd(t, pgtest.RamdTask{Config: cl.a.Plain(), Upgrade: &pgtest.UpgradeTask{Method: "Convert", To: stuck}})
	pgtest.WaitFor(t, "pg_upgrade to dump the schema", func() bool { _, err := os.Stat(reached); return err == nil })
	must(t, ramd.Process.Kill())
	_ = ramd.Wait()
	if guard.Postmaster(cl.a.DataDir()) == 0 {
		t.Fatal("pg_upgrade has no server running")
	}
	if conn, err := net.Dial("tcp", fmt.Sprint("127.0.0.1:", cl.a.Config.Port)); err == nil {
		conn.Close()
		t.Error("clients can reach the server of pg_upgrade")
	}
	wantProgress(t, cl.a, pg.UpgradeIncomplete)
	must(t, h.Revert(t.Context()))
	wantFiles(t, cl.a, before...)
	cl.a.MustStart(t)
	wantSQL(t, cl.a, "SELECT count(*) FROM public.scratch", "1") // crash recovery would have emptied it
}

func (cl *cluster) convert(t *testing.T) {
	h := upgrade.New(cl.a.Data)
	must(t, h.Prepare(t.Context(), cl.to, cl.a.Sessions.ConnectTo))
	cl.a.AwaitSenders(t, 1)
	exec(t, cl.a, "DELETE FROM public.far WHERE i % 3 = 0")
	cl.digest = cl.a.SQL(t, digest)
	checkpoint := stop(t, cl.a)
	pgtest.WaitFor(t, "replay", func() bool { return pgtest.Probe(t, cl.b).ReplayLSN > checkpoint })
	if got := stop(t, cl.b); got != checkpoint || got == 0 {
		t.Fatalf("the standby stopped at %s, and the primary at %s", got, checkpoint)
	}
	// The private servers must neither archive WAL nor discard it.
	archived := filepath.Join(cl.a.SocketDir(), "archived")
	config, err := cl.a.Data.Conf.Read()
	config.Managed += "archive_mode = always\n"
	config.Auto = "archive_command = 'touch " + archived + "'\n"
	must(t, errors.Join(err, cl.a.Data.Conf.Write(config)))
	ready := filepath.Join(cl.a.Dir, "wal", "archive_status", "00000009.history.ready")
	must(t, errors.Join(cl.a.SystemUser().WriteFile(ready, nil),
		cl.a.SystemUser().WriteFile(filepath.Join(cl.a.Dir, "wal", "00000009.history"), nil)))

	// A standby begins to read the bundle while it is still empty.
	var early errgroup.Group
	var streamed []byte
	cl.a.OnFailpoint = func(name string) {
		if name != "bundle begun" {
			return
		}
		bundle, err := h.OpenBundle(t.Context(), attempt)
		must(t, err)
		early.Go(func() (err error) {
			streamed, err = io.ReadAll(bundle)
			return errors.Join(err, bundle.Close())
		})
	}
	must(t, h.Convert(t.Context(), cl.to))
	must(t, early.Wait())
	if _, err := os.Stat(archived); err == nil {
		t.Error("a server of pg_upgrade has archived WAL")
	}
	if got := wantProgress(t, cl.a, pg.UpgradeConverted); got.Started || got.Checkpoint != checkpoint {
		t.Errorf("the state is %+v, want not started, with the shutdown checkpoint", got)
	}
	control, err := onVersion(t, cl.a, cl.to).Data.Control.Read(t.Context())
	if err != nil || control.ChecksumVersion == 0 || control.SegmentSize != 4*pg.MB || control.Settings["wal_level"] != "logical" {
		t.Errorf("the control file is %+v, %v; want checksums, 4MB segments and wal_level = logical", control, err)
	}
	var whole []byte
	if cl.bundle, whole = saveBundle(t, cl.a); !bytes.Equal(streamed, whole) {
		t.Errorf("an early reader got %d bytes that differ from the bundle's %d", len(streamed), len(whole))
	}
}

func (cl *cluster) rejectStandbyConversion(t *testing.T) {
	h := upgrade.New(cl.c.Data)
	before := wantProgress(t, cl.c, pg.UpgradeStopped)
	wantText(t, []string{fmt.Sprint(h.Convert(t.Context(), cl.to))}, "is that of a standby")
	_, err := h.OpenBundle(t.Context(), attempt)
	wantText(t, []string{fmt.Sprint(err)}, "has failed on this node")
	must(t, h.Revert(t.Context()))
	must(t, h.RecordStop(t.Context(), attempt))
	if after := wantProgress(t, cl.c, pg.UpgradeStopped); after.Checkpoint != before.Checkpoint {
		t.Errorf("a server has run: the checkpoint has moved from %s to %s", before.Checkpoint, after.Checkpoint)
	}
}

func (cl *cluster) linkTask() *pgtest.UpgradeTask {
	return &pgtest.UpgradeTask{Method: "Link", To: cl.to, Bundle: cl.bundle}
}

// revertLink reverts the link of standby b, and prepares it for another.
func (cl *cluster) revertLink(t *testing.T) {
	t.Helper()
	h := upgrade.New(cl.b.Data)
	must(t, h.Revert(t.Context()))
	wantProgress(t, cl.b, "")
	must(t, h.RecordStop(t.Context(), attempt))
	wantFiles(t, cl.b, slices.Insert(slices.Clone(cl.oldFiles), 1, "data.ram-upgrade")...)
}

func (cl *cluster) rejectEarlyStandby(t *testing.T) {
	pgtest.WantError(t, cl.linkTask().Run(t.Context(), cl.c.Instance), upgrade.ErrOtherCheckpoint)
	must(t, upgrade.New(cl.c.Data).Revert(t.Context()))
}

func (cl *cluster) rejectBundle(t *testing.T) {
	whole, err := os.ReadFile(cl.bundle)
	must(t, err)
	damaged := bytes.Clone(whole)
	damaged[len(damaged)/2] ^= 1
	for _, c := range []struct {
		bundle []byte
		id     pg.SystemID
		want   string
	}{
		{whole[:len(whole)/2], 0, "unpack the bundle"},
		{damaged, 0, "unpack the bundle"},
		{whole, 42, "belongs to another cluster"},
	} {
		open := func(context.Context) (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(c.bundle)), nil }
		err := upgrade.New(cl.b.Data).Link(t.Context(), upgrade.LinkOptions{To: cl.to, SystemID: c.id, Open: open})
		wantText(t, []string{fmt.Sprint(err)}, c.want)
		wantText(t, []string{wantProgress(t, cl.b, pg.UpgradeIncomplete).Failure}, c.want)
		cl.revertLink(t)
	}
}

func (cl *cluster) killLink(t *testing.T) {
	for _, step := range []string{"upgrade incomplete", "upgraded directory built", "old version aside", "new version in place"} {
		pgtest.DieAt(t, pgtest.RamdTask{Config: cl.b.Plain(), Upgrade: cl.linkTask(), DieAt: step})
		wantProgress(t, cl.b, pg.UpgradeIncomplete)
		cl.revertLink(t)
	}
	for _, step := range []string{"upgrade incomplete", "new version aside", "old version in place", "upgrade files removed"} {
		must(t, cl.linkTask().Run(t.Context(), cl.b.Instance))
		pgtest.DieAt(t, pgtest.RamdTask{Config: cl.b.Plain(), Upgrade: &pgtest.UpgradeTask{Method: "Revert"}, DieAt: step})
		wantProgress(t, cl.b, pg.UpgradeIncomplete)
		cl.revertLink(t)
	}
}

func (cl *cluster) link(t *testing.T) {
	oldControl := filepath.Join(cl.b.DataDir()+".ram-old-version", "global", "pg_control")
	must(t, cl.linkTask().Run(t.Context(), cl.b.Instance))
	if _, err := os.Stat(oldControl); err == nil {
		t.Error("a server could start on the old data directory")
	}
	data, primary := pgtest.Inspect(t, onVersion(t, cl.b, cl.to)), pgtest.Inspect(t, onVersion(t, cl.a, cl.to))
	if data.WasPrimary() || !data.Standby || data.Generation != 2 || data.SystemID != primary.SystemID || !primary.WasPrimary() {
		t.Errorf("the standby has %+v, and the primary %+v", data, primary)
	}
	_, relayed := saveBundle(t, cl.b)
	if _, original := saveBundle(t, cl.a); !bytes.Equal(relayed, original) {
		t.Error("the standby's bundle differs from the primary's")
	}
}

func (cl *cluster) failStart(t *testing.T) {
	a := onVersion(t, cl.a, cl.to)
	a.Write(t, pgtest.Files("shared_preload_libraries = 'missing'"))
	if err := a.Process.Start(t.Context(), instance.StartOptions{}); err == nil {
		t.Fatal("the server has started")
	}
	if wantProgress(t, a, pg.UpgradeConverted).Started {
		t.Error("the server counts as started")
	}
	wantText(t, []string{fmt.Sprint(upgrade.New(a.Data).CleanUp())}, "is kept until")
}

func (cl *cluster) start(t *testing.T) {
	cl.a.Write(t, pgtest.Files())
	cl.a.MustStart(t)
	must(t, cl.a.Slots.CreateSlot(t.Context(), "ram_b"))
	cl.b.MustStart(t)
	exec(t, cl.a, "CREATE TABLE public.new TABLESPACE space AS SELECT 1", "INSERT INTO public.scratch DEFAULT VALUES")
	end := pgtest.Probe(t, cl.a).LSN
	pgtest.WaitFor(t, "replay", func() bool { return pgtest.Probe(t, cl.b).ReplayLSN >= end })
	for _, n := range []*pgtest.Node{cl.a, cl.b} {
		wantSQL(t, n, digest, cl.digest)
		exec(t, n, "SELECT public.bt_index_check('public.near_pkey', true)::text",
			"SELECT public.bt_index_check('public.far_i_idx', true)::text")
		if wal := datadir.LinkedWAL(n.SystemUser(), n.DataDir()); filepath.Dir(wal) != n.Dir {
			t.Errorf("the WAL of %s is in %q, want it outside the data directory", n.Config.Name, wal)
		}
	}
	wantSQL(t, cl.a, "SELECT max(i) || '/' || count(*) FROM public.scratch", "2/2")
	cl.b.MustStop(t)
	pgtest.WantError(t, upgrade.New(cl.b.Data).Revert(t.Context()), upgrade.ErrStarted)
	cl.b.MustStart(t)
}

func (cl *cluster) finish(t *testing.T) {
	const updated = "SELECT installed_version = default_version FROM pg_available_extensions WHERE name = 'amcheck'"
	exec(t, cl.a, "DELETE FROM pg_statistic WHERE starelid >= 16384")
	for _, pinned := range []bool{true, false} {
		failed, err := upgrade.Finish(t.Context(), cl.a.Sessions.ConnectTo, func(string, string) bool { return pinned })
		must(t, errors.Join(append(failed, err)...))
		wantSQL(t, cl.a, updated, fmt.Sprint(!pinned))
		wantSQL(t, cl.a, "SELECT array_length(histogram_bounds, 1) FROM pg_stats WHERE tablename = 'near' AND attname = 'i'", "101")
		wantSQL(t, cl.a, "SELECT has_table_privilege('public', 'public.pg_stat_statements', 'SELECT')", "false")
		wantSQL(t, cl.a, "SELECT has_table_privilege('watcher', 'public.pg_stat_statements', 'SELECT')", "true")
		wantSQL(t, cl.a, "SELECT has_function_privilege('watcher', 'public.pg_stat_statements_reset'::regproc, 'EXECUTE')", "true")
		wantSQL(t, cl.a, "SELECT relowner::regrole::text FROM pg_class WHERE relname = 'pg_stat_statements'", "postgres")
	}
}

func (cl *cluster) cloneEarlyStandby(t *testing.T) {
	moveWAL(t, cl.c)
	must(t, upgrade.New(cl.c.Data).SetAside(attempt))
	cl.c = onVersion(t, cl.c, cl.to)
	must(t, cl.a.Slots.CreateSlot(t.Context(), "ram_c"))
	o := pgtest.CloneOptions(t, cl.a)
	o.Slot, o.Files = "ram_c", pgtest.StandbyFiles(cl.a, "ram_c")
	must(t, cl.c.Clone(t.Context(), o))
	must(t, upgrade.New(cl.c.Data).CleanUp())
	wantSQL(t, cl.c.MustStart(t), digest, cl.digest)
	wantFiles(t, cl.c, "data", "wal.ram-c-2", fmt.Sprint("PG_", cl.to.Binaries.Major))
}

func (cl *cluster) cleanUp(t *testing.T) {
	for _, step := range []string{"old tablespaces removed", "upgrade files removed"} {
		pgtest.DieAt(t, pgtest.RamdTask{Config: cl.b.Plain(), Upgrade: &pgtest.UpgradeTask{Method: "CleanUp"}, DieAt: step})
		wantProgress(t, cl.b, pg.UpgradeConverted)
	}
	must(t, upgrade.New(cl.b.Data).CleanUp())
	wantFiles(t, cl.b, "data", "wal.ram-b-2", fmt.Sprint("PG_", cl.to.Binaries.Major))
	pgtest.NoLeftovers(t, cl.b)
	pgtest.Promote(t, cl.b)
	wantSQL(t, cl.b, digest, cl.digest)
	wantSQL(t, cl.b, "SELECT count(*) FROM public.scratch", "0")
}

func (cl *cluster) abandon(t *testing.T) {
	cl.a.MustStop(t)
	must(t, upgrade.New(cl.a.Data).Abandon(t.Context(), pgtest.Major(t), "rolled back"))
	wantProgress(t, cl.a, "")
	kept, err := cl.a.Data.Kept.List()
	if err != nil || len(kept) != 1 || pgtest.Inspect(t, cl.a).State != pg.DirAbsent {
		t.Fatalf("Kept returned %+v, %v; want one entry, and no data directory", kept, err)
	}
	wantFiles(t, cl.a, filepath.Base(kept[0].Path), "wal.ram-a-1")
	must(t, os.Rename(kept[0].Path, cl.a.DataDir()))
	wantSQL(t, cl.a.MustStart(t), digest, cl.digest)
	wantSQL(t, cl.a, "SELECT count(*) FROM public.new", "1")
}

func TestAConfigurationThatTheNewVersionRejectsIsFound(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	t.Parallel()
	n := pgtest.StartPrimary(t, "track_commit_timestamp = on")
	h := upgrade.New(n.Data)
	// As for standard_conforming_strings = off on version 19, PostgreSQL's message does not name the parameter.
	to := targetFor(t, pgtest.Major(t), map[string]string{"timezone": "UTC", "bonjour": "on"})
	found := h.Check(t.Context(), to, n.Sessions.ConnectTo)
	wantText(t, found.Problems, "rejects the value of bonjour (LOG: Bonjour is not supported by this build)")
	wantText(t, found.Warnings, "discards the commit timestamps")

	to.Settings, to.HBA = map[string]string{"max_slot_wal_keep_size": "1GB"}, []string{"host all all all no_such"}
	_, err := h.Rehearse(t.Context(), to, n.Sessions.ConnectTo, func(string) {})
	pgtest.WantError(t, err, nil, "run the upgraded copy", "no_such")
}

// Prepare is not called, as if the server had been down before the upgrade.
func TestUpgradeOfStoppedServerWithoutChecksums(t *testing.T) {
	t.Parallel()
	settings := map[string]string{"wal_level": "logical", "max_slot_wal_keep_size": "1GB"}
	n := pgtest.New(t, "a", pgtest.WithVersion(t, 17))
	to := targetFor(t, 17, settings)
	must(t, n.Init(t.Context(), datadir.InitOptions{Generation: 1, Locale: "C", Files: pgtest.Files("wal_level = logical")}))
	must(t, n.Programs.Run(t.Context(), program.Command{Program: "pg_checksums", Args: []string{"--disable", n.DataDir()}}))
	exec(t, n.MustStart(t), "CREATE TABLE public.t AS SELECT 1",
		"SELECT pg_create_logical_replication_slot('events', 'test_decoding')::text")
	h := upgrade.New(n.Data)
	wantText(t, h.Check(t.Context(), to, n.Sessions.ConnectTo).Problems, "slot events has no consumer")
	stop(t, n)
	must(t, h.Convert(t.Context(), to))
	n = onVersion(t, n, to).MustStart(t)
	wantSQL(t, n, "SELECT concat_ws(' ', current_setting('data_checksums'), slot_name, (TABLE public.t)) FROM pg_replication_slots",
		"off events 1")
}

// An operator can start the new directory although ramd has died before it recorded the conversion. Both directories share
// their relation files, so the old one must never return.
func TestAnInterruptedConversionIsNotRevertedAfterAManualStart(t *testing.T) {
	t.Parallel()
	n := pgtest.New(t, "a")
	to := targetFor(t, pgtest.Major(t), nil)
	must(t, n.Init(t.Context(), datadir.InitOptions{Generation: 1, Locale: "C", Files: pgtest.Files()}))
	exec(t, n.MustStart(t), "CREATE TABLE public.t AS SELECT 1")
	stop(t, n)
	convert := &pgtest.UpgradeTask{Method: "Convert", To: to}
	pgtest.DieAt(t, pgtest.RamdTask{Config: n.Plain(), Upgrade: convert, DieAt: "new version in place"})
	wantProgress(t, n, pg.UpgradeIncomplete)

	n = onVersion(t, n, to).MustStart(t)
	exec(t, n, "DELETE FROM public.t")
	n.MustStop(t)
	wantNoWayBack := func(when string) {
		t.Helper()
		pgtest.WantError(t, upgrade.New(n.Data).Revert(t.Context()), upgrade.ErrStarted)
		if !wantProgress(t, n, pg.UpgradeConverted).Started {
			t.Errorf("%s, the server does not count as started", when)
		}
	}
	wantNoWayBack("after the start")

	must(t, os.Mkdir(n.DataDir()+".ram-upgrade/data", 0o700))
	wantNoWayBack("with a directory at the place of the conversion")
	must(t, os.Remove(n.DataDir()+".ram-upgrade/data"))

	must(t, os.RemoveAll(n.DataDir()))
	wantNoWayBack("without the new directory")

	// The old directory is now the only copy on this host (S7).
	abandon := func() error { return upgrade.New(n.Data).Abandon(t.Context(), pgtest.Major(t), "rolled back") }
	if err := abandon(); err == nil {
		t.Error("Abandon has succeeded without a new directory to keep")
	}
	must(t, os.Rename(n.DataDir()+".ram-old-version", n.DataDir()+".saved"))
	must(t, abandon())
	wantProgress(t, n, "")
}

func TestRevertWaitsForDirectoriesThatWereMovedAway(t *testing.T) {
	t.Parallel()
	n := pgtest.New(t, "a")
	must(t, n.Init(t.Context(), datadir.InitOptions{Generation: 1, Locale: "C", Files: pgtest.Files()}))
	exec(t, n.MustStart(t), "CREATE TABLE public.t AS SELECT 1")
	stop(t, n)
	host := upgrade.New(n.Data)
	must(t, host.Convert(t.Context(), targetFor(t, pgtest.Major(t), nil)))

	for _, dir := range []string{n.DataDir(), n.DataDir() + ".ram-old-version"} {
		must(t, os.Rename(dir, n.DataDir()+".saved"))
		if err := host.Revert(t.Context()); err == nil {
			t.Fatalf("Revert has succeeded without %s", dir)
		}
		must(t, os.Rename(n.DataDir()+".saved", dir))
		if wantProgress(t, n, pg.UpgradeConverted).Started {
			t.Fatalf("the failure without %s has changed the data directory", dir)
		}
	}
	must(t, host.Revert(t.Context()))
	wantSQL(t, n.MustStart(t), "TABLE public.t", "1")
}

// The standbys link files that they had before pg_upgrade ran, so they would lack any row that it added.
func TestUpgradeFiresNoLoginTriggers(t *testing.T) {
	t.Parallel()
	to := targetFor(t, 17, nil)
	n := pgtest.StartPrimaryOf(t, 17)
	exec(t, n, "CREATE TABLE public.logins (at timestamptz)",
		"CREATE FUNCTION public.record() RETURNS event_trigger LANGUAGE plpgsql "+
			"AS 'BEGIN INSERT INTO public.logins VALUES (now()); END'",
		"CREATE EVENT TRIGGER record ON login EXECUTE FUNCTION public.record()",
		"ALTER DATABASE postgres SET event_triggers = on")
	stop(t, n)
	must(t, upgrade.New(n.Data).Convert(t.Context(), to))
	n = onVersion(t, n, to).MustStart(t)
	wantSQL(t, n, "SELECT count(*) FROM public.logins", "0")
	wantSQL(t, n, "SELECT evtenabled::text FROM pg_event_trigger", "O")
}

// No step may depend on the form of the host's address. See https://github.com/zalando/spilo/issues/874.
func TestUpgradeOnIPv6Host(t *testing.T) {
	t.Parallel()
	to := targetFor(t, pgtest.Major(t), nil)
	listener, err := net.Listen("tcp", "[::1]:0")
	if err != nil {
		t.Skipf("optional: this host has no IPv6: %v", err)
	}
	listener.Close()
	n := pgtest.New(t, "a", func(c *instance.Config) { c.Host = "::1" })
	must(t, n.Init(t.Context(), datadir.InitOptions{Generation: 1, Files: pgtest.Files("listen_addresses = '::1'")}))
	exec(t, n.MustStart(t), "CREATE TABLE public.t AS SELECT 1")
	h := upgrade.New(n.Data)
	if found := h.Check(t.Context(), to, n.Sessions.ConnectTo); len(found.Problems) > 0 {
		t.Errorf("got problems %q, want none", found.Problems)
	}
	stop(t, n)
	must(t, h.Convert(t.Context(), to))
	n = onVersion(t, n, to).MustStart(t)
	wantSQL(t, n, "SELECT current_setting('listen_addresses') || ' ' || (TABLE public.t)", "::1 1")
}
