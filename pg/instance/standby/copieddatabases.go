package standby

import (
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/program"
)

// checkCopiedDatabases returns an error if the base backup in data may lack the files of a database.
//
// The WAL has no content for a database that is moved to another tablespace, or created with the strategy FILE_COPY, the only
// one before version 15. Recovery copies the source directory instead, which the backup lacks if it was removed before
// pg_basebackup read it. The standby would then start and stream, with an empty database.
func (d dir) checkCopiedDatabases(ctx context.Context, data string, segmentSize pg.Bytes) error {
	records, err := d.listDatabaseRecords(ctx, data, int64(segmentSize))
	if err != nil {
		return fmt.Errorf("read the WAL of the clone: %w", err)
	}
	lost := LostDatabases(records)
	if len(lost) == 0 {
		return nil
	}
	return fmt.Errorf("the clone may lack the databases with the OIDs %s, and has to be repeated: meanwhile, they were moved "+
		"to another tablespace, or copied from a template that was then dropped", strings.Join(lost, ", "))
}

// listDatabaseRecords returns the output of pg_waldump for the records that create or drop the directory of a database,
// from the start of the base backup in data.
func (d dir) listDatabaseRecords(ctx context.Context, data string, segmentSize int64) (string, error) {
	start, err := d.WAL.LabelStartIn(data)
	if err != nil {
		return "", err
	}
	walDir := filepath.Join(data, "pg_wal")
	entries, err := d.User.ReadDir(walDir)
	if err != nil {
		return "", err
	}
	// A backup of a standby can continue on a later timeline.
	segments := map[pg.Timeline][]string{}
	for _, entry := range entries {
		if file, err := pg.ParseWALFile(entry.Name()); err == nil && file.Kind == pg.WALSegment {
			segments[file.Timeline] = append(segments[file.Timeline], entry.Name())
		}
	}
	var output strings.Builder
	for _, timeline := range slices.Sorted(maps.Keys(segments)) {
		first, last := slices.Min(segments[timeline]), slices.Max(segments[timeline])
		file, _ := pg.ParseWALFile(first)
		from := max(start, file.StartLSN(segmentSize))
		// Without the last segment, pg_waldump would wait some seconds for the next one.
		args := []string{"--rmgr=Database", "--path=" + walDir, "--start=" + from.String(), first, last}
		err := d.Run(ctx, program.Command{Program: "pg_waldump", Args: args, Stdout: &output})
		if err != nil && !endOfWAL.MatchString(err.Error()) {
			return "", err
		}
	}
	return output.String(), nil
}

// endOfWAL matches the errors with which pg_waldump ends in a segment that is not full.
var endOfWAL = regexp.MustCompile(`error in WAL record at|could not find a valid record after`)

// databaseRecord matches the description of a record that copies, creates or drops directories. See dbase_desc in
// https://github.com/postgres/postgres/blob/master/src/backend/access/rmgrdesc/dbasedesc.c.
var databaseRecord = regexp.MustCompile(`(?m)(copy|create|DROP) dir (.+)$`)

// databaseDir identifies the directory of a database in one tablespace, by their OIDs.
type databaseDir struct{ tablespace, database string }

// parseDirs returns the directories in a description such as "1663/1 to 1663/16384".
func parseDirs(description string) (dirs []databaseDir) {
	for word := range strings.FieldsSeq(description) {
		if tablespace, database, found := strings.Cut(word, "/"); found {
			dirs = append(dirs, databaseDir{tablespace, database})
		}
	}
	return dirs
}

// LostDatabases returns the sorted OIDs of the databases that recovery copies from a directory that a base backup may lack,
// unless it drops them too. records is the output of pg_waldump for the WAL of that backup.
func LostDatabases(records string) (lost []string) {
	c := origins{}
	for _, match := range databaseRecord.FindAllStringSubmatch(records, -1) {
		switch action, dirs := match[1], parseDirs(match[2]); action {
		case "create":
			// The WAL has all content of this database.
			c[dirs[0]] = &origin{}
		case "copy":
			c.copy(dirs[0], dirs[1])
		case "DROP":
			c.drop(dirs...)
		}
	}
	for dir, from := range c {
		if from.isRemoved {
			lost = append(lost, dir.database)
		}
	}
	slices.Sort(lost)
	return slices.Compact(lost)
}

// origins has the origin of each directory that a record has named, and that has not been dropped.
type origins map[databaseDir]*origin

// origin is the content that a directory and all its copies share.
type origin struct {
	// dir is the directory from which the backup has to supply the content. It is zero if the WAL has the content.
	dir       databaseDir
	isRemoved bool
}

func (c origins) copy(from, to databaseDir) {
	if c[from] == nil {
		c[from] = &origin{dir: from}
	}
	c[to] = c[from]
	if from.database == to.database {
		// A move removes the old directory before it writes the record for that, which the backup may lack.
		c.drop(from)
	}
}

func (c origins) drop(dirs ...databaseDir) {
	for _, dir := range dirs {
		if o := c[dir]; o != nil && o.dir == dir {
			o.isRemoved = true
		}
		delete(c, dir)
	}
}
