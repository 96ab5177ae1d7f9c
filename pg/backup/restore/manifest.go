package restore

import (
	"context"
	"fmt"
	"io"
	"path"
	"path/filepath"
	"strings"
	"sync/atomic"

	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/internal/manifest"
)

// readManifest returns the files that the manifest of a backup lists.
func readManifest(ctx context.Context, r *backup.Repository, e backup.Entry) (*manifest.Expected, error) {
	name := backup.ManifestName(e.ID)
	object, err := r.Read(ctx, name)
	if err != nil {
		return nil, err
	}
	defer object.Close()
	from := &objectReader{from: object, done: new(atomic.Int64)}
	files := manifest.NewExpected(e.SegmentSize)
	if _, err := manifest.Read(from, files.Add); err != nil {
		return nil, from.explain(name, err)
	}
	return files, nil
}

// objectReader saves any read error, so that explain can distinguish read errors from invalid content.
type objectReader struct {
	from io.Reader
	done *atomic.Int64 // incremented by the bytes read
	err  error
}

func (r *objectReader) Read(p []byte) (int, error) {
	n, err := r.from.Read(p)
	r.done.Add(int64(n))
	if err != nil && err != io.EOF {
		r.err = err
	}
	return n, err
}

// explain returns the saved read error, which already includes the object name. If there is none, err was caused by the
// object's content and is wrapped in backup.ErrDamaged.
func (r *objectReader) explain(object string, err error) error {
	if r.err != nil {
		return r.err
	}
	return fmt.Errorf("object %s: %w: %w", object, backup.ErrDamaged, err)
}

// localName returns the path of an archive entry relative to the archive's target directory. It returns an error if the
// path escapes that directory.
func localName(name string) (string, error) {
	clean := path.Clean(strings.TrimSuffix(name, "/"))
	if strings.ContainsRune(name, 0) || !filepath.IsLocal(clean) {
		return "", fmt.Errorf("the path %q is outside the directory", name)
	}
	return clean, nil
}
