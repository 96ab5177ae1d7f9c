package wal

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/pgtest/testenv"
)

// TestMain also lets the test binary act as the helper processes that tests and PostgreSQL start.
func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == "wal" {
		os.Exit(runClient(os.Args[2:]))
	}
	if len(os.Args) > 1 && os.Args[1] == "serve" {
		os.Exit(serve(os.Args[2], os.Args[3], os.Args[4], os.Args[5]))
	}
	// Otherwise the race detector delays the exit of every client by a second.
	os.Setenv("GORACE", "atexit_sleep_ms=0")
	code := m.Run()
	for _, dir := range shared.dirs {
		os.RemoveAll(dir)
	}
	os.Exit(code)
}

// runClient parses the arguments that ArchiveCommand, RestoreCommand and RecoveryCommand write.
func runClient(args []string) int {
	strict := false
	if args[0] == "fetch" && args[1] == "--strict" {
		strict = true
		args = append(args[:1], args[2:]...)
	}
	if args[0] == "push" {
		return PushVia(args[2], args[3], os.Stderr)
	}
	return FetchVia(args[2], args[3], args[4], strict, os.Stderr)
}

// serve archives as on a primary until it is killed.
func serve(home, repo, wal, uid string) int {
	number, _ := strconv.Atoi(uid)
	user := account{number, number}.user()
	a, err := NewArchiver(ArchiverConfig{
		Open: opener(repo), Dir: func() string { return wal }, Role: func() Role { return Primary },
		MarkerDir: filepath.Join(home, "markers"), User: user, Logger: zerolog.Nop(),
	})
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	s, err := Listen(ServiceConfig{
		Socket: filepath.Join(home, "sock"), User: user, Push: a.PushBatch, Logger: zerolog.Nop(),
	})
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	go a.Run(context.Background())
	_ = s.Serve(context.Background())
	return 0
}

// shared lists the directories that several tests use. TestMain deletes them.
var shared struct {
	sync.Mutex
	dirs []string
}

const systemID = pg.SystemID(7300000000000000001)

// newRepository returns the directory of a new repository that belongs to a cluster.
func newRepository(t testing.TB, id pg.SystemID) string {
	t.Helper()
	dir := filepath.Join(testenv.TempDir(t), "repo")
	if err := os.Mkdir(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	claim(t, dir, id)
	return dir
}

func claim(t testing.TB, dir string, id pg.SystemID) {
	t.Helper()
	r := openRepository(t, dir)
	if err := r.Claim(t.Context(), backup.Owner{Format: 1, Cluster: "test", ClusterID: "c1", SystemID: id, At: time.Now()}); err != nil {
		t.Fatal(err)
	}
}

func openRepository(t testing.TB, dir string) *backup.Repository {
	t.Helper()
	r, err := opener(dir)(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { r.Close() })
	return r
}

func opener(dir string) func(context.Context) (*backup.Repository, error) {
	return func(ctx context.Context) (*backup.Repository, error) {
		return backup.Open(ctx, backup.Config{URL: "file://" + dir, Compression: "zstd"})
	}
}

// names returns the names of the repository's files below a prefix, without directories.
func names(t testing.TB, dir, prefix string) []string {
	t.Helper()
	objects, err := openRepository(t, dir).List(t.Context(), prefix)
	if err != nil {
		t.Fatal(err)
	}
	var found []string
	for _, o := range objects {
		found = append(found, filepath.Base(o.Name))
	}
	return found
}

// testRole is a role in archiving that a test can change.
type testRole struct {
	mu sync.Mutex
	s  Role
	// reads counts the calls of get.
	reads atomic.Int64
}

func (r *testRole) set(s Role) { r.mu.Lock(); defer r.mu.Unlock(); r.s = s }
func (r *testRole) get() Role  { r.reads.Add(1); r.mu.Lock(); defer r.mu.Unlock(); return r.s }

// awaitPolling waits until a Push is blocked, which is detected by its polling of the role.
func (r *testRole) awaitPolling(t *testing.T) {
	t.Helper()
	enough := r.reads.Load() + 4
	waitFor(t, "the role to be polled", func() bool { return r.reads.Load() >= enough })
}

// testArchiver is an archiver with a directory pg_wal that a test fills.
type testArchiver struct {
	*Archiver
	role      testRole
	dir, repo string
}

func newTestArchiver(t testing.TB, s Role, change ...func(*ArchiverConfig)) *testArchiver {
	t.Helper()
	b := &testArchiver{repo: newRepository(t, systemID)}
	b.open(t, s, b.repo, change...)
	return b
}

func fixedWorkers(count int) Workers { return func() int { return count } }

// open starts the archiver on a repository, with a new pg_wal.
func (b *testArchiver) open(t testing.TB, s Role, repo string, change ...func(*ArchiverConfig)) {
	t.Helper()
	b.repo = repo
	home := testenv.TempDir(t)
	b.dir = filepath.Join(home, "pg_wal")
	b.role.set(s)
	if err := os.MkdirAll(filepath.Join(b.dir, "archive_status"), 0o755); err != nil {
		t.Fatal(err)
	}
	cfg := ArchiverConfig{
		Open: opener(repo), Dir: func() string { return b.dir }, Role: b.role.get,
		MarkerDir: filepath.Join(home, "markers"), Wait: 300 * time.Millisecond, Logger: zerolog.Nop(),
		Workers: fixedWorkers(2),
	}
	for _, f := range change {
		f(&cfg)
	}
	a, err := NewArchiver(cfg)
	if err != nil {
		t.Fatal(err)
	}
	b.Archiver = a
	run(t, a.Run)
}

// run runs a loop until stop is called or the test ends, and waits until it has returned.
func run(t testing.TB, loop func(context.Context) error) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- loop(ctx) }()
	stop = sync.OnceFunc(func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(stop)
	return stop
}

