// Package objstore is the interface between backup repositories and object stores.
//
// The drivers are in the subpackages s3, azure and gcs, and use the vendors' SDKs. As with database/sql, a binary
// registers a driver by importing it. Only ramd imports the drivers, so that other binaries and their tests need not
// compile the SDKs.
package objstore

import (
	"context"
	"fmt"
	"io"
	"net/url"
	"time"
)

// Attempts is the number of times a driver sends a request before it returns a temporary error. UploadAttempts is the
// higher limit for the requests of an Upload, where the failure of one part loses all the others.
const (
	Attempts       = 3
	UploadAttempts = 6
)

// Bucket is a bucket or container. It is safe for concurrent use. Errors wrap this package's sentinel errors where
// applicable, and contain no credentials. A failed call can be retried with the same arguments.
type Bucket interface {
	// Put creates an object with one request.
	Put(ctx context.Context, key string, content []byte, o WriteOptions) error
	// Begin starts a multipart upload. The context applies only to this call.
	Begin(ctx context.Context, key string, o WriteOptions) (Upload, error)
	// Get returns a range of an object, or ErrNotFound. The context applies to the reader until it is closed.
	Get(ctx context.Context, key string, r Range) (io.ReadCloser, error)
	// List returns one page of the objects whose keys begin with prefix, in any order, and the token of the next page.
	// Pass an empty token for the first page; next is empty after the last page.
	List(ctx context.Context, prefix, page string) (objects []Object, next string, err error)
	// Delete removes an object. For a missing one it returns either nil or ErrNotFound.
	Delete(ctx context.Context, key string) error
	// Close releases idle connections.
	Close()
}

// WriteOptions are the settings of one new object.
type WriteOptions struct {
	// IfAbsent makes the write fail with ErrExists instead of replacing an object. Some S3 servers ignore it.
	IfAbsent bool
	// StorageClass is the store's name of a storage class or access tier. Empty means the bucket's default.
	StorageClass string
	// Lock is ignored unless the Bucket is Versioned.
	Lock Lock
}

// Upload is a multipart upload. The object is not visible before Finish. Unless Finish succeeds, the caller must call
// Cancel. After an error, Send and Finish can be retried with the same arguments.
type Upload interface {
	// Send sends any part but the last. Parts are numbered from 1 and must be at least 5 MB. They may be sent
	// concurrently, except to Google Cloud Storage, which requires them in order.
	Send(ctx context.Context, number int, part []byte) error
	// Finish sends the last part and makes the object visible. All calls of Send must have returned.
	Finish(ctx context.Context, number int, last []byte) error
	// Cancel abandons the upload and removes its parts, if the store supports that.
	Cancel(ctx context.Context) error
}

// Object is an entry of a listing.
type Object struct {
	Key  string
	Size int64     // in bytes
	At   time.Time // last modification time, by the store's clock
}

// Driver returns the Bucket for a bucket name and the query parameters of a repository URL. It validates the
// configuration but sends no request.
type Driver func(name string, query url.Values) (Bucket, error)

// drivers is indexed by URL scheme. It is only written during package initialization.
var drivers = map[string]Driver{}

// Register makes a driver available for a URL scheme. It must be called from an init function.
func Register(scheme string, driver Driver) { drivers[scheme] = driver }

// Open calls the driver registered for a URL scheme. It returns an error if there is none or the configuration is
// invalid.
func Open(scheme, name string, query url.Values) (Bucket, error) {
	driver := drivers[scheme]
	if driver == nil {
		return nil, fmt.Errorf("this binary has no driver for %s URLs", scheme)
	}
	return driver(name, query)
}
