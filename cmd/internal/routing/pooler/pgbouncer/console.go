package pgbouncer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/ramhq/ram/reconcile/routing/pooling"
)

// consoleTimeout limits a console command. PgBouncer responds immediately unless it hangs.
const consoleTimeout = 5 * time.Second

// openConsole connects to PgBouncer's admin console. See https://www.pgbouncer.org/usage.html.
func openConsole(ctx context.Context, c pooling.Config) (*pgconn.PgConn, error) {
	config, err := socketConfig(c)
	if err != nil {
		return nil, err
	}
	return pgconn.ConnectConfig(ctx, config)
}

// socketConfig returns the configuration for the console on PgBouncer's Unix socket.
func socketConfig(c pooling.Config) (*pgconn.Config, error) {
	return pgconn.ParseConfig(fmt.Sprintf("host='%s' port=%d user=%s dbname=%s password=unset sslmode=disable",
		c.Dir, c.Pooler.Port, pooling.ConsoleUser, pooling.ConsoleDatabase))
}

// command runs one command in PgBouncer's console, and returns the rows with their columns by name.
func command(ctx context.Context, c pooling.Config, text string) ([]map[string]string, error) {
	ctx, cancel := context.WithTimeout(ctx, consoleTimeout)
	defer cancel()
	conn, err := openConsole(ctx, c)
	if err != nil {
		return nil, err
	}
	defer conn.Close(ctx)
	return queryRows(ctx, conn, text)
}

// queryRows runs a simple query, and returns the rows with their columns by name.
func queryRows(ctx context.Context, conn *pgconn.PgConn, text string) ([]map[string]string, error) {
	results, err := conn.Exec(ctx, text).ReadAll()
	if err != nil {
		return nil, err
	}
	var rows []map[string]string
	for _, result := range results {
		for _, values := range result.Rows {
			row := map[string]string{}
			for i, field := range result.FieldDescriptions {
				row[field.Name] = string(values[i])
			}
			rows = append(rows, row)
		}
	}
	return rows, nil
}

// pause makes PgBouncer hold its clients. It returns when all transactions have finished or ctx is done. PgBouncer
// never responds to PAUSE if clients are resumed before the transactions have finished.
func pause(ctx context.Context, c pooling.Config) error {
	conn, err := openConsole(ctx, c)
	if err != nil {
		return err
	}
	defer conn.Conn().Close()
	defer context.AfterFunc(ctx, func() { conn.Conn().Close() })()
	// Canceling the context would send PgBouncer a cancel request, which ends every hold.
	_, err = conn.Exec(context.WithoutCancel(ctx), "PAUSE").ReadAll()
	return ignoreServerError(err)
}

// resume resumes clients. It is not an error if they are not held, as after a restart of PgBouncer.
func resume(ctx context.Context, c pooling.Config) error {
	_, err := command(ctx, c, "RESUME")
	return ignoreServerError(err)
}

// killDatabase disconnects the clients of one database. New ones wait until resumeDatabase.
func killDatabase(ctx context.Context, c pooling.Config, database string) error {
	_, err := command(ctx, c, "KILL "+pooling.Quote(database))
	return err
}

// resumeDatabase resumes the clients of one database. It is not an error if they are not held.
func resumeDatabase(ctx context.Context, c pooling.Config, database string) error {
	_, err := command(ctx, c, "RESUME "+pooling.Quote(database))
	return ignoreServerError(err)
}

// ignoreServerError returns nil for PgBouncer's error responses to PAUSE and RESUME: "already suspended/paused" and
// "pooler is not paused/suspended".
func ignoreServerError(err error) error {
	if _, ok := errors.AsType[*pgconn.PgError](err); ok {
		return nil
	}
	return err
}

// sum adds up the rows of SHOW POOLS, excluding the row for PgBouncer's console.
func sum(pools []map[string]string, rejected *rejections) (all Load) {
	for _, pool := range pools {
		if pool["database"] == pooling.ConsoleDatabase {
			continue
		}
		number := func(column string) int {
			n, _ := strconv.Atoi(pool[column])
			return n
		}
		all.Clients += number("cl_active") + number("cl_waiting")
		all.Waiting += number("cl_waiting")
		wait := time.Duration(number("maxwait"))*time.Second + time.Duration(number("maxwait_us"))*time.Microsecond
		rejection := rejected.within(wait, login{database: pool["database"], user: pool["user"]})
		// Clients of a pool with a connection in use also wait for that connection, so their wait still counts.
		if rejection != "" && number("sv_active") == 0 {
			all.Rejection = cmp.Or(all.Rejection, rejection)
		} else {
			all.LongestWait = max(all.LongestWait, wait)
		}
		for column := range pool {
			if strings.HasPrefix(column, "sv_") { // each connection is in one state; later versions add states
				all.Connections += number(column)
			}
		}
	}
	return all
}

// maxOpen limits the number of open transactions in a response.
const maxOpen = 50

// openTransactions returns the transactions that are still running during a hold. The result is empty if the console
// fails.
func (p *process) openTransactions(ctx context.Context) (open []pooling.OpenTransaction) {
	p.mu.Lock()
	config := p.settings.Config
	p.mu.Unlock()
	clients, _ := command(ctx, config, "SHOW CLIENTS")
	addresses := map[string]string{}
	for _, client := range clients {
		addresses[client["ptr"]] = client["addr"]
	}
	servers, _ := command(ctx, config, "SHOW SERVERS")
	for _, server := range servers {
		if server["link"] == "" || len(open) == maxOpen {
			continue
		}
		pid, _ := strconv.Atoi(server["remote_pid"])
		open = append(open, pooling.OpenTransaction{
			Client: addresses[server["link"]], User: server["user"],
			Database: server["database"], PID: pid,
		})
	}
	return open
}
