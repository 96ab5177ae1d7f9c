package interfaces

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
	"github.com/ramhq/ram/testscripts/cluster"
)

// stall is how long the clients are slow or idle. It exceeds the 25 s after which keepalives give up on a lost peer.
const stall = 35 * time.Second

// bulkRows returns 20 MB, which is more than the socket buffers on the way through a pooler hold.
const bulkRows = "SELECT n, repeat(md5(n::text), 32) AS filler FROM generate_series(1, 20000) n"

// clientRoute is one way to reach the database postgres as the role app.
type clientRoute struct {
	// name is also that of the table into which the route's client copies.
	name             string
	dsn              string
	readOnly, pooled bool
}

// slowClient is a run of a program that uses libpq, and so obeys all parameters of a connection string.
type slowClient struct {
	name, program string
	args          []string
	input         string
	// If isSlow is set, only slowRead bytes per second are read during the stall, which begins with the first output.
	isSlow   bool
	slowRead int64
}

// slowClientsOf returns the clients that a route supports.
func slowClientsOf(r clientRoute) []slowClient {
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
	if !r.pooled { // pg_dump needs a session of its own
		clients = append(clients, slowClient{
			name: "pg_dump into a stalled pipe", program: "pg_dump", isSlow: true,
			args: []string{"--data-only", "--table=bulk", "--encoding=UTF8"},
		})
	}
	if !r.readOnly {
		load := psql("a COPY that the server does not read", "COPY "+r.name+" FROM STDIN", "SELECT count(*) FROM "+r.name)
		load.input = "stall\n" + strings.Repeat(strings.Repeat("x", 1000)+"\n", 20000)
		clients = append(clients, load)
	}
	return clients
}

// run returns the number and a digest of the rows in the client's output, which are the lines that begin with a digit.
func (c slowClient) run(ctx context.Context, dsn string) (string, error) {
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
	if err := cmd.Start(); err != nil {
		return "", err
	}
	if c.isSlow {
		// If the output ends early, Wait reports the reason.
		_, _ = io.CopyN(&output, pipe, 1)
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

// slowClientSchema creates the tables. A row with the text "stall" keeps the server from reading further ones, as a wait
// for a lock does. Concurrent scans must return the rows in the same order.
var slowClientSchema = fmt.Sprintf(`CREATE ROLE app LOGIN PASSWORD 'secret';
	ALTER ROLE app SET synchronize_seqscans = off;
	CREATE TABLE public.plain (line text CHECK (CASE line WHEN 'stall' THEN pg_sleep(%.0f)::text = '' ELSE true END));
	CREATE TABLE public.direct (LIKE public.plain INCLUDING ALL);
	CREATE TABLE public.pooler (LIKE public.plain INCLUDING ALL);
	CREATE TABLE public.bulk WITH (autovacuum_enabled = off) AS %s;
	GRANT ALL ON ALL TABLES IN SCHEMA public TO app`, stall.Seconds(), bulkRows)

func TestSlowClientsGetTheResultsOfAPlainServer(t *testing.T) {
	cluster.NeedPrograms(t, "pgbouncer")
	t.Parallel()
	s := cluster.WithPoolers
	s.Nodes = []string{"a", "b"}
	s.Parameters = "max_standby_streaming_delay = -1" // any standby cancels long readers after a vacuum
	c := cluster.NewHealthy(t, s)
	c.InitForeign("plain")
	c.Append("plain", "pg_hba.conf", "host all all 127.0.0.0/8 trust\n")
	c.StartUnmanaged("plain")
	defer c.PgCtl("plain", "stop", "-w", "-m", "immediate")
	c.SQLUnmanaged("plain", "postgres", slowClientSchema)
	c.ExecIn(c.Primary(), "postgres", strings.Split(slowClientSchema, ";")...)

	printed := func(flags ...string) string {
		args := append([]string{"connect", "dsn", "--token-file", c.TokenFile("a"), "--user", "app"}, flags...)
		// All clients log in at once, which can take a busy machine longer than the printed limit.
		return strings.TrimSpace(c.CtlOK(args...)) + "&connect_timeout=0"
	}
	routes := []clientRoute{
		{name: "plain", dsn: "postgresql://app@" + c.Host("plain") + ":5432/postgres"},
		{name: "direct", dsn: printed()},
		{name: "standby", dsn: printed("--read-only"), readOnly: true},
		{name: "pooler", dsn: printed("--pooled"), pooled: true},
		{name: "read_port", dsn: printed("--pooled", "--read-only"), pooled: true, readOnly: true},
	}
	for _, r := range routes {
		query := fmt.Sprintf("SELECT 1 FROM bulk WHERE pg_is_in_recovery() = %t LIMIT 1", r.readOnly)
		c.Until("the route "+r.name+" leads to its server", func() bool {
			_, err := slowClient{program: "psql", args: []string{"-XAtc", query}}.run(t.Context(), r.dsn)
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
				result, err := client.run(ctx, r.dsn)
				if err != nil {
					t.Errorf("%s, by the route %s: %v", client.name, r.name, err)
					return
				}
				mu.Lock()
				defer mu.Unlock()
				results[run{client.name, r.name}] = result
			})
		}
	}
	running.Wait()
	for r, got := range results {
		if want := results[run{r.client, "plain"}]; got != want {
			t.Errorf("%s, by the route %s: got %s, want %s", r.client, r.route, got, want)
		}
	}
}
