package wal

import (
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
)

func TestRecoveryStopsBeforeChangesThatDoNotRollBack(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	t.Parallel()
	s := newServer(t).start(t, "autovacuum=off", "max_prepared_transactions=1", "wal_keep_size=1GB")
	run := func(statements ...string) {
		t.Helper()
		for _, statement := range statements {
			s.sql(t, statement)
		}
	}
	type moment struct {
		time time.Time
		lsn  pg.LSN
	}
	now := func() moment {
		t.Helper()
		micros, err := strconv.ParseInt(s.sql(t, "SELECT (extract(epoch FROM clock_timestamp())::numeric * 1e6)::bigint::text"), 10, 64)
		if err != nil {
			t.Fatal(err)
		}
		lsn, err := pg.ParseLSN(s.sql(t, "SELECT pg_current_wal_insert_lsn()::text"))
		if err != nil {
			t.Fatal(err)
		}
		return moment{time.UnixMicro(micros), lsn}
	}
	const insert, size = "INSERT INTO t VALUES (1)", 1 << 20
	location := filepath.Join(s.dir, "tablespace")
	if err := os.Mkdir(location, 0o700); err != nil {
		t.Fatal(err)
	}
	postgres(t).own(t, location)
	run("CREATE TABLE t (n int)", "CREATE SEQUENCE ids", "CREATE DATABASE shop")
	e := backup.Entry{ID: "test", SystemID: s.systemID(t), Timeline: 1, SegmentSize: size, StopLSN: now().lsn}

	// The target of each case lies between its two lists of statements.
	cases := []struct {
		name           string
		earlier, later []string
		stops          bool
		target, end    moment
	}{
		{name: "an ordinary transaction", earlier: []string{insert}, later: []string{insert}},
		{name: "DROP DATABASE", earlier: []string{insert}, later: []string{"DROP DATABASE shop"}, stops: true},
		{name: "setval", earlier: []string{insert}, later: []string{"SELECT setval('ids', 7)::text"}, stops: true},
		{name: "an earlier setval", earlier: []string{"SELECT setval('ids', 8)::text"}, later: []string{insert}},
		{
			name: "an earlier commit whose record spans segments",
			earlier: []string{
				"BEGIN", "SELECT setval('ids', 9)::text", "CREATE TABLE many (n int)",
				"DO $$ BEGIN FOR i IN 1..300000 LOOP BEGIN INSERT INTO many VALUES (i); EXCEPTION WHEN OTHERS THEN END; END LOOP; END $$",
				"COMMIT",
			},
			later: []string{insert},
		},
		{
			name:    "an earlier prepared transaction",
			earlier: []string{"BEGIN", "SELECT setval('ids', 10)::text", "PREPARE TRANSACTION 'p'"}, later: []string{"COMMIT PREPARED 'p'"},
		},
		{
			name:    "a later prepared transaction",
			earlier: []string{insert}, later: []string{"BEGIN", insert, "PREPARE TRANSACTION 'p'", "COMMIT PREPARED 'p'"}, stops: true,
		},
		{name: "CREATE TABLESPACE", earlier: []string{insert}, later: []string{"CREATE TABLESPACE fast LOCATION '" + location + "'"}, stops: true},
	}
	for i := range cases {
		run(cases[i].earlier...)
		s.switchWAL(t, 2) // the last commit is not in the segment of the target
		cases[i].target = now()
		run(cases[i].later...)
		cases[i].end = now()
	}
	run(insert)
	last := now().lsn
	s.switchWAL(t, 1)

	repo := newRepository(t, e.SystemID)
	r := openRepository(t, repo)
	for n := uint64(e.StopLSN) / size; n <= uint64(last)/size; n++ {
		file := pg.SegmentName(1, n, size)
		content, err := os.ReadFile(filepath.Join(s.wal(), file))
		if err != nil {
			t.Fatal(err)
		}
		storeIn(t, r, file, content)
	}
	window, err := FindRecoveryWindow(t.Context(), r, e)
	if err != nil {
		t.Fatal(err)
	}
	// The segments were stored after all targets. With the other window, they appear to be older than all targets.
	early := window
	early.listing.directories = slices.Clone(window.listing.directories)
	for i, d := range window.listing.directories {
		early.listing.directories[i].Segments = slices.Clone(d.Segments)
		for j := range d.Segments {
			early.listing.directories[i].Segments[j].At = 1
		}
	}
	for _, c := range cases {
		for _, window := range []RecoveryWindow{window, early} {
			stop, err := FindStop(t.Context(), r, e, window, Target{Time: c.target.time})
			if err != nil || (stop != 0) != c.stops || c.stops && (stop < c.target.lsn || stop >= c.end.lsn) {
				t.Errorf("%s: FindStop() = %s, %v; the statements are at %s to %s", c.name, stop, err, c.target.lsn, c.end.lsn)
			}
		}
	}

	create := cases[len(cases)-1]
	chain, err := VerifyChain(t.Context(), r, e, window, Target{}, 0)
	if err != nil || chain.BeforeTablespace.LSN >= create.target.lsn || chain.LastTransaction.LSN < create.target.lsn {
		t.Errorf("the transactions before the tablespace end at %s, and all at %s (%v); it is created after %s",
			chain.BeforeTablespace.LSN, chain.LastTransaction.LSN, err, create.target.lsn)
	}
	for target, want := range map[Target]bool{
		{Time: create.target.time}: false, {LSN: create.target.lsn}: false,
		{Time: create.end.time}: true, {LSN: create.end.lsn}: true, {}: true,
	} {
		if at, err := CreatesTablespace(t.Context(), r, e, window, target); err != nil || (at != 0) != want {
			t.Errorf("CreatesTablespace(%+v) = %s, %v", target, at, err)
		}
	}
}
