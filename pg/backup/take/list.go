package take

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
)

const (
	controlFile    = "global/pg_control"
	walDir         = "pg_wal"
	tablespacesDir = "pg_tblspc"
)

// The exclusions are those of pg_basebackup, which applies them at any depth.
//
// See https://www.postgresql.org/docs/current/continuous-archiving.html#BACKUP-LOWLEVEL-BASE-BACKUP-DATA.
var (
	// emptyDirs are stored without their content, even if they are links.
	emptyDirs = []string{
		"pg_dynshmem", "pg_notify", "pg_replslot", "pg_serial", "pg_snapshots", "pg_stat_tmp", "pg_subtrans",
	}
	// omittedFiles describe the running server or an earlier backup, or are about to be renamed.
	omittedFiles = []string{
		"backup_label", "backup_manifest", "tablespace_map", "postmaster.opts", "postmaster.pid",
		"current_logfiles.tmp", "postgresql.auto.conf.tmp",
	}
	// dataPath matches the paths without which a backup cannot be restored.
	dataPath = regexp.MustCompile(`^(PG_VERSION|pg_logical(/.*)?)$|` +
		`^(base|global|pg_commit_ts|pg_multixact(/\w+)?|pg_tblspc|pg_twophase|pg_xact)(/(.*/)?(\d|PG_|pg_filenode)[^/]*)?$`)
	// temporaryFile matches the paths of the files of queries, of the cache of relation descriptors, and of temporary
	// relations.
	temporaryFile = regexp.MustCompile(`(^|/)(pgsql_tmp|pg_internal\.init)[^/]*$|` +
		`^(base|pg_tblspc/\d+/PG_[\d_]+)/\d+/t\d+_\d+(_fsm|_vm|_init)?(\.\d+)?$`)
)

// entry is a file or directory to store.
type entry struct {
	path string // relative to the data directory
	size int64  // bytes when it was listed
	kind entryKind
}

type entryKind int

const (
	directory entryKind = iota
	// relationFile is stored with its listed size, because recovery repeats every later change.
	relationFile
	// otherFile is stored with the size that it has when it is opened. It may have been replaced since the listing.
	otherFile
)

// listing is the content of a data directory, without WAL files and the control file. A directory precedes its content.
type listing struct {
	entries     []entry
	size        int64               // bytes of all files
	tablespaces []backup.Tablespace // those outside the data directory, without their sizes
}

// lister builds a listing. A file that disappears meanwhile is not an error, because the WAL records its removal.
type lister struct {
	listing
	source  *source
	logger  zerolog.Logger
	mistake mistake
	// linked are the directories that are reached through the links in pg_tblspc.
	linked []fs.FileInfo
}

// list lists the data directory. The backup must have started, so that the WAL has every file that is created later.
func (o Options) list(src *source) (listing, error) {
	l := lister{source: src, logger: o.Logger, mistake: o.mistake}
	err := o.User.Do(func() error {
		l.findLinkedDirs()
		return l.addContent(".")
	})
	return l.listing, err
}

// findLinkedDirs sets l.linked. It ignores errors, which the listing of pg_tblspc reports later.
func (l *lister) findLinkedDirs() {
	dir := filepath.Join(l.source.dataDir, tablespacesDir)
	links, _ := os.ReadDir(dir)
	for _, link := range links {
		if _, isTablespace := tablespaceOID(path.Join(tablespacesDir, link.Name())); !isTablespace {
			continue
		}
		if info, err := os.Stat(filepath.Join(dir, link.Name(), l.source.tablespaceDir)); err == nil {
			l.linked = append(l.linked, info)
		}
	}
}

// isLinked reports whether a directory belongs to a tablespace whose location is within the data directory.
func (l *lister) isLinked(dir fs.DirEntry) bool {
	info, err := dir.Info()
	return err == nil && slices.ContainsFunc(l.linked, func(linked fs.FileInfo) bool { return os.SameFile(linked, info) })
}

// addContent adds the content of a directory.
func (l *lister) addContent(dir string) error {
	children, err := os.ReadDir(filepath.Join(l.source.dataDir, dir))
	if errors.Is(err, fs.ErrNotExist) && dir != "." {
		return nil
	}
	if err != nil {
		return err
	}
	unlogged := unloggedRelations(dir, children)
	for _, child := range children {
		name := path.Join(dir, child.Name())
		if isExcluded(name, unlogged) && l.mistake != ignoreExclusions {
			continue
		}
		if err := l.add(name, child); err != nil {
			return err
		}
	}
	return nil
}

