package cluster

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// Never is a schedule that does not fire during tests.
const Never = "0 0 29 2 *"

// RepositoryAt returns the block of a repository named main.
func RepositoryAt(url string) string {
	return fmt.Sprintf("repository \"main\" {\n  url = %q\n}\n", url)
}

// EncryptedRepository is like RepositoryAt, but encrypts the repository with the key in the file key.
func EncryptedRepository(url, key string) string {
	return fmt.Sprintf("repository \"main\" {\n  url = %q\n  encryption {\n    key_file = %q\n  }\n}\n", url, key)
}

// EmptyRepository returns a new repository directory and its URL. The directory is removed when the test ends.
func EmptyRepository(t testing.TB) (dir, url string) {
	t.Helper()
	dir = filepath.Join(t.TempDir(), "repository")
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	return dir, "file://" + dir
}

// HangRepository makes every access to the directory of a repository block until release, as on a hard NFS mount without
// its server. It exchanges the directory for a named pipe, whose opening waits for a writer. release is idempotent.
func HangRepository(t testing.TB, dir string) (release func()) {
	t.Helper()
	pipe := fmt.Sprint(dir, ".hidden-", time.Now().UnixNano())
	exchange := func() error { return unix.Renameat2(unix.AT_FDCWD, dir, unix.AT_FDCWD, pipe, unix.RENAME_EXCHANGE) }
	if err := errors.Join(unix.Mkfifo(pipe, 0o600), exchange()); err != nil {
		t.Fatal(err)
	}
	return sync.OnceFunc(func() {
		if err := exchange(); err != nil {
			t.Fatal(err)
		}
		writer, err := os.OpenFile(pipe, os.O_RDWR, 0)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { writer.Close() })
	})
}

// WithBackups returns a copy of s with a repository block, WAL archiving, and backups with the schedule Never. The
// repository must be named main.
func (s Spec) WithBackups(repository string) Spec {
	s.Parameters += "track_commit_timestamp = \"on\"\n"
	s.Cluster += repository + fmt.Sprintf(
		"archive {\n  repository = \"main\"\n}\nbackup \"nightly\" {\n  repository = \"main\"\n  schedule = %q\n}\n", Never)
	return s
}
