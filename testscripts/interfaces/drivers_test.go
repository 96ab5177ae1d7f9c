package interfaces

import (
	"bufio"
	"database/sql"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/lib/pq"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

const (
	// serverQuery returns the address of the server.
	serverQuery    = "SELECT host(inet_server_addr()) AS server"
	driverPassword = "secret"
)

// driverClient opens a new connection, and returns the result of serverQuery or a text that begins with "error:".
type driverClient func(dsn string) string

// startDriver starts a program in the directory of .ci/install/drivers.sh, and returns nil if it is not installed. The
// program reads connection strings from its standard input, and writes one line for each as a driverClient does. It
// runs until the test ends, so that a driver's cache of the hosts' roles outlives a switchover.
func startDriver(t *testing.T, caFile, program string, args ...string) driverClient {
	dir := testenv.Provide(t, "drivers")
	if _, err := os.Stat(filepath.Join(dir, program)); dir == "" || err != nil {
		return nil
	}
	cmd := exec.CommandContext(t.Context(), filepath.Join(dir, program), append(args, serverQuery)...)
	cmd.Dir, cmd.Stderr = filepath.Join("testdata", "drivers"), os.Stderr
	cmd.Env = cluster.Environment("PGPASSWORD="+driverPassword, "NODE_PATH="+filepath.Join(dir, "node_modules"),
		"CLASSPATH="+filepath.Join(dir, "jdbc.jar"), "NODE_EXTRA_CA_CERTS="+caFile)
	input, _ := cmd.StdinPipe() // Start returns the error
	output, _ := cmd.StdoutPipe()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Wait() })
	lines := bufio.NewScanner(output)
	return func(dsn string) string {
		defer time.AfterFunc(cluster.Timeout, func() { _ = cmd.Process.Kill() }).Stop()
		if fmt.Fprintln(input, dsn); !lines.Scan() {
			return "the client has exited"
		}
		return lines.Text()
	}
}

func resultOrError(result string, err error) string {
	if err != nil {
		return "error: " + err.Error()
	}
	return result
}

func psqlClient(dsn string) string {
	path, err := cluster.Program("psql")
	if err != nil {
		return resultOrError("", err)
	}
	cmd := exec.Command(path, "-XAtc", serverQuery, dsn)
	cmd.Env = cluster.Environment("PGPASSWORD=" + driverPassword)
	out, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%w: %s", err, out)
	}
	return resultOrError(strings.TrimSpace(string(out)), err)
}

func pgxClient(t *testing.T) driverClient {
	return func(dsn string) (server string) {
		conn, err := pgx.Connect(t.Context(), dsn+"&password="+driverPassword)
		if err == nil {
			defer conn.Close(t.Context())
			err = conn.QueryRow(t.Context(), serverQuery).Scan(&server)
		}
		return resultOrError(server, err)
	}
}

func libPQClient(dsn string) (server string) {
	connector, err := pq.NewConnector(dsn + " password=" + driverPassword)
	if err == nil {
		db := sql.OpenDB(connector)
		defer db.Close()
		err = db.QueryRow(serverQuery).Scan(&server)
	}
	return resultOrError(server, err)
}

func TestDriversFindTheirServer(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	s := cluster.WithPoolers
	s.Nodes, s.Postgres = []string{"a", "b"}, "hba = [\"hostssl all app 127.0.0.0/8 scram-sha-256\"]\n"
	c := cluster.NewHealthy(t, s)
	c.Exec(c.Primary(), "CREATE ROLE app LOGIN PASSWORD '"+driverPassword+"'")
	ca := filepath.Join(filepath.Dir(c.TokenFile("a")), "ca.crt")
	drivers := []struct {
		name, flag string
		client     driverClient
	}{
		{"psql", "libpq", psqlClient},
		{"pgx", "pgx", pgxClient(t)},
		{"pq", "lib/pq", libPQClient},
		{"psycopg", "psycopg", startDriver(t, ca, "python", "client.py", "psycopg")},
		{"asyncpg", "asyncpg", startDriver(t, ca, "python", "client.py", "asyncpg")},
		{"JDBC", "jdbc", startDriver(t, ca, "java", "-XX:TieredStopAtLevel=1", "Client.java")},
		{"postgres.js 3", "postgres.js", startDriver(t, ca, "node", "client.cjs", "postgres")},
		{"postgres.js 4", "postgres.js", startDriver(t, ca, "node", "client.cjs", "postgres4")},
		{"node-postgres", "node-postgres", startDriver(t, ca, "node", "client.cjs", "pg")},
	}
	// check connects until the client reaches a node. On a busy machine an attempt can time out, and a pooler can lag.
	// A direct connection for writes must never end on another node.
	check := func(t *testing.T, client driverClient, node, driver string, flags ...string) {
		args := append([]string{"dsn", "--token-file", c.TokenFile("a"), "--user", "app", "--driver", driver}, flags...)
		dsn := strings.TrimSpace(c.CtlOK(args...))
		cluster.CheckContains(t, dsn, "sslmode=verify-full")
		mayMiss := len(flags) > 0
		for deadline := time.Now().Add(cluster.Timeout); ; time.Sleep(200 * time.Millisecond) {
			got := client(dsn)
			if got == c.Host(node) {
				return
			}
			if !mayMiss && !strings.HasPrefix(got, "error:") || time.Now().After(deadline) {
				t.Fatalf("%s: got %s, want node %s at %s", dsn, got, node, c.Host(node))
			}
		}
	}
	// Node a is listed first. It is a standby in the first round, and the primary in the second.
	for _, primary := range []string{"b", "a"} {
		if c.Primary() != primary {
			c.CtlOK("switchover", "--to", primary, "--auto-approve")
		}
		c.AwaitConverged()
		standby := cluster.Except(s.Nodes, primary)[0]
		for _, d := range drivers {
			c.Part(d.name+" with primary "+primary, func(t *testing.T) {
				if d.client == nil {
					t.Skip("missing: .ci/install/drivers.sh cannot install the driver on this machine")
				}
				check(t, d.client, primary, d.flag, "--pooled")
				check(t, d.client, standby, d.flag, "--read-only", "--pooled")
				if d.flag == "node-postgres" {
					c.CtlFails([]string{"only one host", "--pooled"}, "dsn", "--driver", d.flag)
					return
				}
				check(t, d.client, primary, d.flag)
				check(t, d.client, standby, d.flag, "--read-only")
			})
		}
	}
}
