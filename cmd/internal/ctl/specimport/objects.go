package specimport

import (
	"context"
	"fmt"
	"maps"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/cmd/internal/catalog"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/config/objects"
	"github.com/ramhq/ram/spec/hclspec"
)

// Objects returns the role and database blocks that describe a running server. conninfo is a libpq connection string
// that must name a superuser. The notes describe anything that the blocks cannot express. Objects returns an error if
// conninfo is invalid or the catalogs cannot be read.
func Objects(ctx context.Context, conninfo string) (blocks []byte, notes []string, err error) {
	config, err := pgx.ParseConfig(conninfo)
	if err != nil {
		return nil, nil, fmt.Errorf("read the connection string: %w", err)
	}
	connect := catalog.Connect(func(ctx context.Context, database string) (*pgx.Conn, error) {
		to := config.Copy()
		maps.Copy(to.RuntimeParams, pg.SessionSettings(pg.OldestKnownMajor))
		if database != "" {
			to.Database = database
		}
		return pgx.ConnectConfig(ctx, to)
	})
	read := connect.Reader(ctx)
	var version []struct{ Major int }
	// The empty name selects the database of the connection string.
	if err := read("", []objects.Query{{Into: &version, SQL: "SELECT current_setting('server_version_num')::int / 10000 AS major"}}); err != nil {
		return nil, nil, fmt.Errorf("%w; name a running server and a superuser, such as \"host=10.0.0.11 user=postgres\"", err)
	}
	c, notes, err := objects.Import(version[0].Major, read)
	if err != nil {
		return nil, nil, err
	}
	return hclspec.EncodeObjects(c), notes, nil
}
