package workload

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// stall is how long the clients are slow or idle. It exceeds the 25 s after which keepalives give up on a lost peer.
const stall = 35 * time.Second

// bulkRows returns 20 MB, which is more than the socket buffers on the way through a pooler hold.
const bulkRows = "SELECT n, repeat(md5(n::text), 32) AS filler FROM generate_series(1, 20000) n"

// Route is one way to reach the database postgres as the role app.
type Route struct {
	// Name is also that of the table into which the route's client copies.
	Name             string
	DSN              string
	ReadOnly, Pooled bool
}

// slowClient is a run of a program that uses libpq, and so obeys all parameters of a connection string.
type slowClient struct {
	name, program string
	args          []string
	input         string
	// blocker takes a lock for which the client then waits. It calls onOutput once it has that lock.
	blocker  *slowClient
	onOutput func()
	// If isSlow is set, only slowRead bytes per second are read during the stall, which begins with the first output.
	isSlow   bool
	slowRead int64
}

// awaitBlocked returns once another session waits for this one.
const awaitBlocked = `DO $$BEGIN
	WHILE NOT EXISTS (SELECT FROM pg_locks WHERE NOT granted AND pg_backend_pid() = ANY (pg_blocking_pids(pid))) LOOP
		PERFORM pg_sleep(0.1);
	END LOOP; END$$`

// slowClientsOf returns the clients that a route supports.
func slowClientsOf(r Route) []slowClient {
	psql := func(name string, commands ...string) slowClient {
		c := slowClient{name: name, program: "psql", args: []string{"-XAtq", "-v", "ON_ERROR_STOP=1"}}
		for _, command := range commands {
			c.args = append(c.args, "-c", command)
		}
		return c
	}
	idle := fmt.Sprintf(`\! sleep %.0f`, stall.Seconds())
	stalled, slow := psql("a stalled reader", "COPY bulk TO STDOUT"), psql("a slow reader", "COPY bulk TO STDOUT")
	stalled.isSlow = true
	slow.isSlow, slow.slowRead = true, 2000
	clients := []slowClient{
		stalled, slow,
		psql("an idle session", "SELECT 1", idle, "SELECT 2"),
		psql("an idle transaction", "BEGIN", "SELECT 1", idle, "SELECT 2", "COMMIT"),
		psql("a silent statement", fmt.Sprintf("SELECT 1 FROM pg_sleep(%.0f)", stall.Seconds())),
	}
	if !r.Pooled { // pg_dump needs a session of its own
		clients = append(clients, slowClient{
			name: "pg_dump into a stalled pipe", program: "pg_dump", isSlow: true,
			args: []string{"--data-only", "--table=bulk", "--encoding=UTF8"},
		})
	}
	if !r.ReadOnly {
		load := psql("a COPY that waits for a lock", "COPY "+r.Name+" FROM STDIN", "SELECT count(*) FROM "+r.Name)
		load.input = "stall\n" + strings.Repeat(strings.Repeat("x", 1000)+"\n", 20000)
		// A lock on the table would not do, because the client would not begin to send.
		load.blocker = new(psql("", "BEGIN", "INSERT INTO "+r.Name+" VALUES ('stall') RETURNING 1", awaitBlocked, idle,
			"ROLLBACK"))
		clients = append(clients, load)
	}
	return clients
}

// run returns the number and a digest of the rows in the client's output, which are the lines that begin with a digit.
func (c slowClient) run(ctx context.Context, start func(*exec.Cmd) error, dsn string) (result string, err error) {
	if blocker := c.blocker; blocker != nil {
		c.blocker = nil
		blocker.onOutput = func() { result, err = c.run(ctx, start, dsn) }
		_, blockerErr := blocker.run(ctx, start, dsn)
		return result, errors.Join(err, blockerErr)
	}
	path, err := cluster.Program(c.program)
	if err != nil {
		return "", err
	}
	cmd := exec.CommandContext(ctx, path, append(c.args, "--dbname", dsn)...)
	cmd.Env = append(os.Environ(), "PGPASSWORD=secret")
	var output, messages bytes.Buffer
	cmd.Stdin, cmd.Stderr = strings.NewReader(c.input), &messages
	pipe, err := cmd.StdoutPipe()
	if err != nil {
		return "", err
	}
	if err := start(cmd); err != nil {
		return "", err
	}
	// If the output ends early, Wait reports the reason.
	_, _ = io.CopyN(&output, pipe, 1)
	if c.onOutput != nil {
		c.onOutput()
	}
	if c.isSlow {
		for range stall / time.Second {
			_, _ = io.CopyN(&output, pipe, c.slowRead)
			clock.Sleep(ctx, time.Second)
		}
	}
	_, err = io.Copy(&output, pipe)
	if err := errors.Join(err, cmd.Wait()); err != nil {
		return "", fmt.Errorf("%w: %s", err, &messages)
	}
	rows, digest := 0, sha256.New()
	for line := range bytes.Lines(output.Bytes()) {
		if '0' <= line[0] && line[0] <= '9' {
			rows++
			digest.Write(line)
		}
	}
	if rows == 0 {
		return "", errors.New("the output has no rows")
	}
	return fmt.Sprintf("%d rows with the digest %.8x", rows, digest.Sum(nil)), nil
}

// SlowClientSchema returns the statements that prepare a server for the named routes that are not read-only.
func SlowClientSchema(routes ...string) []string {
	statements := []string{
		"CREATE ROLE app LOGIN PASSWORD 'secret'",
		"ALTER ROLE app SET synchronize_seqscans = off", // concurrent scans must return the rows in the same order
		"CREATE TABLE public.bulk WITH (autovacuum_enabled = off) AS " + bulkRows,
	}
	for _, name := range routes {
		statements = append(statements, "CREATE TABLE public."+name+" (line text)",
			"CREATE UNIQUE INDEX ON public."+name+" (line) WHERE line = 'stall'")
	}
	return append(statements, "GRANT ALL ON ALL TABLES IN SCHEMA public TO app")
}

// CompareSlowClients runs slow, idle and bulk clients by all routes at once, and checks that they get the results of
// the first route. start starts a program on the clients' host.
func CompareSlowClients(t *testing.T, c *cluster.Cluster, start func(*exec.Cmd) error, routes []Route) {
	t.Helper()
	for _, r := range routes {
		query := fmt.Sprintf("SELECT 1 FROM bulk WHERE pg_is_in_recovery() = %t LIMIT 1", r.ReadOnly)
		c.Until("the route "+r.Name+" leads to its server", func() bool {
			_, err := slowClient{program: "psql", args: []string{"-XAtc", query}}.run(t.Context(), start, r.DSN)
			return err == nil
		})
	}

	ctx, cancel := context.WithTimeout(t.Context(), stall+cluster.Timeout)
	defer cancel()
	type run struct{ client, route string }
	var running sync.WaitGroup
	var mu sync.Mutex // guards results
	results := map[run]string{}
	for _, r := range routes {
		for _, client := range slowClientsOf(r) {
			running.Go(func() {
				result, err := client.run(ctx, start, r.DSN)
				if err != nil {
					t.Errorf("%s, by the route %s: %v", client.name, r.Name, err)
					return
				}
				mu.Lock()
				defer mu.Unlock()
				results[run{client.name, r.Name}] = result
			})
		}
	}
	running.Wait()
	for r, got := range results {
		if want := results[run{r.client, routes[0].Name}]; got != want {
			t.Errorf("%s, by the route %s: got %s, want %s", r.client, r.route, got, want)
		}
	}
}