// segment returns the content of a segment of 1 MB: a valid header, and then random bytes.
func segment(t testing.TB, name string, id pg.SystemID, seed uint64) []byte {
	t.Helper()
	f, err := pg.ParseWALFile(name)
	if err != nil {
		t.Fatal(err)
	}
	const size = 1 << 20
	b := make([]byte, size)
	random := rand.New(rand.NewPCG(seed, 1))
	for i := 0; i < size/4; i += 8 {
		binary.NativeEndian.PutUint64(b[i:], random.Uint64())
	}
	order := binary.NativeEndian
	order.PutUint16(b[0:], 0xD110)
	order.PutUint16(b[2:], longHeader)
	order.PutUint32(b[4:], uint32(f.Timeline))
	order.PutUint64(b[8:], uint64(f.StartLSN(size)))
	order.PutUint64(b[24:], uint64(id))
	order.PutUint32(b[32:], size)
	order.PutUint32(b[36:], 8192)
	return b
}

// put writes a segment into pg_wal.
func (b *testArchiver) put(t testing.TB, name string, seed uint64) {
	t.Helper()
	b.write(t, name, segment(t, name, systemID, seed))
}

func (b *testArchiver) write(t testing.TB, name string, content []byte) {
	t.Helper()
	if err := os.WriteFile(filepath.Join(b.dir, name), content, 0o600); err != nil {
		t.Fatal(err)
	}
}

// ready creates the status file by which PostgreSQL marks a file to be archived.
func (b *testArchiver) ready(t testing.TB, name string) {
	t.Helper()
	if err := os.WriteFile(filepath.Join(statusDir(b.dir), name+readySuffix), nil, 0o600); err != nil {
		t.Fatal(err)
	}
}

// segmentFile returns the name of a segment of 1 MB on timeline 1.
func segmentFile(n int) string { return pg.SegmentName(1, uint64(n), 1<<20) }

func waitFor(t testing.TB, what string, cond func() bool) {
	t.Helper()
	for deadline := time.Now().Add(2 * time.Minute); !cond(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting for %s", what)
		}
	}
}

func wantError(t testing.TB, err, target error, substrings ...string) {
	t.Helper()
	if err == nil || target != nil && !errors.Is(err, target) {
		t.Errorf("got %v, want %v", err, target)
		return
	}
	for _, substring := range substrings {
		if !strings.Contains(err.Error(), substring) {
			t.Errorf("%q does not contain %q", err, substring)
		}
	}
}

// testBinary returns the path of a copy of the test binary that PostgreSQL's user may run.
func testBinary(t testing.TB) string {
	t.Helper()
	shared.Lock()
	defer shared.Unlock()
	if len(shared.dirs) > 0 {
		return filepath.Join(shared.dirs[0], "ramd's 100% client")
	}
	dir, err := os.MkdirTemp("", "ram")
	if err != nil {
		t.Fatal(err)
	}
	shared.dirs = append(shared.dirs, dir)
	path := filepath.Join(dir, "ramd's 100% client")
	own := os.Args[0] // under emulation, this is a script; see .ci/test/emulate.sh
	if out, err := exec.Command("sh", "-c", fmt.Sprintf("chmod 755 %s && cp '%s' \"%s\" && chmod 755 \"%s\"", dir, own, path, path)).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return path
}
