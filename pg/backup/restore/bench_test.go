package restore

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/take"
	"github.com/ramhq/ram/pg/pgtest/benchmark"
)

// BenchmarkFetch compares ram with pgBackRest, and with tar on the files of pg_basebackup. They restore a
// backup of a pgbench database with the scale RAM_BENCH_SCALE (15 MB per unit, 40 by default; 135 is
// 2 GB). It reports the rate, the CPU time, the memory and the size. All flush the files to disk. The
// backups are compressed with zstd at level 1 or a comparable level.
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
	p := benchmark.PgBackRest{Server: s}
	from := benchmark.TempDir(b)
	p.Prepare(b, from)
	benchmark.MustRun(b, p.Backup(b, from, "--compress-level="+level))
	return benchmark.Candidate{Name: "pgbackrest/zst-" + level, Command: func(b *testing.B, dir string) *exec.Cmd {
		return p.Restore(b, from, dir)
	}}
}

// benchBackup takes a backup.
func benchBackup(b *testing.B, s *benchmark.Server, compression string) fetchRequest {
	b.Helper()
	id, err := pg.ParseSystemID(s.SystemID(b))
	if err != nil {
		b.Fatal(err)
	}
	e := fetchRequest{Repository: benchmark.Repository(b, benchmark.TempDir(b), compression), UID: -1, GID: -1}
	if account := benchmark.Account(b); account != nil {
		e.UID, e.GID = int(account.Uid), int(account.Gid)
	}
	r, err := backup.Open(b.Context(), e.Repository)
	if err != nil {
		b.Fatal(err)
	}
	defer r.Close()
	e.Entry, err = take.Take(b.Context(), take.Options{
		Repository: r, Conninfo: pg.Conninfo{"host": benchmark.Address, "port": "5432", "user": "postgres"}, ID: testID, SystemID: id, Logger: zerolog.Nop(),
	})
	if err != nil {
		b.Fatal(err)
	}
	return e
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
