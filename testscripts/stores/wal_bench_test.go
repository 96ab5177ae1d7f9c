package stores

import (
	"context"
	"encoding/binary"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/wal"
	"github.com/ramhq/ram/pg/pgtest/benchmark"
	"github.com/ramhq/ram/testscripts/cluster"
	"github.com/ramhq/ram/testscripts/s3server"
)

// TestMain also lets the test binary act as PostgreSQL's archiver, so that a benchmark can measure it as a process.
func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == "play" {
		if err := play(os.Args[2], os.Args[3], os.Args[4], os.Args[5]); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		return
	}
	os.Exit(cluster.Main(m))
}

// BenchmarkPush compares ram with pgBackRest's asynchronous archive-push. Both archive a backlog of RAM_BENCH_SEGMENTS
// segments (200 by default) of pgbench's WAL, with 16 MB each, to a directory. A process emulates PostgreSQL's
// archiver: it runs archive_command for one file after the other, until the last file is durable. The reported memory
// is that of the archiver's process group. It includes ramd, but not pgBackRest's asynchronous process, which leaves
// the group.
func BenchmarkPush(b *testing.B) {
	w, ramd := newBacklog(b), benchRamd(b)
	w.fill(b, benchSegment)
	candidates := []benchmark.Candidate{{Name: "ram/zstd", Command: func(b *testing.B, home string) *exec.Cmd {
		return w.ram(b, ramd, "file://"+home)
	}}}
	if benchmark.FindPgBackRest(b) {
		for _, level := range []string{"1", "3"} {
			candidates = append(candidates, benchmark.Candidate{
				Name: "pgbackrest/zst-" + level,
				Command: func(b *testing.B, home string) *exec.Cmd {
					return w.pgBackRest(b, home, nil, "--process-max=2", "--compress-level="+level)
				},
			})
		}
	}
	benchmark.Comparison{Size: w.size(), Reference: "pgbackrest/zst-1"}.Run(b, candidates)
}

// BenchmarkPushDistant is like BenchmarkPush, but archives to an S3 server with 50 ms of latency, and gives pgBackRest
// four processes. The segments are full, as after a bulk load, or end after 1 MB, as with archive_timeout.
func BenchmarkPushDistant(b *testing.B) {
	w, ramd, store := newBacklog(b), benchRamd(b), startDistantStore(b)
	candidates := []benchmark.Candidate{{Name: "ram/zstd", Command: func(b *testing.B, home string) *exec.Cmd {
		return w.ram(b, ramd, store.emptied(b).URL(filepath.Base(home)))
	}}}
	if benchmark.FindPgBackRest(b) {
		candidates = append(candidates, benchmark.Candidate{
			Name: "pgbackrest/zst-1",
			Command: func(b *testing.B, home string) *exec.Cmd {
				return w.pgBackRest(b, home, store.emptied(b).pgBackRestArgs(), "--process-max=4", "--compress-level=1")
			},
		})
	}
	for _, used := range []int{benchSegment, 1 << 20} {
		b.Run(fmt.Sprintf("used=%dMB", used>>20), func(b *testing.B) {
			w.fill(b, used)
			benchmark.Comparison{Size: w.size(), Reference: "pgbackrest/zst-1"}.Run(b, candidates)
		})
	}
}

// BenchmarkPrefetchDistant fetches archived segments in order, like a recovery whose replay takes no time, from an S3
// server with and without latency.
func BenchmarkPrefetchDistant(b *testing.B) {
	w, ramd, store := newBacklog(b), benchRamd(b), startDistantStore(b)
	for _, used := range []int{benchSegment, 1 << 20} {
		w.fill(b, used)
		repository := store.emptied(b).URL(strconv.Itoa(used))
		benchmark.MustRun(b, w.ram(b, ramd, repository))
		for _, latency := range []time.Duration{0, storeLatency} {
			b.Run(fmt.Sprintf("used=%dMB/latency=%s", used>>20, latency), func(b *testing.B) {
				store.latency.Store(int64(latency))
				b.SetBytes(w.size())
				for b.Loop() {
					w.fetch(b, repository)
				}
			})
		}
	}
}

// storeLatency is the round-trip time to a distantStore.
const storeLatency = 50 * time.Millisecond

// distantStore is an S3 server behind a proxy with TLS, which pgBackRest requires. The proxy delays each request by one
// round trip, and adds two more round trips for a new connection.
type distantStore struct {
	s3server.Server
	ca      string       // the path of the proxy's certificate
	latency atomic.Int64 // a time.Duration
}

