package derived

import (
	"context"

	"github.com/jackc/pgx/v5"
)

// BeginScan begins and ends the scan of a table that had the given name and OID when the objects were listed.
func BeginScan(ctx context.Context, conn *pgx.Conn, table string, oid uint32, owner string) error {
	return withScan(ctx, conn, []object{{Table: table, TableOID: oid, Owner: owner}}, func(*scan) error { return nil })
}
