package backup

import (
	"errors"
	"fmt"
)

// Sentinel errors, for use with errors.Is. Errors that wrap them add the name of the object or repository.
var (
	// ErrNotFound indicates that the repository is available but does not contain the object, backup or owner.
	ErrNotFound = errors.New("not found")
	// ErrExists indicates that the object or backup to be created already exists.
	ErrExists = errors.New("exists already")
	// ErrForeign indicates that the repository belongs to another cluster.
	ErrForeign = errors.New("the repository belongs to another cluster")
	// ErrKey indicates that the key is missing or invalid, or cannot decrypt the object.
	ErrKey = errors.New("no matching key")
	// ErrUnauthenticated indicates that the repository has a key and the object has no valid MAC under that key.
	ErrUnauthenticated = errors.New("not authenticated")
	// ErrDamaged indicates that the object is truncated or was modified after it was written.
	ErrDamaged = errors.New("damaged")
	// ErrFormat indicates that the object has a format which this version of ram cannot read.
	ErrFormat = errors.New("written by another version of ram")
	// ErrReadOnly indicates a write to a repository that was opened with Config.AsOf.
	ErrReadOnly = errors.New("it is read-only")
	// ErrUnavailable indicates that the repository is unreachable or rejected the request, so the state of the object
	// is unknown. A later retry may succeed.
	ErrUnavailable = errors.New("repository unavailable")
)

// errNoOwnerFile indicates that the directory has no ram.json: it was never claimed, or its file system is not
// mounted.
var errNoOwnerFile = fmt.Errorf("%w: there is no %s in the directory; is its file system mounted?", ErrUnavailable, ownerObject)
