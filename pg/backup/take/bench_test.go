package take

import (
	"os/exec"
	"runtime"
	"testing"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/pgtest/benchmark"
)

// BenchmarkTake compares ram with pgBackRest and pg_basebackup. Each backs up a pgbench database with the scale
// RAM_BENCH_SCALE (15 MB per unit, 40 by default; 135 is 2 GB). The benchmark reports the rate, the CPU time of client
// and server, the memory of all processes except the server, and the size of the backup. The other tools use zstd at
// level 1, which is comparable to ram's level; pgBackRest also runs at its default level 3.
func BenchmarkTake(b *testing.B) {
	s := benchServer(b)
	c := benchmark.Comparison{Size: s.Size(b), Reference: "pgbackrest/zst-1", ServerCPU: s.CPU}
	candidates := []benchmark.Candidate{ram(s, "zstd"), ram(s, "none")}
	if benchmark.FindPgBackRest(b) {
		candidates = append(candidates, pgBackRest(s, "pgbackrest/zst-1", "--compress-level=1"), pgBackRest(s, "pgbackrest/zst-3"))
	}
	for _, compress := range []string{"client-zstd:level=1,workers=2", "server-zstd:level=1,workers=2", "none"} {
		candidates = append(candidates, benchmark.Candidate{Name: "pg_basebackup/" + compress, Command: func(b *testing.B, dir string) *exec.Cmd {
			return benchmark.PgBaseBackup(b, s, dir, compress)
		}})
	}
	c.Run(b, candidates)
}

// benchServer starts a server with a pgbench database.
func benchServer(b *testing.B) *benchmark.Server {
	b.Helper()
	return benchmark.StartServer(b, benchmark.IntFromEnv("RAM_BENCH_SCALE", 40))
}

// ram takes backups in a subprocess, so that its memory use can be measured.
func ram(s *benchmark.Server, compression string) benchmark.Candidate {
	return benchmark.Candidate{Name: "ram/" + compression, Command: func(b *testing.B, dir string) *exec.Cmd {
		return backupCommand(b, backupRequest{
			Repository: benchmark.Repository(b, dir, compression),
			Options:    plainOptions{Conninfo: benchConninfo(), ID: testID, SystemID: benchSystemID(b, s)},
		})
	}}
}

func pgBackRest(s *benchmark.Server, name string, args ...string) benchmark.Candidate {
	return benchmark.Candidate{Name: name, Command: func(b *testing.B, dir string) *exec.Cmd {
		p := s.PgBackRest()
		p.Prepare(b, dir)
		return p.Backup(b, dir, args...)
	}}
}

func benchConninfo() pg.Conninfo {
	return pg.Conninfo{"host": benchmark.Address, "port": "5432", "user": "postgres"}
}

func benchSystemID(b *testing.B, s *benchmark.Server) pg.SystemID {
	b.Helper()
	id, err := pg.ParseSystemID(s.SystemID(b))
	if err != nil {
		b.Fatal(err)
	}
	return id
}

// BenchmarkTakeInProcess takes backups in this process, for profiling.
func BenchmarkTakeInProcess(b *testing.B) {
	s := benchServer(b)
	repository, err := backup.Open(b.Context(), benchmark.Repository(b, benchmark.TempDir(b), "zstd"))
	if err != nil {
		b.Fatal(err)
	}
	defer repository.Close()
	o := Options{
		Repository: repository, Connect: connector(benchConninfo()), ID: testID, SystemID: benchSystemID(b, s),
		Workers: runtime.GOMAXPROCS(0), Logger: zerolog.Nop(),
	}
	var plain pg.Bytes
	for b.Loop() {
		entry, err := Take(b.Context(), o)
		if err != nil {
			b.Fatal(err)
		}
		plain += pg.Bytes(entry.Size)
		if err := repository.DeleteBackup(b.Context(), o.ID); err != nil {
			b.Fatal(err)
		}
	}
	b.ReportMetric(float64(plain)/1e6/b.Elapsed().Seconds(), "MB/s")
}
