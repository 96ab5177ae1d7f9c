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
	"time"

	"github.com/ramhq/ram/testscripts/harness/cluster"
	"github.com/ramhq/ram/testscripts/harness/s3server"
)

// startSlowStore starts an object store that delays the uploads of a file for as long as held has its name.
func startSlowStore(t *testing.T) (_ s3server.Server, held *atomic.Value) {
	server := s3server.Start(t)
	target, err := url.Parse(server.Endpoint)
	if err != nil {
		t.Fatal(err)
	}
	held = new(atomic.Value)
	held.Store("")
	isHeld := func(r *http.Request) bool {
		file := held.Load().(string)
		return file != "" && r.Method == http.MethodPut && strings.Contains(r.URL.Path, file)
	}
	store := httputil.NewSingleHostReverseProxy(target)
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		for isHeld(r) && t.Context().Err() == nil {
			time.Sleep(10 * time.Millisecond)
		}
		store.ServeHTTP(w, r)
	}))
	t.Cleanup(proxy.Close)
	server.Endpoint = proxy.URL
	return server, held
}

// A listing alone shows the opposite of the truth in both parts. The commands run on other nodes than the primary.
func TestUploadsInProgressAreNoDamageButALostEndIs(t *testing.T) {
	t.Parallel()
	server, held := startSlowStore(t)
	s := cluster.ThreeNodes.WithBackups(cluster.RepositoryAt(server.URL("slow")))
	c := cluster.New(t, s.String())
	for name, value := range s3server.Env() {
		c.Setenv(name, value)
	}
	c.Start(s.Nodes...)
	c.Apply("")
	c.CheckHealthy()
	id := c.BackUp()
	primary := c.Primary()
	verify := []string{"backup", "verify", "--all", "--node", cluster.Except(s.Nodes, primary)[0]}
	completeSegment := func() string {
		c.Write()
		return c.Query(primary, "SELECT pg_walfile_name(pg_switch_wal())")[0]
	}
	objectOf := func(segment string) string {
		return filepath.Join(server.Dir, s3server.Bucket, "slow", "wal", segment[:8], segment[:16], segment+".zst")
	}

	c.Part("an upload that later ones have overtaken", func(t *testing.T) {
		c.ArchiveWAL()
		c.Write()
		held.Store(c.Query(primary, "SELECT pg_walfile_name(pg_current_wal_insert_lsn())")[0])
		defer held.Store("")
		slow := completeSegment()
		later := completeSegment()
		c.Until("the store has "+later, func() bool {
			_, err := os.Stat(objectOf(later))
			return err == nil
		})
		for _, command := range []string{"list", "show"} {
			if text := c.CtlOK("backup", command); strings.Contains(text, slow) || !strings.Contains(text, "to the present") {
				t.Errorf("ramctrl backup %s during the upload of %s; want no gap, and the present:\n%s", command, slow, text)
			}
		}
		if r := c.Ctl(verify...); r.Code != 0 {
			t.Errorf("a verification during the upload of %s has failed: %s", slow, r)
		}
		if _, err := os.Stat(objectOf(slow)); err == nil {
			t.Errorf("the upload of %s was not delayed", slow)
		}
	})
	c.Part("the newest segment is lost", func(t *testing.T) {
		newest := completeSegment()
		for _, node := range s.Nodes {
			c.Until("node "+node+" has released "+newest, func() bool {
				_, err := os.Stat(filepath.Join(c.DataDir(node), "pg_wal", "archive_status", newest+".done"))
				return err == nil
			})
		}
		c.Barrier()
		removeFromRepository(t, objectOf(newest))
		c.CtlFails([]string{"is damaged", newest}, append(verify, "--quick", id)...)
		awaitUnhealthy(c, "main is damaged", newest)
		cluster.CheckContains(t, c.CtlOK("backup", "list"), "then a gap at WAL file "+newest)
	})
}
