package backup

import (
	"fmt"
	"regexp"
	"strings"

	"github.com/ramhq/ram/pg"
)

const (
	ownerObject   = "ram.json"
	keyObject     = "key"
	backupsPrefix = "backups/"
	dataPrefix    = "data/"
	walPrefix     = "wal/"

	entryFile        = "backup.json"
	pinFile          = "begin.json"
	packsFile        = "packs.json"
	mapFile          = "map"
	verificationFile = "proof.json"
)

var objectPattern = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]*(/[A-Za-z0-9][A-Za-z0-9._-]*)*$`)

// maxObjectName is the maximum length of an object name in bytes. It leaves room for the URL's prefix within the limits
// of file systems and object stores.
const maxObjectName = 400

// MapName returns the object name of a backup's map.
func MapName(id string) string { return backupObject(id, mapFile) }

func backupObject(id, file string) string { return backupsPrefix + id + "/" + file }
func entryName(id string) string          { return backupObject(id, entryFile) }
func verificationName(id string) string   { return backupObject(id, verificationFile) }

// historyPrefix begins the names of the objects that describe timelines.
const historyPrefix = walPrefix + "history/"

// WALName returns the object name of a file that PostgreSQL archives. It returns an error if pg.ParseWALFile rejects
// the file name. Segments are grouped in directories by timeline and by the first 16 digits of their names.
func WALName(file string) (string, error) {
	f, err := pg.ParseWALFile(file)
	if err != nil {
		return "", err
	}
	if f.Kind == pg.TimelineHistoryFile {
		return historyPrefix + file, nil
	}
	return walPrefix + file[:8] + "/" + file[:16] + "/" + file, nil
}

// WALPrefixesFrom returns prefixes that together match the directory of a segment, and all later directories on its own
// and on later timelines. There are at most 241. The segment's name must be valid.
func WALPrefixesFrom(segment string) []string {
	directory := walPrefix + segment[:8] + "/" + segment[:16]
	prefixes := []string{directory + "/"}
	// A later directory has a higher digit at the first position in which the two differ.
	for i := range 16 {
		common := walPrefix + segment[:i]
		if i >= 8 {
			common = walPrefix + segment[:8] + "/" + segment[:i]
		}
		_, higher, _ := strings.Cut("0123456789ABCDEF", segment[i:i+1])
		for _, digit := range higher {
			prefixes = append(prefixes, common+string(digit))
		}
	}
	return prefixes
}

// validObject rejects names that escape the repository, are hidden, or have a special meaning in some stores.
func validObject(name string) error {
	if len(name) > maxObjectName || !objectPattern.MatchString(name) {
		return fmt.Errorf("%q is not the name of an object in a repository", name)
	}
	return nil
}

// validPrefix rejects prefixes that cannot match a valid name. The empty prefix is valid.
func validPrefix(prefix string) error {
	if trimmed := strings.TrimSuffix(prefix, "/"); trimmed != "" && validObject(trimmed) != nil {
		return fmt.Errorf("%q is not the prefix of objects in a repository", prefix)
	}
	return nil
}
