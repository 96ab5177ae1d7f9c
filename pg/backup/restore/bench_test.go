package restore

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/take"
	"github.com/ramhq/ram/pg/pgtest/benchmark"
)

// BenchmarkFetch compares ram with pgBackRest, and with tar on the output of pg_basebackup. Each restores a backup of a
// pgbench database with the scale RAM_BENCH_SCALE (15 MB per unit, 40 by default; 135 is 2 GB), and flushes the files
// to disk. The benchmark reports the rate, the CPU time, the memory and the size. The backups are compressed with zstd
// at level 1 or a comparable level.
func BenchmarkFetch(b *testing.B) {
	s := benchmark.StartServer(b, benchmark.IntFromEnv("RAM_BENCH_SCALE", 40))
	c := benchmark.Comparison{Size: s.Size(b), Reference: "pgbackrest/zst-1"}
	candidates := []benchmark.Candidate{{Name: "ram/zstd", Command: fetchCommand(benchBackup(b, s, "zstd"))}, {Name: "ram/none", Command: fetchCommand(benchBackup(b, s, "none"))}}
	if benchmark.FindPgBackRest(b) {
		candidates = append(candidates, pgBackRest(b, s, "1"), pgBackRest(b, s, "3"))
	}
	tar := benchmark.TempDir(b)
	benchmark.MustRun(b, benchmark.PgBaseBackup(b, s, tar, "client-zstd:level=1,workers=2"))
	candidates = append(candidates, benchmark.Candidate{Name: "pg_basebackup/zstd+tar", Command: func(b *testing.B, dir string) *exec.Cmd {
		return benchmark.CommandAsPostgres(b, "sh", "-c", `zstd -qdc "$1"/base.tar.zst | tar -xf - -C "$2" && sync -f "$2"`, "sh", tar, dir)
	}})
	c.Run(b, candidates)
}

func pgBackRest(b *testing.B, s *benchmark.Server, level string) benchmark.Candidate {
	b.Helper()
	p := s.PgBackRest()
	from := benchmark.TempDir(b)
	p.Prepare(b, from)
	benchmark.MustRun(b, p.Backup(b, from, "--compress-level="+level))
	return benchmark.Candidate{Name: "pgbackrest/zst-" + level, Command: func(b *testing.B, dir string) *exec.Cmd {
		return p.Restore(b, from, dir)
	}}
}

// BenchmarkIncremental takes a full backup of a pgbench database, and then thirty incremental backups that compare
// pages. Before each incremental backup, it updates one row in a random 1 % of the pages. It reports the duration and
// size of the backups. It also compares the restore of the thirtieth backup with the restore of a full backup of the
// same data.
func BenchmarkIncremental(b *testing.B) {
	scale := benchmark.IntFromEnv("RAM_BENCH_SCALE", 40)
	s := benchmark.StartServer(b, scale, "autovacuum=off")
	psql := func(statement string) {
		benchmark.MustRun(b, benchmark.Program(b, "psql", "-h", s.Dir, "-U", "postgres", "-qc", statement, "postgres"))
	}
	// Leave free space in every page, so that an update changes only one page. By default pgbench fills them.
	s.Pgbench(b, "-i", "-q", "-s", strconv.Itoa(scale), "--fillfactor=95")
	last := benchBackup(b, s, "zstd")
	full := last.Entry
	var added, took []float64
	for n := range 30 {
		psql(fmt.Sprintf(`UPDATE pgbench_accounts SET abalance = abalance + 1 WHERE ctid = ANY (ARRAY(
			SELECT format('(%%s,%d)', floor(random() * pg_relation_size('pgbench_accounts') / 8192))::tid
			FROM generate_series(1, pg_database_size('postgres') / 8192 / 100)))`, n+1))
		psql("CHECKPOINT")
		last.Entry = last.take(b, s, fmt.Sprintf("20260103T0200%02dZ-bench", n), new(last.Entry))
		added = append(added, float64(last.Entry.Added)/float64(full.Added))
		took = append(took, last.Entry.Finished.Sub(last.Entry.Started).Seconds())
	}
	b.Run("backup", func(b *testing.B) {
		b.ReportMetric(0, "ns/op")
		b.ReportMetric(float64(full.Added)/1e6, "full-MB")
		b.ReportMetric(full.Finished.Sub(full.Started).Seconds(), "full-s")
		b.ReportMetric(slices.Sorted(slices.Values(took))[len(took)/2], "incremental-s")
		b.ReportMetric(added[0], "first-of-full")
		b.ReportMetric(slices.Max(added), "largest-of-full")
		b.ReportMetric(float64(last.Entry.Stored)/float64(full.Added), "needed-of-full")
	})
	benchmark.Comparison{Size: s.Size(b), Reference: "restore-full"}.Run(b, []benchmark.Candidate{
		{Name: "restore-full", Command: fetchCommand(benchBackup(b, s, "zstd"))},
		{Name: "restore-thirtieth", Command: fetchCommand(last)},
	})
}

