package workload

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// CreateShop creates the role app, and its database shop with the table sales. The database comes from template0, so it
// has none of the objects that ramd adds.
func CreateShop(t testing.TB, c *cluster.Cluster) {
	t.Helper()
	primary := c.AwaitConverged().Primary
	c.Exec(primary, "CREATE ROLE app LOGIN PASSWORD 'secret'")
	c.Exec(primary, "CREATE DATABASE shop OWNER app TEMPLATE template0")
	_, err := c.ConnectTo(primary, "shop").Exec(t.Context(),
		"CREATE TABLE sales (row bigint); ALTER TABLE sales OWNER TO app")
	if err != nil {
		t.Fatal(err)
	}
}

// ConnectPooled is like ConnectToPort, for the port of a node's pooler that accepts writes.
func ConnectPooled(t testing.TB, c *cluster.Cluster, node string) *pgx.Conn {
	t.Helper()
	return ConnectToPort(t, c, node, 6432)
}

// ConnectToPort calls TryPort until it succeeds.
func ConnectToPort(t testing.TB, c *cluster.Cluster, node string, port int) *pgx.Conn {
	t.Helper()
	var conn *pgx.Conn
	rejection := ""
	c.Until("the pooler of node "+node+" accepts the application's connection", func() bool {
		var err error
		conn, err = TryPort(t.Context(), c, node, port)
		if err != nil && err.Error() != rejection { // the role may not have reached the pooler yet
			rejection = err.Error()
			t.Log(rejection)
		}
		return err == nil
	})
	return conn
}

// TryPort connects to the database shop at a port of a node, as the role app. The connection uses no prepared
// statements, because PgBouncer before 1.21 does not support them.
func TryPort(ctx context.Context, c *cluster.Cluster, node string, port int) (*pgx.Conn, error) {
	config, err := pgx.ParseConfig(fmt.Sprintf("postgres://app:secret@%s:%d/shop?sslmode=prefer", c.Host(node), port))
	if err != nil {
		return nil, err
	}
	config.DefaultQueryExecMode = pgx.QueryExecModeExec
	return pgx.ConnectConfig(ctx, config)
}

// InsertSale writes a row in a transaction with two statements.
func InsertSale(conn *pgx.Conn, row int64) error {
	ctx, cancel := context.WithTimeout(context.Background(), cluster.Timeout)
	defer cancel()
	return pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, "INSERT INTO sales VALUES ($1)", row); err != nil {
			return err
		}
		var found int
		return tx.QueryRow(ctx, "SELECT count(*) FROM sales WHERE row = $1", row).Scan(&found)
	})
}

// AwaitReadersAt waits until a node's read_port routes new clients to server.
func AwaitReadersAt(t testing.TB, c *cluster.Cluster, node, server string) {
	t.Helper()
	began, output := time.Now(), ""
	c.Until("clients of node "+node+" read from "+server, func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), cluster.Timeout)
		defer cancel()
		at := ""
		conn, err := TryPort(ctx, c, node, 6433)
		if err == nil {
			err = conn.QueryRow(ctx, "SELECT host(inet_server_addr())").Scan(&at)
			conn.Close(ctx)
		}
		if err != nil && err.Error() != output {
			output = err.Error()
			t.Logf("after %s: %s", time.Since(began), output)
		}
		return at == c.Host(server)
	})
	t.Logf("clients of node %s read from %s after %s", node, server, time.Since(began))
}
