package failures

import (
	"net/http"
	"testing"

	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// rejectedLogins breaks the primary for new sessions only. ramd's open session keeps working.
func rejectedLogins(t *testing.T, c *cluster.Cluster) {
	old, seq := c.Primary(), c.LastEvent()
	if c.Query(old, "SELECT (current_setting('server_version_num')::int < 150000)::text")[0] == "true" {
		t.Skip("a new session needs dynamic shared memory only from PostgreSQL 15 on")
	}
	c.RemoveSharedMemory(old)
	c.Until("/primary fails", func() bool {
		resp, err := http.Get("http://" + c.Addr(old) + "/primary")
		if err != nil {
			return false
		}
		defer resp.Body.Close()
		return resp.StatusCode == http.StatusServiceUnavailable
	})
	c.AwaitEvent(seq, "new clients cannot use PostgreSQL on node "+old)
	c.AwaitNewPrimary(old)
	c.CheckHealthy()
}
