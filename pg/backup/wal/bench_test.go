package wal

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/rs/zerolog"
	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/pgtest/benchmark"
	"github.com/ramhq/ram/pg/sysuser"
)

// BenchmarkPush compares ram with pgBackRest's asynchronous archive-push. They archive a backlog of
// RAM_BENCH_SEGMENTS segments (200 by default) of pgbench's WAL, with 16 MB each, to a directory. Like
// PostgreSQL's archiver it runs archive_command for one file after the other, until the last one is
// durable. The memory is that of the process group of the archiver, which includes ramd but not
// pgBackRest's asynchronous process, because that leaves the group.
func BenchmarkPush(b *testing.B) {
	count := benchmark.IntFromEnv("RAM_BENCH_SEGMENTS", 200)
	w := fillBacklog(b, count)
	c := benchmark.Comparison{Size: int64(count) * benchSegment, Reference: "pgbackrest/zst-1"}
	ramd := benchRamd(b)
	candidates := []benchmark.Candidate{{Name: "ram/zstd", Command: func(b *testing.B, home string) *exec.Cmd {
		w.markReady(b)
		claim(b, home, w.id)
		return archiverCommand(b, "ram", w.dir, home, ramd)
	}}}
	if benchmark.FindPgBackRest(b) {
		for _, level := range []string{"1", "3"} {
			candidates = append(candidates, pgBackRest(w, level))
		}
	}
	c.Run(b, candidates)
}

// benchSegment is PostgreSQL's default size of WAL segments.
const benchSegment = 16 << 20

func pgBackRest(w backlog, level string) benchmark.Candidate {
	return benchmark.Candidate{Name: "pgbackrest/zst-" + level, Command: func(b *testing.B, home string) *exec.Cmd {
		w.markReady(b)
		p := benchmark.PgBackRest{Server: w.server}
		p.Prepare(b, home)
		args := append(p.Args(home), "--archive-async", "--process-max=2", "--compress-type=zst", "--compress-level="+level,
			"--spool-path="+filepath.Join(home, "spool"), "archive-push", w.dir+"/%f")
		cmd := archiverCommand(b, "command", w.dir, "exec pgbackrest "+strings.Join(args, " "), "")
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: benchmark.Account(b)}
		return cmd
	}}
}

// benchRamd returns the path of ramd: RAM_BENCH_RAMD, or a freshly built binary.
func benchRamd(b *testing.B) string {
	b.Helper()
	if path := os.Getenv("RAM_BENCH_RAMD"); path != "" {
		return path
	}
	path := filepath.Join(benchmark.TempDir(b), "ramd")
	benchmark.MustRun(b, exec.Command("go", "build", "-o", path, "github.com/ramhq/ram/cmd/ramd"))
	return path
}

// archiverCommand returns a command that runs this test binary like PostgreSQL's archiver.
func archiverCommand(b *testing.B, args ...string) *exec.Cmd {
	b.Helper()
	return exec.Command(testBinary(b), append([]string{"play"}, args...)...)
}

// play archives the backlog of a directory with a command. For ram it also runs the service that the
// command uses. It waits for all processes that it has started.
func play(kind, dir, command, ramd string) error {
	// Also wait for processes that leave the process group, such as pgBackRest's asynchronous one.
	if err := unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0); err != nil {
		return err
	}
	if kind == "ram" {
		stop, served, err := serveArchiver(dir, command, ramd)
		if err != nil {
			return err
		}
		defer stop()
		command = served
	}
	if err := playArchiver(dir, command); err != nil {
		return err
	}
	for {
		if _, err := syscall.Wait4(-1, nil, 0, nil); errors.Is(err, syscall.ECHILD) {
			return nil
		}
	}
}

