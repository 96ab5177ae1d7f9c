package objstore

import (
	"context"
	"errors"
	"io"
	"strings"
	"sync"
	"time"
)

// Versioned is a Bucket that keeps the earlier versions of its objects, and can lock them.
type Versioned interface {
	Bucket
	// Versions is like List, but returns all versions and delete markers. The entries of one key can span pages, with
	// the newer entries on the earlier pages. Within a page, the order is defined only for versions, not for delete
	// markers.
	Versions(ctx context.Context, prefix, page string) (versions []Version, next string, err error)
	// GetVersion is like Get for one version.
	GetVersion(ctx context.Context, key, version string, r Range) (io.ReadCloser, error)
	// ExtendLock extends the lock of an object's current version until at least l.Until. It never shortens a lock. It
	// returns ErrNotFound if there is no such object.
	ExtendLock(ctx context.Context, key string, l Lock) error
}

// Version is a version of an object, or a delete marker. At is its creation time.
type Version struct {
	Object
	ID      string
	Deleted bool
}

// Lock prevents the deletion of a version until a time. The zero value is no lock.
//
// See https://docs.aws.amazon.com/AmazonS3/latest/userguide/object-lock.html.
type Lock struct {
	// Compliance selects compliance mode, in which no user can remove the lock. In governance mode, a user with a
	// special permission can remove it.
	Compliance bool
	Until      time.Time
}

// ErrReadOnly is returned for writes to the result of AsOf.
var ErrReadOnly = errors.New("a bucket as of an earlier time is read-only")

// AsOf returns a read-only view of a bucket as it was at a time in the past, by the store's clock. The view lacks
// versions that have been deleted permanently.
func AsOf(b Versioned, at time.Time) Bucket { return &asOf{bucket: b, at: at} }

type asOf struct {
	bucket Versioned
	at     time.Time
	ids    sync.Map // the version ID of each key that a listing has found
}

// List implements Bucket. The versions of a key can span pages, so a page token also contains the last key whose
// version has been chosen.
func (b *asOf) List(ctx context.Context, prefix, page string) ([]Object, string, error) {
	decided, page, _ := strings.Cut(page, "\n")
	versions, next, err := b.bucket.Versions(ctx, prefix, page)
	if err != nil {
		return nil, "", err
	}
	current, last := map[string]Version{}, decided
	for _, v := range versions {
		// Skip older versions of the key that the previous page has decided, and versions after b.at. A key with a
		// newline could not be part of a page token.
		if v.Key == decided || v.At.After(b.at) || strings.Contains(v.Key, "\n") {
			continue
		}
		chosen, found := current[v.Key]
		// Timestamps may have a resolution of one second. In a tie, the object is considered to exist, because a
		// wrongly missing segment would end a recovery early.
		winsTie := v.At.Equal(chosen.At) && chosen.Deleted
		if !found || v.At.After(chosen.At) || winsTie {
			current[v.Key] = v
			last = max(last, v.Key)
		}
	}
	var objects []Object
	for key, v := range current {
		if !v.Deleted {
			objects = append(objects, v.Object)
			b.ids.Store(key, v.ID)
		}
	}
	if next != "" {
		next = last + "\n" + next
	}
	return objects, next, nil
}

// Get implements Bucket. Unless an earlier listing has found the key's version, Get lists the key, which records it in
// b.ids.
func (b *asOf) Get(ctx context.Context, key string, r Range) (io.ReadCloser, error) {
	id, found := b.ids.Load(key)
	for page, more := "", true; !found && more; more = page != "" {
		var err error
		if _, page, err = b.List(ctx, key, page); err != nil {
			return nil, err
		}
		id, found = b.ids.Load(key)
	}
	if !found {
		return nil, ErrNotFound
	}
	return b.bucket.GetVersion(ctx, key, id.(string), r)
}

// Put implements Bucket.
func (b *asOf) Put(context.Context, string, []byte, WriteOptions) error { return ErrReadOnly }

// Begin implements Bucket.
func (b *asOf) Begin(context.Context, string, WriteOptions) (Upload, error) { return nil, ErrReadOnly }

// Delete implements Bucket.
func (b *asOf) Delete(context.Context, string) error { return ErrReadOnly }

// Close implements Bucket.
func (b *asOf) Close() { b.bucket.Close() }
