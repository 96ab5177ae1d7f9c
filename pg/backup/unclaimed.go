package backup

import (
	"context"
	"errors"
	"regexp"

	"github.com/ramhq/ram/pg/backup/objstore"
)

// contentName matches the names of backups and WAL, in any system. Other files may share the repository's location.
var contentName = regexp.MustCompile(
	`^(` + laterSystemPrefix + `\d+/)?(` + backupsPrefix + `|` + dataPrefix + `|` + walPrefix + `)`)

// HasContent reports whether any system of the repository has a part of a backup, or WAL. It needs neither a key nor
// ram.json, and so distinguishes a new repository from one that has lost that file. A missing directory has no content.
func (r *Repository) HasContent(ctx context.Context) (bool, error) {
	s := r.view(0, 0).store
	if d, isDirectory := s.(interruptible); isDirectory {
		s = newInterruptible(&directory{path: d.path, mayLackOwner: true}, d.path)
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	for _, prefix := range []string{backupsPrefix, dataPrefix, walPrefix, laterSystemPrefix} {
		found := false
		err := s.walk(ctx, prefix, func(o objstore.Object) {
			if contentName.MatchString(o.Key) {
				found = true
				stop() // an archive can have millions of objects
			}
		})
		if found {
			return true, nil
		}
		if err != nil && !errors.Is(err, errNoOwnerFile) {
			return false, err
		}
	}
	return false, nil
}
