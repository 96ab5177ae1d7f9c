package upgrade

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg/instance/derived"
)

// btreesQuery returns the relative path of the first file of each of the users' B-trees. The path is empty if the index
// is dropped meanwhile.
const btreesQuery = `SELECT coalesce(pg_relation_filepath(c.oid), '') FROM pg_class c JOIN pg_am am ON am.oid = relam
WHERE amname = 'btree' AND relkind = 'i' AND relpersistence <> 't' AND c.oid >= 16384`

// The metapage is the first page of a B-tree. Its layout is the same in all versions, because pg_upgrade keeps the files.
//
// See BTMetaPageData in https://github.com/postgres/postgres/blob/master/src/include/access/nbtree.h.
const (
	metaMagic       = 0x053162
	metaMagicOffset = 24
	// The block number and the level of the root and of the fast root follow. They are zero in an empty index.
	metaRootOffset = 32
	metaRootBytes  = 16
)

// copyMetapage copies the metapage from a B-tree's first file. pageSize is in bytes.
func copyMetapage(to *os.File, from string, pageSize int64) error {
	source, err := os.Open(from)
	if err != nil {
		return err
	}
	defer source.Close()
	_, err = io.Copy(to, io.LimitReader(source, pageSize))
	return err
}

// listBTrees returns the result of btreesQuery for all databases.
func listBTrees(ctx context.Context, connect Connector) (paths []string, err error) {
	err = inDatabases(ctx, connect, func(_ string, conn *pgx.Conn) error {
		found, err := column(ctx, conn, btreesQuery)
		paths = append(paths, found...)
		return err
	})
	return paths, err
}

// emptyBTrees turns the B-trees of a stopped schema-only copy into valid empty indexes, by removing the roots from their
// metapages. amcheck can then check the rest of each metapage, which records how the old version has built the index.
// The checksums of those pages become wrong, so the server needs ignore_checksum_failure.
func (h *Host) emptyBTrees(paths []string) error {
	if !h.isRehearsal() {
		return errors.New("only the indexes of a rehearsal may be emptied")
	}
	return h.dir.User.Do(func() error {
		for _, path := range paths {
			if err := removeRoot(filepath.Join(h.dir.Path, path)); err != nil {
				return fmt.Errorf("empty an index of the copy: %w", err)
			}
		}
		return nil
	})
}

// removeRoot removes the root from the metapage in a file. It does nothing if there is no metapage, as in an index whose
// build has not finished.
func removeRoot(path string) error {
	file, err := os.OpenFile(path, os.O_RDWR, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer file.Close()
	magic := make([]byte, 4)
	if _, err := file.ReadAt(magic, metaMagicOffset); err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	if binary.NativeEndian.Uint32(magic) != metaMagic {
		return nil
	}
	_, err = file.WriteAt(make([]byte, metaRootBytes), metaRootOffset)
	return err
}

// checkBTrees adds the B-trees of the upgraded copy that have not passed amcheck to found. changed are the collations whose
// version the upgrade changes.
func checkBTrees(ctx context.Context, upgraded Connector, changed []collation, found *derived.Findings) error {
	err := inDatabases(ctx, upgraded, func(database string, conn *pgx.Conn) error {
		var names []string
		for _, c := range changed {
			if c.database == database {
				names = append(names, c.name)
			}
		}
		return found.CheckBTrees(ctx, conn, names)
	})
	if errors.Is(err, derived.ErrNoAmcheck) {
		found.Warnings = append(found.Warnings, "the B-tree indexes were not checked, because the new version lacks the "+
			"extension amcheck: install its contrib package, or REINDEX them after the upgrade")
		return nil
	}
	if err != nil {
		return fmt.Errorf("check the indexes with amcheck: %w", err)
	}
	return nil
}
