package catalog

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg/instance/session"
	"github.com/ramhq/ram/reconcile/objects"
)

// Cache holds the query results of the latest plan, so that the next one logs in only to the databases whose catalogs
// may have changed. The zero value is empty. A Cache is not safe for concurrent use.
type Cache struct {
	results map[request]result
}

// request identifies the queries of one call of an objects.Reader.
type request struct {
	database string
	queries  [sha256.Size]byte
}

type result struct {
	stamp session.CatalogStamp // from before the queries ran
	rows  [][]byte
}

// reader returns the objects.Reader for one plan. The cache keeps only the results that it uses. Queries that name no
// database always run, because they also read state outside the catalogs.
func (c *Cache) reader(ctx context.Context, connect Connect) objects.Reader {
	var stamps map[string]session.CatalogStamp
	earlier := c.results
	c.results = map[request]result{}
	return func(database string, queries []objects.Query) (err error) {
		if database == "" {
			return connect.with(ctx, "", func(conn *pgx.Conn) (err error) {
				if stamps == nil {
					if stamps, err = session.ReadCatalogStamps(ctx, conn); err != nil {
						return err
					}
				}
				_, err = read(ctx, conn, queries)
				return err
			})
		}
		digest := sha256.New()
		for _, q := range queries {
			if err := json.NewEncoder(digest).Encode([]any{q.SQL, q.Args}); err != nil {
				return err
			}
		}
		key := request{database, [sha256.Size]byte(digest.Sum(nil))}
		found := earlier[key]
		if stamps[database].Unchanged(found.stamp) {
			err = decode(found.rows, queries)
		} else {
			found.stamp = stamps[database]
			err = connect.with(ctx, database, func(conn *pgx.Conn) (err error) {
				found.rows, err = read(ctx, conn, queries)
				return err
			})
		}
		volatile := func(q objects.Query) bool { return q.Volatile != nil && q.Volatile() }
		if err == nil && !slices.ContainsFunc(queries, volatile) {
			c.results[key] = found
		}
		return err
	}
}