func startDistantStore(b *testing.B) *distantStore {
	b.Helper()
	s := &distantStore{Server: s3server.Start(b), ca: filepath.Join(benchmark.TempDir(b), "ca.pem")}
	s.latency.Store(int64(storeLatency))
	server, err := url.Parse(s.Endpoint)
	if err != nil {
		b.Fatal(err)
	}
	forward := httputil.NewSingleHostReverseProxy(server)
	forward.Transport = &http.Transport{MaxIdleConnsPerHost: 64}
	proxy := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		trips := r.Context().Value(s).(*atomic.Int64).Swap(1)
		time.Sleep(time.Duration(trips * s.latency.Load()))
		forward.ServeHTTP(w, r)
	}))
	proxy.Config.ConnContext = func(ctx context.Context, _ net.Conn) context.Context {
		trips := new(atomic.Int64) // the number of round trips for the connection's next request
		trips.Store(3)
		return context.WithValue(ctx, s, trips)
	}
	proxy.StartTLS()
	b.Cleanup(proxy.Close)
	certificate := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: proxy.Certificate().Raw})
	if err := os.WriteFile(s.ca, certificate, 0o644); err != nil {
		b.Fatal(err)
	}
	s.Endpoint = proxy.URL
	s3server.Setenv(b)
	b.Setenv("AWS_CA_BUNDLE", s.ca)
	b.Setenv("PGBACKREST_REPO1_S3_KEY", s3server.AccessKey)
	b.Setenv("PGBACKREST_REPO1_S3_KEY_SECRET", s3server.SecretKey)
	return s
}

// emptied deletes all objects and returns s.
func (s *distantStore) emptied(b *testing.B) *distantStore {
	b.Helper()
	benchmark.MustRun(b, exec.Command("find", filepath.Join(s.Dir, s3server.Bucket), "-mindepth", "1", "-delete"))
	return s
}

func (s *distantStore) pgBackRestArgs() []string {
	host, port, _ := net.SplitHostPort(strings.TrimPrefix(s.Endpoint, "https://"))
	return []string{
		"--repo1-type=s3", "--repo1-s3-bucket=" + s3server.Bucket, "--repo1-s3-region=us-east-1", "--repo1-s3-uri-style=path",
		"--repo1-s3-endpoint=" + host, "--repo1-storage-port=" + port, "--repo1-storage-verify-tls=n",
	}
}

// benchSegment is PostgreSQL's default size of WAL segments.
const benchSegment = 16 << 20

// ram returns a command that archives the backlog to a new repository.
func (w backlog) ram(b *testing.B, ramd, repository string) *exec.Cmd {
	b.Helper()
	r, err := opener(repository)(b.Context())
	if err != nil {
		b.Fatal(err)
	}
	defer r.Close()
	if err := r.Claim(b.Context(), backup.Owner{ClusterID: "1", SystemID: w.id}); err != nil {
		b.Fatal(err)
	}
	return w.archiverCommand(b, "ram", repository, ramd)
}

// pgBackRest returns a command that archives the backlog to a new repository, which is in home if store is empty.
func (w backlog) pgBackRest(b *testing.B, home string, store []string, options ...string) *exec.Cmd {
	b.Helper()
	p := w.server.PgBackRest()
	benchmark.MustRun(b, p.Command(b, home, "stanza-create", append(store, "--no-online")...))
	args := slices.Concat(p.Args(home), store, options, []string{
		"--archive-async", "--compress-type=zst", "--spool-path=" + filepath.Join(home, "spool"), "archive-push",
		w.dir + "/%f",
	})
	cmd := w.archiverCommand(b, "command", "exec pgbackrest "+strings.Join(args, " "), "")
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: benchmark.Account(b)}
	return cmd
}

func opener(repository string) func(context.Context) (*backup.Repository, error) {
	return func(ctx context.Context) (*backup.Repository, error) {
		return backup.Open(ctx, backup.Config{URL: repository})
	}
}

// fetch fetches and discards the segments of the backlog.
func (w backlog) fetch(b *testing.B, repository string) {
	b.Helper()
	f, err := wal.NewFetcher(wal.FetcherConfig{Open: opener(repository), CacheDir: b.TempDir(), Logger: zerolog.Nop()})
	if err != nil {
		b.Fatal(err)
	}
	defer runAll(f.Run)()
	for _, name := range w.names {
		file, err := f.Open(b.Context(), name)
		if err != nil {
			b.Fatal(err)
		}
		file.Close()
	}
}

// runAll runs loops until stop is called.
func runAll(loops ...func(context.Context) error) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var group errgroup.Group
	for _, loop := range loops {
		group.Go(func() error { return loop(ctx) })
	}
	return func() {
		cancel()
		_ = group.Wait()
	}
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

