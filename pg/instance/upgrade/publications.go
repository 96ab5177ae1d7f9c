package upgrade

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/spec"
)

// generatedIdentitiesQuery lists, by publication, the tables whose updates or deletes are published, and whose replica
// identity has a stored generated column. For a partitioned table, the identities of its partitions count.
//
// See "Notes" in https://www.postgresql.org/docs/18/sql-createpublication.html.
const generatedIdentitiesQuery = `
SELECT pubname::text, string_agg(DISTINCT c.oid::regclass::text, ', ')
FROM pg_publication CROSS JOIN LATERAL pg_get_publication_tables(pubname::text) published
  LEFT JOIN LATERAL pg_partition_tree(published.relid) part ON true
  JOIN pg_class c ON c.oid = coalesce(part.relid::oid, published.relid) AND relkind = 'r'
  JOIN pg_attribute ON attrelid = c.oid AND attgenerated = 's' AND NOT attisdropped
WHERE (pubupdate OR pubdelete) AND (relreplident = 'f' OR EXISTS (
  SELECT FROM pg_index WHERE indrelid = c.oid AND attnum = ANY ((indkey::int2[])[0:indnkeyatts - 1])
    AND (relreplident = 'd' AND indisprimary OR relreplident = 'i' AND indisreplident)))
GROUP BY 1`

// checkPublications finds the published tables in which the new version would reject every UPDATE and DELETE.
func (c *checker) checkPublications(ctx context.Context, database string, conn *pgx.Conn) error {
	// Only an upgrade across the version that introduced this restriction is affected.
	if c.dir.Major >= spec.GeneratedColumnsVersion || c.to.Binaries.Major < spec.GeneratedColumnsVersion {
		return nil
	}
	tables, err := pairs(ctx, conn, generatedIdentitiesQuery)
	for _, name := range slices.Sorted(maps.Keys(tables)) {
		// The spec for the new version avoids the error, but changes what the subscribers receive.
		if c.to.publishesGeneratedColumns(database, name) {
			c.Warnings = append(c.Warnings, fmt.Sprintf("publication %s in database %s begins to publish generated columns, "+
				"such as those of %s: make them ordinary columns on its subscribers after the upgrade", name, database, tables[name]))
			continue
		}
		c.problem("PostgreSQL %d would reject UPDATE and DELETE on %s in database %s, because publication %s omits a "+
			"generated column of the replica identity: choose an identity without such columns, or declare the "+
			"publication with generated_columns = true", c.to.Binaries.Major, tables[name], database, name)
	}
	return err
}

func (t Target) publishesGeneratedColumns(database, publication string) bool {
	for _, db := range t.Databases {
		for _, p := range db.Publications {
			if db.Name == database && p.Name == publication {
				return p.GeneratedColumns
			}
		}
	}
	return false
}
