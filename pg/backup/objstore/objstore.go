// Package objstore is the interface between backup repositories and object stores.
//
// The drivers are in the packages s3, azure and gcs below it, and use the SDKs of the vendors. As with database/sql,
// a program imports the drivers that it needs for their side effect. Only ramd does, so no other program or test has
// to compile the SDKs.
package objstore

import (
	"context"
	"fmt"
	"io"
	"net/url"
	"time"
)

// Attempts is how often a driver sends a request before it returns a temporary error. UploadAttempts applies to the
// requests of an Upload, because the failure of one part loses all the others.
const (
	Attempts       = 3
	UploadAttempts = 6
)

// Bucket is a bucket or container. It is safe for concurrent use. Errors wrap the Err variables of this package where
// they apply, and contain no credentials. A call that has failed can be repeated with the same arguments.
type Bucket interface {
	// Put creates an object with one request.
	Put(ctx context.Context, key string, content []byte, o WriteOptions) error
	// Begin starts an object that is sent in parts. The context only governs this call.
	Begin(ctx context.Context, key string, o WriteOptions) (Upload, error)
	// Get returns the content of an object. The context governs the reader until it is closed.
	Get(ctx context.Context, key string) (io.ReadCloser, error)
	// List returns one page of the objects whose keys have a prefix, in any order, and the token of the next page.
	// The token of the first page is empty, and so is the one that follows the last.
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
}

// Upload is an object that is sent in parts. It is not visible before Finish. Unless Finish succeeds, the caller must
// call Cancel. After an error, Send and Finish can be called again with the same arguments.
type Upload interface {
	// Send sends a part that is not the last. Parts are numbered from 1 and have at least 5 MB. They may be sent
	// concurrently, except to Google Cloud Storage, which requires them in order.
	Send(ctx context.Context, number int, part []byte) error
	// Finish sends the last part and makes the object visible. All calls of Send must have returned.
	Finish(ctx context.Context, number int, last []byte) error
	// Cancel releases the upload, and removes its parts if the store has a request for that.
	Cancel(ctx context.Context) error
}

// Object is an entry of a listing.
type Object struct {
	Key  string
	Size int64     // in bytes
	At   time.Time // of the last write, by the clock of the store
}

// Driver returns the bucket with a name and the parameters of a repository URL. It validates the configuration and
// sends no request.
type Driver func(name string, query url.Values) (Bucket, error)

// drivers is indexed by URL scheme. It is only written during package initialization.
var drivers = map[string]Driver{}

// Register makes a driver available for a URL scheme. It must be called from an init function.
func Register(scheme string, driver Driver) { drivers[scheme] = driver }

// Open calls the driver of a URL scheme.
func Open(scheme, name string, query url.Values) (Bucket, error) {
	driver := drivers[scheme]
	if driver == nil {
		return nil, fmt.Errorf("this program has no driver for %s URLs", scheme)
	}
	return driver(name, query)
}
