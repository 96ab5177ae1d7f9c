package catalog

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/session"
	"github.com/ramhq/ram/reconcile/config/objects"
)

// Cache holds the query results of the latest plan, so that the next one logs in only to the databases whose catalogs
// may have changed. The zero value is empty. A Cache is not safe for concurrent use.
type Cache struct {
	// KeepSession keeps one session in pg.Database open between plans, until Reset is called. That saves a login for
	// each plan, but takes a connection.
	KeepSession bool

	results map[request]result
	session *pgx.Conn // nil if none is kept
}

// Reset empties the cache, and closes its session.
func (c *Cache) Reset() {
	c.results = nil
	c.closeSession()
}

func (c *Cache) closeSession() {
	if c.session != nil {
		session.Close(c.session)
		c.session = nil
	}
}

// inAnyDatabase calls read with the kept session or a new one. read must change nothing, because it may be repeated.
func (c *Cache) inAnyDatabase(ctx context.Context, connect Connect, read func(*pgx.Conn) error) error {
	if c.KeepSession && c.session != nil && read(c.session) == nil {
		return nil
	}
	c.closeSession() // it may have been terminated
	if !c.KeepSession {
		return connect.with(ctx, "", read)
	}
	conn, err := connect(ctx, "")
	if err != nil {
		return err
	}
	c.session = conn
	err = prepareAndUse(ctx, conn, read)
	// A session in the fallback database, a template, would block CREATE DATABASE.
	if err != nil || conn.Config().Database != pg.Database {
		c.closeSession()
	}
	return err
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
			return c.inAnyDatabase(ctx, connect, func(conn *pgx.Conn) (err error) {
				// A stamp summarizes the activity that can change a database's catalogs. The stamps are read once for
				// each plan, before the queries whose results they validate.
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
		// A volatile result depends on more than the catalogs, such as on files, so no stamp can validate it.
		volatile := func(q objects.Query) bool { return q.Volatile != nil && q.Volatile() }
		if err != nil {
			return err
		}
		if !slices.ContainsFunc(queries, volatile) {
			c.results[key] = found
		}
		return nil
	}
}