// benchBackup takes a full backup in a new repository.
func benchBackup(b *testing.B, s *benchmark.Server, compression string) fetchRequest {
	b.Helper()
	e := fetchRequest{Repository: benchmark.Repository(b, benchmark.TempDir(b), compression), UID: -1, GID: -1}
	if account := benchmark.Account(b); account != nil {
		e.UID, e.GID = int(account.Uid), int(account.Gid)
	}
	e.Entry = e.take(b, s, testID, nil)
	return e
}

// take takes a backup in the repository of the request.
func (e fetchRequest) take(b *testing.B, s *benchmark.Server, id string, parent *backup.Entry) backup.Entry {
	b.Helper()
	system, err := pg.ParseSystemID(s.SystemID(b))
	if err != nil {
		b.Fatal(err)
	}
	r, err := backup.Open(b.Context(), e.Repository)
	if err != nil {
		b.Fatal(err)
	}
	defer r.Close()
	entry, err := take.Take(b.Context(), take.Options{
		Repository: r, Workers: 2,
		Connect: func(ctx context.Context) (*pgx.Conn, error) {
			return pgx.Connect(ctx, "port=5432 user=postgres host="+benchmark.Address)
		},
		ID: id, Parent: parent, SystemID: system, Logger: zerolog.Nop(),
	})
	if err != nil {
		b.Fatal(err)
	}
	return entry
}

// fetchRequest is sent to a subprocess that fetches a backup, so that its resource use can be measured.
type fetchRequest struct {
	Repository backup.Config
	Entry      backup.Entry
	Dir        string
	UID, GID   int
}

// fetchCommand returns the command of a benchmark that fetches a backup.
func fetchCommand(e fetchRequest) func(*testing.B, string) *exec.Cmd {
	return func(b *testing.B, dir string) *exec.Cmd {
		e.Dir = filepath.Join(dir, "data")
		text, err := json.Marshal(e)
		if err != nil {
			b.Fatal(err)
		}
		cmd := exec.Command(os.Args[0])
		cmd.Env = append(os.Environ(), roleVariable+"=fetcher")
		cmd.Stdin = bytes.NewReader(text)
		return cmd
	}
}

func (e fetchRequest) fetch(ctx context.Context) error {
	r, err := backup.Open(ctx, e.Repository)
	if err != nil {
		return err
	}
	defer r.Close()
	return Fetch(ctx, Options{Repository: r, Entry: e.Entry, Dir: e.Dir, User: userOf(e.UID, e.GID), Logger: zerolog.Nop()})
}

// fetchRequested fetches the backup that the standard input describes, and returns the exit code.
func fetchRequested() int {
	var e fetchRequest
	err := json.NewDecoder(os.Stdin).Decode(&e)
	if err == nil {
		err = e.fetch(context.Background())
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return 0
}

// BenchmarkFetchInProcess restores in this process, for profiling.
func BenchmarkFetchInProcess(b *testing.B) {
	e := benchBackup(b, benchmark.StartServer(b, benchmark.IntFromEnv("RAM_BENCH_SCALE", 40)), "zstd")
	parent := benchmark.TempDir(b)
	b.SetBytes(e.Entry.Size)
	for b.Loop() {
		e.Dir = filepath.Join(parent, "data")
		if err := e.fetch(b.Context()); err != nil {
			b.Fatal(err)
		}
		if err := os.RemoveAll(e.Dir); err != nil {
			b.Fatal(err)
		}
	}
}
