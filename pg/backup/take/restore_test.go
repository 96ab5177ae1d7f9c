package take

import (
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/ramhq/ram/pg/backup"
	fetch "github.com/ramhq/ram/pg/backup/restore"
	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/pgtest/testenv"
)

// restore starts a server of the default version on the files of a backup.
func restore(t *testing.T, repository *backup.Repository, e backup.Entry, settings ...string) *server {
	t.Helper()
	return fetchInto(t, newServer(t, testenv.BinDir(t)), repository, e).start(t, settings...)
}

// systemUser returns the user that runs the servers.
func systemUser(t testing.TB) sysuser.User {
	account := owner(t)
	if account == nil {
		return sysuser.User{}
	}
	return sysuser.User{Name: "postgres", UID: account.Uid, GID: account.Gid, Other: true}
}

// fetchInto gives s the files of a backup. It puts each tablespace into a directory named after its OID.
func fetchInto(t *testing.T, s *server, repository *backup.Repository, e backup.Entry) *server {
	t.Helper()
	o := fetch.Options{
		Repository: repository, Entry: e, Dir: s.data(), User: systemUser(t), NoFlush: true,
		Tablespace: func(t backup.Tablespace) string { return filepath.Join(s.dir, strconv.FormatUint(uint64(t.OID), 10)) },
	}
	if err := fetch.Fetch(t.Context(), o); err != nil {
		t.Fatal(err)
	}
	// The restored server recovers to the end of the backup and does not become a standby.
	if err := os.Remove(filepath.Join(s.data(), "standby.signal")); (err == nil) != (e.Role == "standby") {
		t.Errorf("removing standby.signal from the backup of a %s: %v", e.Role, err)
	}
	return s
}

func mkdir(t *testing.T, path string, mode os.FileMode) {
	t.Helper()
	if err := os.MkdirAll(path, mode); err != nil {
		t.Fatal(err)
	}
	chown(t, path)
}

// chown makes PostgreSQL's user the owner of a file.
func chown(t *testing.T, path string) {
	t.Helper()
	if account := owner(t); account != nil {
		if err := os.Chown(path, int(account.Uid), int(account.Gid)); err != nil {
			t.Fatal(err)
		}
	}
}
