package backup

import (
	"fmt"
	"net/url"
	"path"
	"strings"
	"time"
)

// Config specifies the location of a repository and how objects are written to it. It corresponds to the repository
// block of a spec.
type Config struct {
	// URL has the form file:///srv/backups, s3://bucket/prefix?region=..., gs://bucket/prefix or
	// azblob://container/prefix. It must not contain credentials, which come from the environment, files or the
	// platform. README.md lists the query parameters.
	URL string
	// Compression is "zstd" (the default), "lz4" or "none". It applies to writes only; objects in any of these
	// formats can be read.
	Compression string
	// KeyFile is the path of a file with age identities, one per line, as written by age-keygen. The first is used for
	// encryption and all are used for decryption. If KeyFile is empty, objects are not encrypted.
	KeyFile string
	// AllowUnauthenticated lets a repository with a key read objects that have no MAC: unencrypted objects, and objects
	// written by earlier versions of ram.
	AllowUnauthenticated bool
	// Retry controls how long requests are retried while an object store is unavailable.
	Retry Retry
	// StorageClass is the object store's storage class for the data of backups. WALStorageClass is the class for WAL
	// segments. Empty means the bucket's default.
	StorageClass, WALStorageClass string
	// Lock configures object locks, and requires an S3 bucket that was created with them enabled.
	Lock ObjectLock
	// AsOf, if not zero, makes the repository read-only and shows it as it was at that time, which must be in the past. It
	// requires a versioned S3 bucket.
	AsOf time.Time
	// Workers determines Repository.SmallReads. Zero means DefaultWorkers.
	Workers int
	// Segments, if not nil, keeps the listings of Repository.Segments beyond Close.
	Segments *SegmentCache
	// Headers, if not nil, speeds up many small reads from encrypted packs. Later damage to the cached parts goes
	// unnoticed.
	Headers *HeaderCache
}

// location is a parsed Config.URL.
type location struct {
	scheme string
	bucket string // object stores only
	path   string // the directory, or the prefix in the bucket without leading and trailing slashes
	query  url.Values
}

// parseLocation parses a repository URL. As in spec validation, errors quote only the scheme of an invalid URL.
func parseLocation(text string) (location, error) {
	u, err := url.Parse(text)
	if err != nil || u.Scheme == "" {
		return location{}, fmt.Errorf(`repository: this is not a URL; write "file:///srv/backups" or "s3://bucket/prefix?region=eu-north-1"`)
	}
	if u.User != nil {
		return location{}, fmt.Errorf("repository: a URL must not contain credentials; " +
			"they come from the environment, from files or from the platform")
	}
	l := location{scheme: u.Scheme, bucket: u.Host, path: path.Clean("/" + u.Path), query: u.Query()}
	switch u.Scheme {
	case "file":
		if u.Host != "" || !path.IsAbs(u.Path) || l.path == "/" {
			return location{}, fmt.Errorf(`repository: a file URL names an absolute path; write three slashes: "file:///srv/backups"`)
		}
	case "s3", "gs", "azblob":
		if u.Host == "" {
			return location{}, fmt.Errorf("repository: this %s URL names no bucket", u.Scheme)
		}
		l.path = strings.Trim(l.path, "/")
	default:
		return location{}, fmt.Errorf("repository: unsupported URL scheme %q; use file, s3, gs or azblob", u.Scheme)
	}
	return l, nil
}

// String returns the location without query parameters, for error messages.
func (l location) String() string {
	if l.scheme == "file" {
		return l.path
	}
	return strings.TrimSuffix(l.scheme+"://"+l.bucket+"/"+l.path, "/")
}