// unloggedRelations returns the relations that have an initialization fork among the children of a directory.
func unloggedRelations(dir string, children []fs.DirEntry) map[pg.Relation]bool {
	unlogged := map[pg.Relation]bool{}
	for _, child := range children {
		if !strings.HasSuffix(child.Name(), string(pg.InitFork)) {
			continue
		}
		if file, ok := pg.ParseRelationFile(path.Join(dir, child.Name())); ok {
			unlogged[file.Relation] = true
		}
	}
	return unlogged
}

func isExcluded(name string, unlogged map[pg.Relation]bool) bool {
	if slices.Contains(omittedFiles, path.Base(name)) || temporaryFile.MatchString(name) {
		return true
	}
	if len(unlogged) == 0 {
		return false
	}
	// Recovery resets an unlogged relation to its initialization fork.
	file, isRelation := pg.ParseRelationFile(name)
	return isRelation && unlogged[file.Relation] && file.Fork != pg.InitFork
}

// add adds a file, or a directory with its content.
func (l *lister) add(name string, child fs.DirEntry) error {
	// Recovery opens every entry of pg_tblspc as a directory, and fails on a file. A running server ignores it.
	if path.Dir(name) == tablespacesDir && child.Type().IsRegular() {
		l.logger.Warn().Str("file", name).Msg("the base backup skips a file with which PostgreSQL could not recover; remove it " +
			"from this server too, before that has to recover from a crash")
		return nil
	}
	if oid, ok := tablespaceOID(name); ok {
		return l.addTablespace(name, oid, child)
	}
	switch {
	case name == controlFile:
		return nil // it is read last
	case name == walDir:
		l.addWALDirs()
		return nil
	case slices.Contains(emptyDirs, child.Name()):
		l.addDir(name)
		return nil
	case child.IsDir() && l.isLinked(child):
		return nil // it is stored below pg_tblspc
	case child.IsDir():
		l.addDir(name)
		return l.addContent(name)
	case child.Type().IsRegular():
		return l.addFile(name, child)
	}
	if dataPath.MatchString(name) {
		return fmt.Errorf("%s is a link or special file, so the backup would lack that data; put the data itself there, "+
			"or use a tablespace", filepath.Join(l.source.dataDir, name))
	}
	l.logger.Warn().Str("file", name).Msg("the base backup skips a link or special file, as pg_basebackup does")
	return nil
}

func (l *lister) addDir(name string) {
	l.entries = append(l.entries, entry{path: name, kind: directory})
}

func (l *lister) addWALDirs() {
	l.addDir(walDir)
	l.addDir(walDir + "/archive_status")
	if l.source.major >= pg.WALSummaryMajor {
		l.addDir(walDir + "/summaries")
	}
}

func (l *lister) addFile(name string, child fs.DirEntry) error {
	info, err := child.Info()
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	e := entry{path: name, size: info.Size(), kind: otherFile}
	if _, ok := pg.ParseRelationFile(name); ok {
		e.kind = relationFile
	}
	l.entries = append(l.entries, e)
	l.size += e.size
	return nil
}

// addTablespace adds the directory that this version uses in a tablespace. Other versions may use the same location.
func (l *lister) addTablespace(name string, oid uint32, child fs.DirEntry) error {
	location := ""
	if !child.IsDir() {
		var err error
		location, err = os.Readlink(filepath.Join(l.source.dataDir, name))
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err != nil {
			return err
		}
	}
	if filepath.IsAbs(location) {
		l.tablespaces = append(l.tablespaces, backup.Tablespace{OID: oid, Location: location})
	} else {
		l.addDir(name) // an in-place tablespace is restored into the data directory
	}
	dir := path.Join(name, l.source.tablespaceDir)
	l.addDir(dir)
	return l.addContent(dir)
}

// tablespaceOID returns the OID if name is the path of a tablespace.
func tablespaceOID(name string) (oid uint32, ok bool) {
	digits, found := strings.CutPrefix(name, tablespacesDir+"/")
	if !found {
		return 0, false
	}
	n, err := strconv.ParseUint(digits, 10, 32)
	return uint32(n), err == nil
}
