package pgbouncer

import (
	"encoding/pem"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/feature/pooler/pooling"
	"github.com/ramhq/ram/reconcile/state"
)

func TestBalancerUsesOnlyWorkingAndVerifiedServers(t *testing.T) {
	h := newHost(t)
	s := Settings{Config: pooling.Config{Dir: testenv.TempDir(t)}}
	b := newBalancer(s, zerolog.Nop())
	t.Cleanup(b.close)
	if err := b.listen(s.Config.BalancerSocket()); err != nil {
		t.Fatal(err)
	}
	logIn := func() error {
		conn, err := pgconn.Connect(t.Context(), "port=1 dbname=postgres user="+state.PoolerRole+" password="+loginPassword+
			" host="+filepath.Dir(s.Config.BalancerSocket()))
		if err != nil {
			return err
		}
		return conn.Close(t.Context())
	}
	working := pooling.Server{Node: "a", Host: "127.0.0.1", Port: h.server.Config.Port}
	other := pooling.Server{Node: "b", Host: "127.0.0.1", Port: pgtest.FreePort(t)}

	b.shares.use([]pooling.Server{other, working})
	pgtest.WaitFor(t, "a server that refuses the connection is skipped", func() bool { return logIn() == nil })
	if got := b.sourceAddress(); got != "127.0.0.1" {
		t.Errorf("the source address is %q", got)
	}

	s.Config.CAFile = filepath.Join(s.Config.Dir, "ca.pem")
	if err := os.WriteFile(s.Config.CAFile, unrelatedCA(t), 0o600); err != nil {
		t.Fatal(err)
	}
	b.configure(s)
	impostor, stop := pgtest.Impersonate(t, "127.0.0.1:"+strconv.Itoa(other.Port))
	defer stop()
	if logIn() == nil {
		t.Error("a server without TLS is used, although servers must be verified")
	}
	connected, _ := impostor.Clients()
	delete(connected, pgtest.Distrusted)
	if len(connected) > 0 {
		t.Errorf("a server with an unknown certificate has received the logins %v", connected)
	}
}

// unrelatedCA returns a PEM certificate that has signed that of no PostgreSQL server.
func unrelatedCA(t *testing.T) []byte {
	t.Helper()
	server := httptest.NewTLSServer(nil)
	defer server.Close()
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
}
