package detector_test

import (
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/cmd/internal/cluster/detector"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance/program"
	"github.com/ramhq/ram/pg/pgtest"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

// The server has a certificate that libpq accepts, and ramd's repeated probes do not appear in its log.
func TestProbesAreNotLoggedByARealServerWithTLS(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	secret := strings.Repeat("s", 64)
	replaced, err := transport.NewCA([]byte(secret))
	if err != nil {
		t.Fatal(err)
	}
	ca, err := transport.NewCA([]byte(strings.Repeat("t", 64)))
	if err != nil {
		t.Fatal(err)
	}
	cert, err := ca.IssueServer([]string{"127.0.0.1"}, time.Now(), transport.Replaced{CA: replaced})
	if err != nil {
		t.Fatal(err)
	}
	cas, err := transport.CABundlePEM([]string{secret}) // the bundle of a client that does not trust the new CA yet
	if err != nil {
		t.Fatal(err)
	}
	n := pgtest.NewPrimary(t, "ssl = on", "ssl_cert_file = 'server.pem'", "ssl_key_file = 'server.pem'")
	for name, text := range map[string][]byte{"server.pem": cert.PEM, "ca.crt": cas} {
		if err := n.SystemUser().WriteFile(filepath.Join(n.DataDir(), name), text); err != nil {
			t.Fatal(err)
		}
	}
	n.MustStart(t)
	logged := func() string {
		text, err := os.ReadFile(n.LogFile())
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	processes := func() (pids []int) {
		found, err := guard.Processes(n.DataDir())
		if err != nil {
			t.Fatal(err)
		}
		for _, p := range found {
			pids = append(pids, p.PID)
		}
		return pids
	}
	n.SQL(t, "SELECT 1") // the postmaster starts its background processes before it accepts a session
	before, permanent := logged(), processes()
	if !detector.PostgresResponds(t.Context(), transport.Address("127.0.0.1", n.Config.Port)) {
		t.Error("the server does not respond")
	}
	addr := transport.Address("127.0.0.1", n.Config.Port)
	if err := transport.VerifyPostgres(t.Context(), addr, "127.0.0.1", cert, cas); err != nil {
		t.Error(err)
	}
	pgtest.WaitFor(t, "the backends of the probes to exit", func() bool {
		return !slices.ContainsFunc(processes(), func(pid int) bool { return !slices.Contains(permanent, pid) })
	})
	if after := logged(); after != before {
		t.Errorf("the server has logged %q", strings.TrimPrefix(after, before))
	}
	if !n.Programs.SupportsTLS() {
		t.Error("the server seems to be built without OpenSSL")
	}
	source := "host=127.0.0.1 user=nobody sslmode=verify-full sslrootcert=" + filepath.Join(n.DataDir(), "ca.crt")
	args := []string{"-w", "-D", "-", "-F", "tar", "-X", "none", "-p", strconv.Itoa(n.Config.Port), "-d", source}
	err = n.Programs.Run(t.Context(), program.Command{Program: "pg_basebackup", Args: args})
	if err == nil || !strings.Contains(err.Error(), "no password supplied") {
		t.Errorf("libpq does not get as far as the password: %v", err)
	}
}
