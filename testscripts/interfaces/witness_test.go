package interfaces

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"fmt"
	"maps"
	"path/filepath"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

func TestWALWitnessReconnectsWithNewCredentials(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	base := cluster.Spec{Nodes: cluster.ABC, Witnesses: []string{"c"}, Node: map[string]string{"c": "wal = true"}}
	c := cluster.NewHealthy(t, base)
	// An open stream outlasts its password and its certificate.
	reconnects := func() {
		const sender = "FROM pg_stat_replication JOIN pg_stat_ssl USING (pid) JOIN pg_replication_slots ON active_pid = pid " +
			"WHERE slot_name = 'ram_c'"
		primary := c.AwaitConverged().Primary
		since := c.Query(primary, "SELECT now()::text")[0]
		c.Exec(primary, "SELECT pg_terminate_backend(pid)::text "+sender)
		c.Until("the witness confirms commits on a new connection with TLS", func() bool {
			return len(c.Query(primary, "SELECT pid::text "+sender+
				" AND ssl AND sync_state = 'quorum' AND backend_start > $1::text::timestamptz", since)) == 1
		})
	}
	c.Part("the secrets and ramd's CA are rotated", func(t *testing.T) {
		// A role whose attributes were changed manually must not keep the old password.
		const password = "SELECT rolpassword FROM pg_authid WHERE rolname = 'postgres'"
		c.Exec(c.Primary(), "ALTER ROLE postgres VALID UNTIL '2999-01-01'")
		before := c.Query(c.Primary(), password)[0]
		c.CtlOK("secrets", "rotate", "--auto-approve")
		if c.Query(c.Primary(), password)[0] == before {
			t.Error("the role postgres has kept its password")
		}
		c.CheckValue("SELECT to_char(rolvaliduntil, 'YYYY') FROM pg_authid WHERE rolname = 'postgres'", "2999")
		reconnects()
	})
	c.Part("the operator's CA replaces ramd's", func(t *testing.T) {
		own := base
		own.Postgres += fmt.Sprintf("    tls_ca_file = %q\n", filepath.Join(c.Dir("a"), "ca.pem"))
		own.Node = maps.Clone(base.Node)
		for _, node := range []string{"a", "b"} {
			own.Node[node] = fmt.Sprintf("parameters = { ssl_cert_file = %q, ssl_key_file = %[1]q }", filepath.Join(c.Dir(node), "own.pem"))
		}
		cluster.CheckContains(t, c.TryApply(own.String()).String(), "node c: the CA file")
		key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
		if err != nil {
			t.Fatal(err)
		}
		signCertificates(t, c, "theirs", key)
		c.Apply(own.String())
		reconnects()
	})
}
