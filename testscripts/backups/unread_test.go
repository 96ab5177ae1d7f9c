package backups

import (
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
	"github.com/ramhq/ram/testscripts/harness/s3server"
)

// startWriteOnlyStore starts an object store that rejects the downloads of WAL while rejects is set.
func startWriteOnlyStore(t *testing.T) (_ s3server.Server, rejects *atomic.Bool) {
	server := s3server.Start(t)
	target, err := url.Parse(server.Endpoint)
	if err != nil {
		t.Fatal(err)
	}
	rejects = new(atomic.Bool)
	store := httputil.NewSingleHostReverseProxy(target)
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		readsWAL := r.Method == http.MethodGet && strings.Contains(r.URL.Path, "/wal/0")
		if readsWAL && rejects.Load() {
			w.WriteHeader(http.StatusForbidden)
			return
		}
		store.ServeHTTP(w, r)
	}))
	t.Cleanup(proxy.Close)
	server.Endpoint = proxy.URL
	return server, rejects
}

func TestWALIsReleasedUnreadOnlyUnderDiskPressure(t *testing.T) {
	testenv.Nightly(t)
	cluster.NeedRoot(t)
	t.Parallel()
	server, rejectsReads := startWriteOnlyStore(t)
	dir, s := newWALDir(t, cluster.OneNode.WithBackups(cluster.RepositoryAt(server.URL("unread"))))
	mountWALDisk(t, dir, 0, "size=400m")
	c := cluster.New(t, s.String())
	for name, value := range s3server.Env() {
		c.Setenv(name, value)
	}
	c.Start("a")
	c.Apply("")
	c.CheckHealthy()
	c.BackUp()
	c.Write()
	c.ArchiveWAL()

	rejectsReads.Store(true)
	c.Write()
	segment := c.Query("a", "SELECT pg_walfile_name(pg_switch_wal())")[0]
	isKept := func() bool {
		_, err := os.Stat(filepath.Join(c.DataDir("a"), "pg_wal", "archive_status", segment+".ready"))
		return err == nil
	}
	isUnread := func() bool { return strings.Contains(c.CtlOK("status"), "wal_unread") }
	c.AwaitLog("a", "read "+segment+" back")
	if !isKept() || isUnread() {
		t.Fatalf("%s was released although the disk has room:\n%s", segment, c.CtlOK("status"))
	}

	var disk unix.Statfs_t
	if err := unix.Statfs(dir, &disk); err != nil {
		t.Fatal(err)
	}
	const left = 100 << 20 // this disk lacks room below 125 MB, and is full below 50 MB
	filler := filepath.Join(dir, "filler")
	if err := os.WriteFile(filler, make([]byte, int64(disk.Bavail)*disk.Bsize-left), 0o600); err != nil {
		t.Fatal(err)
	}
	c.Until("the segment is released, and reported as unread", func() bool { return !isKept() && isUnread() })

	if err := os.Remove(filler); err != nil {
		t.Fatal(err)
	}
	rejectsReads.Store(false)
	c.CtlOK("backup", "verify", "--quick")
	if !isUnread() {
		t.Error("a verification that read no WAL has ended the condition")
	}
	c.CtlOK("backup", "verify", "--quick", "--all")
	c.Until("the WAL counts as read", func() bool { return !isUnread() })
}