// archiverCommand marks the backlog as ready, and returns a command that calls play.
func (w backlog) archiverCommand(b *testing.B, kind, command, ramd string) *exec.Cmd {
	b.Helper()
	for _, name := range w.names {
		status := filepath.Join(w.dir, "archive_status", name)
		_ = os.Remove(status + ".done")
		if err := os.WriteFile(status+".ready", nil, 0o644); err != nil {
			b.Fatal(err)
		}
	}
	return exec.Command(w.archiverBinary, "play", kind, w.dir, command, ramd)
}

// play is the main function of the archiver process. It archives the backlog in dir, and waits for all processes that
// it has started. If kind is "ram", command is the URL of a repository. Otherwise it is the archive_command.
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
	socket, markers := filepath.Join(home, "s"), filepath.Join(home, "ahead")
	a, err := wal.NewArchiver(wal.ArchiverConfig{
		Open: opener(repository), Dir: func() string { return dir }, Role: func() wal.Role { return wal.Primary },
		MarkerDir: markers, Logger: zerolog.Nop(),
	})
	if err != nil {
		return nil, "", err
	}
	service, err := wal.Listen(wal.ServiceConfig{Socket: socket, Push: a.Push, Logger: zerolog.Nop()})
	if err != nil {
		return nil, "", err
	}
	end := runAll(service.Serve, a.Run)
	stop = func() {
		end()
		os.RemoveAll(home)
	}
	return stop, strings.ReplaceAll(wal.ArchiveCommand(ramd, socket, markers), "%%", "%"), nil
}

// backlog contains the WAL segments to archive.
type backlog struct {
	server         *benchmark.Server
	dir            string
	id             pg.SystemID
	names          []string
	samples        []string // paths of full segments of pgbench
	archiverBinary string   // a copy of the test binary that PostgreSQL's user may run
}

// newBacklog runs pgbench to get samples of WAL. The caller must call fill.
func newBacklog(b *testing.B) backlog {
	b.Helper()
	s := benchmark.StartServer(b, 20, "wal_keep_size=4GB")
	s.Pgbench(b, "-c", "2", "-t", "15000", "-n")
	s.Stop(b)
	id, err := pg.ParseSystemID(s.SystemID(b))
	if err != nil {
		b.Fatal(err)
	}
	w := backlog{server: s, dir: filepath.Join(s.Data(), "pg_wal"), id: id, archiverBinary: filepath.Join(s.Dir, "play")}
	w.samples, err = filepath.Glob(w.dir + "/0000000100000*")
	if err != nil || len(w.samples) < 2 {
		b.Fatal("no WAL", err)
	}
	w.samples = w.samples[:len(w.samples)-1] // the last one is not full
	for n := range benchmark.IntFromEnv("RAM_BENCH_SEGMENTS", 200) {
		w.names = append(w.names, pg.SegmentName(1, firstSegment+uint64(n), benchSegment))
	}
	self, err := os.Executable()
	if err != nil {
		b.Fatal(err)
	}
	benchmark.MustRun(b, exec.Command("install", self, w.archiverBinary))
	return w
}

// firstSegment is the number of the backlog's first segment, which is above those of the samples.
const firstSegment = 1000

func (w backlog) size() int64 { return int64(len(w.names)) * benchSegment }

// fill writes the segments. Each consists of the first used bytes of a sample, followed by zeros.
func (w backlog) fill(b *testing.B, used int) {
	b.Helper()
	for n, name := range w.names {
		segment, err := os.ReadFile(w.samples[n%len(w.samples)])
		if err != nil {
			b.Fatal(err)
		}
		// Set the WAL address (xlp_pageaddr) of the first page only; the other pages keep the sample's.
		binary.NativeEndian.PutUint64(segment[8:], (firstSegment+uint64(n))*benchSegment)
		clear(segment[used:])
		if err := os.WriteFile(filepath.Join(w.dir, name), segment, 0o644); err != nil {
			b.Fatal(err)
		}
	}
	benchmark.MustRun(b, exec.Command("chown", "-R", "--reference="+w.server.Data(), w.dir))
	benchmark.MustRun(b, exec.Command("sync", "--file-system", w.dir))
}

// playArchiver works like PostgreSQL's archiver: for each file it runs the command and renames the status file.
func playArchiver(dir, command string) error {
	ready, err := filepath.Glob(filepath.Join(dir, "archive_status", "*.ready"))
	if err != nil {
		return err
	}
	for _, path := range ready {
		status := strings.TrimSuffix(path, ".ready")
		file := filepath.Base(status)
		if out, err := exec.Command("sh", "-c", strings.ReplaceAll(command, "%f", file)).CombinedOutput(); err != nil {
			return fmt.Errorf("%s: %w: %s", file, err, out)
		}
		if err := os.Rename(path, status+".done"); err != nil {
			return err
		}
	}
	return nil
}
