package backup

import (
	"context"
	"io"

	"github.com/ramhq/ram/pg/backup/objstore"
)

// store stores named objects in a directory or a bucket. Names must have passed validObject. Errors include the object
// name and wrap ErrNotFound, ErrExists or ErrUnavailable where applicable. A store is safe for concurrent use.
type store interface {
	// create starts an upload. The object becomes visible on commit. With IfAbsent, commit returns ErrExists if the
	// object exists by then. Of the other options, only Workers applies. Canceling ctx cancels the upload.
	create(ctx context.Context, name string, o CreateOptions) (upload, error)
	// open reads a range that lies within an object. The zero Range is the whole object.
	open(ctx context.Context, name string, part objstore.Range) (io.ReadCloser, error)
	// walk calls visit for the objects whose names begin with the prefix, in any order.
	walk(ctx context.Context, prefix string, visit func(objstore.Object)) error
	// versions returns the directories that are two levels below a prefix, by their own prefix. It returns nil if the
	// store has no directories.
	versions(ctx context.Context, prefix string) (map[string]directoryVersion, error)
	// remove deletes an object. It returns nil if there is no such object.
	remove(ctx context.Context, name string) error
	close() error
}

// listStored returns the objects of a store whose names begin with the prefix, in any order.
func listStored(ctx context.Context, s store, prefix string) (objects []objstore.Object, err error) {
	if err := s.walk(ctx, prefix, func(o objstore.Object) { objects = append(objects, o) }); err != nil {
		return nil, err
	}
	return objects, nil
}

// upload is an object that is being written. It is not safe for concurrent use.
type upload interface {
	io.Writer
	// commit makes the object durable and visible. After an error, the caller must call abort.
	commit() error
	// abort cancels the upload. After commit it does nothing.
	abort()
}
