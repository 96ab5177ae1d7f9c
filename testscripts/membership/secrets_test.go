package membership

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/testscripts/harness/cluster"
	"github.com/ramhq/ram/testscripts/harness/workload"
)

// replacesSecrets rotates the cluster's secrets while clients write and standbys reconnect, and checks that the old
// secrets are rejected everywhere.
func replacesSecrets(t *testing.T, c *cluster.Cluster) {
	t.Helper()
	old, seq := c.Secrets(), c.LastEvent()
	cas := filepath.Join(t.TempDir(), "ca.crt")
	text, err := os.ReadFile(filepath.Join(c.StateDir("a"), "ca.crt"))
	if err == nil {
		err = os.WriteFile(cas, text, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	if valid := old.Accepted(t, c); len(valid) != 5 {
		t.Errorf("before the rotation, only these secrets are valid: %q", valid)
	}
	stop := workload.WriteWhileStandbysReconnect(t, c, "a")
	earlier := c.CreateToken("create", "earlier", "--role", "viewer")
	out := c.CtlOK("secrets", "rotate", "--auto-approve")
	if r := c.CtlAs(earlier, "status"); r.Code != 0 {
		t.Errorf("an earlier token no longer works: %s", r)
	}
	c.CtlOK("token", "revoke", "earlier")
	stop()
	t.Log(out)
	if valid := old.Accepted(t, c); len(valid) > 0 {
		t.Errorf("these old secrets are still valid: %q", valid)
	}
	current := c.Secrets()
	if valid := current.Accepted(t, c); len(valid) != 5 {
		t.Errorf("only these new secrets are valid: %q", valid)
	}
	for _, file := range []string{cas, filepath.Join(c.StateDir("a"), "ca.crt")} {
		to := pg.Conninfo{
			"host": c.Host("a"), "port": "5432", "user": "postgres", "password": current.Superuser,
			"dbname": "postgres", "sslmode": "verify-full", "sslrootcert": file,
		}
		conn, err := pgconn.Connect(t.Context(), to.String())
		if err != nil {
			t.Errorf("a client that checks the server with %s: %v", file, err)
			continue
		}
		conn.Close(context.Background())
	}
	for _, e := range c.Since(seq) {
		if strings.Contains(e.Message+e.Reason, "manual") {
			t.Errorf("an event reports a manual change that was not made: %+v", e)
		}
	}
	c.CheckHealthy()
}