// serveArchiver runs an archiver and its service like ramd, and returns archive_command.
func serveArchiver(dir, repository, ramd string) (stop func(), command string, err error) {
	home, err := os.MkdirTemp("", "ram")
	if err != nil {
		return nil, "", err
	}
	ctx, cancel := context.WithCancel(context.Background())
	a, err := NewArchiver(ArchiverConfig{
		Open: opener(repository), Dir: func() string { return dir }, Role: func() Role { return Primary },
		MarkerDir: filepath.Join(home, "ahead"), Logger: zerolog.Nop(),
	})
	if err != nil {
		cancel()
		return nil, "", err
	}
	service, err := Listen(ServiceConfig{Socket: filepath.Join(home, "s"), Push: a.Push, Logger: zerolog.Nop()})
	if err != nil {
		cancel()
		return nil, "", err
	}
	ended := make(chan struct{}, 2)
	for _, run := range []func(context.Context) error{service.Serve, a.Run} {
		go func() { _ = run(ctx); ended <- struct{}{} }()
	}
	stop = func() {
		cancel()
		<-ended
		<-ended
		os.RemoveAll(home)
	}
	return stop, strings.ReplaceAll(ArchiveCommand(ramd, filepath.Join(home, "s"), filepath.Join(home, "ahead")), "%%", "%"), nil
}

// backlog has the WAL segments to archive.
type backlog struct {
	server *benchmark.Server
	dir    string
	id     pg.SystemID
	names  []string
}

// fillBacklog creates segments from the WAL of pgbench.
func fillBacklog(b *testing.B, count int) backlog {
	b.Helper()
	s := benchmark.StartServer(b, 20, "wal_keep_size=4GB")
	s.Pgbench(b, "-c", "2", "-t", "15000", "-n")
	s.Stop(b)
	id, err := pg.ParseSystemID(s.SystemID(b))
	if err != nil {
		b.Fatal(err)
	}
	w := backlog{server: s, dir: filepath.Join(s.Data(), "pg_wal"), id: id}
	files, err := filepath.Glob(w.dir + "/0000000100000*")
	if err != nil || len(files) < 2 {
		b.Fatal("no WAL", err)
	}
	slices.Sort(files)
	files = files[:len(files)-1] // the last one is not full
	first, _ := pg.ParseWALFile(filepath.Base(files[0]))
	b.Logf("%d segments, of %d of pgbench", count, len(files))
	for i := range count {
		number := first.Number(benchSegment) + uint64(i)
		piece, err := os.ReadFile(files[i%len(files)])
		if err != nil {
			b.Fatal(err)
		}
		// Only the header of the first page has the position.
		binary.NativeEndian.PutUint64(piece[8:], number*benchSegment)
		w.names = append(w.names, pg.SegmentName(1, number, benchSegment))
		if err := os.WriteFile(filepath.Join(w.dir, w.names[i]), piece, 0o644); err != nil {
			b.Fatal(err)
		}
	}
	benchmark.MustRun(b, exec.Command("chown", "-R", "--reference="+s.Data(), w.dir))
	benchmark.MustRun(b, exec.Command("sync"))
	return w
}

func (w backlog) markReady(b *testing.B) {
	b.Helper()
	for _, name := range w.names {
		status := filepath.Join(statusDir(w.dir), name)
		_ = os.Remove(status + ".done")
		if err := os.WriteFile(status+readySuffix, nil, 0o644); err != nil {
			b.Fatal(err)
		}
	}
}

// playArchiver works like PostgreSQL's archiver: for each file it runs the command and renames the
// status file.
func playArchiver(dir, command string) error {
	for {
		ready, err := readyFiles(sysuser.User{}, dir)
		if err != nil || len(ready) == 0 {
			return err
		}
		for _, file := range ready {
			if out, err := exec.Command("sh", "-c", strings.ReplaceAll(command, "%f", file)).CombinedOutput(); err != nil {
				return fmt.Errorf("%s: %w: %s", file, err, out)
			}
			status := filepath.Join(statusDir(dir), file)
			if err := os.Rename(status+readySuffix, status+".done"); err != nil {
				return err
			}
		}
	}
}
