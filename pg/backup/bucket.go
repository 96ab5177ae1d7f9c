package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/ramhq/ram/pg/backup/objstore"
)

// bucket implements store on an object store.
type bucket struct {
	location string
	prefix   string // ends in a slash, or is empty
	config   Config
	client   retryingClient
	// versioned is the driver without the retry layer. It is nil if the driver does not support object versions.
	versioned objstore.Versioned
	// sequential is set if the parts of an object must be uploaded in order, as Google Cloud Storage requires.
	sequential bool
	// unconditional is set once the server has rejected a conditional create as unsupported. From then on, an existence
	// check replaces the condition.
	unconditional atomic.Bool
}

// openBucket returns the store for a bucket without sending a request. With c.AsOf, which the caller permits only for a
// driver with object versions, the store is a read-only view of that time.
func openBucket(l location, c Config) (*bucket, error) {
	client, err := objstore.Open(l.scheme, l.bucket, l.query)
	if err != nil {
		return nil, fmt.Errorf("repository %s: %w", l, err)
	}
	b := &bucket{location: l.String(), prefix: l.path, config: c, client: retryingClient{client, c.Retry}, sequential: l.scheme == "gs"}
	b.versioned, _ = client.(objstore.Versioned)
	if !c.AsOf.IsZero() {
		b.client.Bucket = objstore.AsOf(b.versioned, c.AsOf)
		b.location += " as of " + c.AsOf.UTC().Format(time.RFC3339)
	}
	if b.prefix != "" {
		b.prefix += "/"
	}
	return b, nil
}

func (b *bucket) close() error {
	b.client.Close()
	return nil
}

// failure converts an object store error to an error of this package.
func (b *bucket) failure(ctx context.Context, name string, err error) error {
	// A request that the caller has canceled is no evidence that the repository is unavailable.
	if cause := context.Cause(ctx); cause != nil {
		return fmt.Errorf("object %s in %s: %w", name, b.location, cause)
	}
	switch {
	case errors.Is(err, objstore.ErrReadOnly):
		return fmt.Errorf("repository %s: %w", b.location, ErrReadOnly)
	case errors.Is(err, objstore.ErrNoBucket):
		return b.noBucket()
	case errors.Is(err, objstore.ErrConflict):
		return fmt.Errorf("object %s in %s: %w", name, b.location, errConflict)
	case errors.Is(err, objstore.ErrNoConditions):
		return fmt.Errorf("object %s in %s: %w: %w", name, b.location, errNoConditions, err)
	case errors.Is(err, objstore.ErrNotFound):
		return fmt.Errorf("object %s: %w in %s", name, ErrNotFound, b.location)
	case errors.Is(err, objstore.ErrExists):
		return fmt.Errorf("object %s: %w in %s", name, ErrExists, b.location)
	case errors.Is(err, objstore.ErrDenied):
		return fmt.Errorf("object %s in %s: %w: permission denied for ramd's credentials: %w", name, b.location, ErrUnavailable, err)
	}
	return fmt.Errorf("object %s in %s: %w: %w", name, b.location, ErrUnavailable, err)
}

func (b *bucket) noBucket() error {
	return fmt.Errorf("repository %s: %w: there is no such bucket; create it, or correct the URL", b.location, ErrUnavailable)
}

func (b *bucket) open(ctx context.Context, name string, part objstore.Range) (io.ReadCloser, error) {
	body, err := b.client.Get(ctx, b.prefix+name, part)
	if err != nil {
		return nil, b.failure(ctx, name, err)
	}
	return &bucketReader{ReadCloser: body, ctx: ctx, b: b, name: name}, nil
}

// bucketReader converts the errors of a download to those of this package.
type bucketReader struct {
	io.ReadCloser
	ctx  context.Context // passed to open
	b    *bucket
	name string
}

func (r *bucketReader) Read(p []byte) (int, error) {
	n, err := r.ReadCloser.Read(p)
	if err != nil && err != io.EOF {
		err = r.b.failure(r.ctx, r.name, err)
	}
	return n, err
}

func (b *bucket) walk(ctx context.Context, prefix string, visit func(objstore.Object)) error {
	for page := ""; ; {
		found, next, err := b.client.List(ctx, b.prefix+prefix, page)
		if err != nil {
			if err = b.failure(ctx, prefix+"*", err); errors.Is(err, ErrNotFound) {
				// A prefix without objects yields an empty listing, so only the bucket can be missing.
				return b.noBucket()
			}
			return err
		}
		for _, o := range found {
			if name, ours := strings.CutPrefix(o.Key, b.prefix); ours {
				visit(objstore.Object{Key: name, Size: o.Size, At: o.At})
			}
		}
		if next == "" {
			return nil
		}
		page = next
	}
}

// versions returns nil, because a bucket has no directories whose changes could be detected.
func (*bucket) versions(context.Context, string) (map[string]directoryVersion, error) {
	return nil, nil
}

func (b *bucket) remove(ctx context.Context, name string) error {
	err := b.client.Delete(ctx, b.prefix+name)
	if err == nil {
		return nil
	}
	if err = b.failure(ctx, name, err); errors.Is(err, ErrNotFound) {
		return nil
	}
	return err
}

// exists reports whether an object exists. It is used for servers without conditional requests.
func (b *bucket) exists(ctx context.Context, name string) (bool, error) {
	objects, err := listStored(ctx, b, name)
	return slices.ContainsFunc(objects, func(o objstore.Object) bool { return o.Key == name }), err
}
