package cluster

import "fmt"

// CreateBlocks returns a statement that creates a table with the given number of blocks. It writes little WAL.
func CreateBlocks(table string, blocks int) string {
	return fmt.Sprintf("CREATE TABLE IF NOT EXISTS %s WITH (fillfactor = 10) AS "+
		"SELECT repeat('x', 450) FROM generate_series(1, %d)", table, blocks)
}

// ReadBlocks returns a query that reads the blocks of such a table in scattered order, as index scans do. A sequential
// scan would bypass most of shared buffers.
func ReadBlocks(table string, blocks int) string {
	return fmt.Sprintf("SELECT count((SELECT 1 FROM %s WHERE ctid = format('(%%s,1)', i * 389 %% %d)::tid))::text "+
		"FROM generate_series(1, %[2]d) i", table, blocks)
}
