package workload

import "github.com/ramhq/ram/testscripts/harness/cluster"

// CreateAccounts creates the pgbench-like tables accounts and history, with the given amount of incompressible data.
func CreateAccounts(c *cluster.Cluster, node string, megabytes int) {
	session := c.Session(node)
	defer session.Close()
	session.Query("CREATE TABLE history (at timestamptz DEFAULT clock_timestamp(), account int, delta int)")
	session.Query("CREATE TABLE accounts (id int PRIMARY KEY, balance int NOT NULL, filler bytea)")
	session.Query(`INSERT INTO accounts SELECT i, 0, (SELECT string_agg(sha512((i || '-' || j)::bytea), '') FROM generate_series(1, 16) AS j)
		FROM generate_series(1, $1::int) AS i`, megabytes*900)
}
