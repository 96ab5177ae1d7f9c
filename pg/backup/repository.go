package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// Repository stores backups and WAL. It is safe for concurrent use, also by several processes and
// hosts.
type Repository struct {
	place string // its URL or directory, for errors
	store store
	codec *codec
	ext   string // extension of the objects that it writes
	key   keyring
	// orNone makes it also read what has no authentication code, though it has a key.
	orNone bool
	// system is the system identifier of the cluster that owns the repository, or zero until it is needed. It
	// does not change then, whatever somebody writes into the repository.
	system atomic.Uint64
	// large is held while a large record is in memory.
	large sync.Mutex

	decoders decoders
}

// Object is a stored object.
type Object struct {
	Name   string    // without the extensions of the encoding
	Stored string    // the full name
	Size   int64     // bytes as stored
	At     time.Time // when it was last written, by the clock of the store
}

// Open prepares the use of a repository. It reads the key file; it does not write,
// and does not ask an object store anything: whether that can be reached shows
// with the first use. Close releases it.
func Open(_ context.Context, c Config) (*Repository, error) {
	l, err := parseLocation(c.URL)
	if err != nil {
		return nil, err
	}
	codec, err := newCodec(c.Compression)
	if err != nil {
		return nil, err
	}
	key, err := readKey(c.KeyFile)
	if err != nil {
		return nil, err
	}
	s, err := openStore(l, c.Retry)
	if err != nil {
		return nil, err
	}
	r := &Repository{place: l.String(), store: s, codec: codec, ext: codec.ext, key: key, orNone: c.AllowUnauthenticated}
	if key.recipient != nil {
		r.ext += ageExt
	}
	return r, nil
}

func openStore(l location, retry Retry) (store, error) {
	if l.scheme == "file" {
		return newDirectory(l.path), nil
	}
	return openBucket(l, retry)
}

// Close releases connections. Readers and writers must be done.
func (r *Repository) Close() error { return r.store.close() }

// ReadStored returns the bytes of an object as they are stored, without checking them. The name is
// the full name.
func (r *Repository) ReadStored(ctx context.Context, object string) (io.ReadCloser, error) {
	if err := validObject(object); err != nil {
		return nil, err
	}
	return r.store.open(ctx, object)
}

// Stat returns an object by its name without extensions. If it exists in several encodings, that is
// the one that Read reads.
func (r *Repository) Stat(ctx context.Context, name string) (Object, error) {
	versions, err := r.versions(ctx, name)
	if err != nil {
		return Object{}, err
	}
	if len(versions) == 0 {
		return Object{}, fmt.Errorf("object %s: %w", name, ErrNotFound)
	}
	return versions[0], nil
}

// versions returns an object in all encodings in which it exists. The one to read comes first: that of
// the current configuration, or else the newest.
func (r *Repository) versions(ctx context.Context, name string) ([]Object, error) {
	if err := validObject(name); err != nil {
		return nil, err
	}
	objects, err := r.List(ctx, name)
	if err != nil {
		return nil, err
	}
	objects = slices.DeleteFunc(objects, func(o Object) bool { return o.Name != name })
	slices.SortStableFunc(objects, func(a, b Object) int {
		own := name + r.ext
		if (a.Stored == own) != (b.Stored == own) {
			if a.Stored == own {
				return -1
			}
			return 1
		}
		return b.At.Compare(a.At)
	})
	return objects, nil
}

// List returns the objects whose full names begin with a prefix, sorted by Name.
// It does not return objects that are still being written.
func (r *Repository) List(ctx context.Context, prefix string) ([]Object, error) {
	if err := validPrefix(prefix); err != nil {
		return nil, err
	}
	stored, err := r.store.list(ctx, prefix)
	if err != nil {
		return nil, err
	}
	objects := make([]Object, 0, len(stored))
	for _, o := range stored {
		if validObject(o.name) == nil {
			objects = append(objects, Object{Name: plainName(o.name), Stored: o.name, Size: o.size, At: o.at})
		}
	}
	slices.SortFunc(objects, func(a, b Object) int {
		if order := strings.Compare(a.Name, b.Name); order != 0 {
			return order
		}
		return strings.Compare(a.Stored, b.Stored)
	})
	return objects, nil
}

// Delete deletes an object by its full name. It returns nil if there is no such object.
func (r *Repository) Delete(ctx context.Context, object string) error {
	if err := validObject(object); err != nil {
		return err
	}
	return r.store.remove(ctx, object)
}

// Create begins a new object. The caller must call Commit or Abort. The end of the context cancels the
// upload.
func (r *Repository) Create(ctx context.Context, name string, o CreateOptions) (*Writer, error) {
	if err := validObject(name); err != nil {
		return nil, err
	}
	if plainName(name) != name {
		return nil, fmt.Errorf("object %s: the name must not have the extension of an encoding", name)
	}
	others, err := r.versions(ctx, name)
	if err != nil {
		return nil, err
	}
	if o.IfAbsent && len(others) > 0 {
		return nil, fmt.Errorf("object %s: %w", others[0].Stored, ErrExists)
	}
	return newWriter(ctx, r, name+r.ext, others, o)
}

// Read returns the content of an object by its name without extensions, in whatever encoding it is
// stored. The reader returns io.EOF only if all checksums are valid. Its errors wrap ErrDamaged if the
// object was changed, ErrKey if no key can decrypt it, ErrUnauthenticated if the repository has a key and
// somebody without that key may have written the object, and ErrUnavailable if the repository stopped
// answering. The end of the context ends the reading.
func (r *Repository) Read(ctx context.Context, name string) (io.ReadCloser, error) {
	return r.read(ctx, name, r.orNone)
}

// ReadUnauthenticated is Read for an object that may have no authentication code. It is for comparing the
// object with something that the caller trusts.
func (r *Repository) ReadUnauthenticated(ctx context.Context, name string) (io.ReadCloser, error) {
	return r.read(ctx, name, true)
}

// IsAuthentic reports whether somebody with the key has written an object. It reads only the beginning of the
// object. Without a key, everything counts as authentic.
func (r *Repository) IsAuthentic(ctx context.Context, name string) (bool, error) {
	problem, err := r.problemOf(ctx, name)
	return problem == nil, err
}

// IsForged reports whether somebody without the key has written an object, and not an earlier version of ram, whose
// objects are encrypted but have no authentication code. What no key opens does not count as forged: this host may lack
// the newest key. Neither does what AllowUnauthenticated allows.
func (r *Repository) IsForged(ctx context.Context, name string) (bool, error) {
	problem, err := r.problemOf(ctx, name)
	if errors.Is(problem, errNoCode) || errors.Is(problem, ErrKey) || r.orNone && errors.Is(problem, errNotEncrypted) {
		return false, err
	}
	return problem != nil, err
}

// problemOf returns the reason why an object is not authentic, or nil.
func (r *Repository) problemOf(ctx context.Context, name string) (problem, err error) {
	if r.key.recipient == nil {
		return nil, nil
	}
	object, err := r.read(ctx, name, false)
	if errors.Is(err, ErrUnauthenticated) || errors.Is(err, ErrKey) || errors.Is(err, ErrDamaged) {
		return err, nil
	}
	if err != nil {
		return nil, err
	}
	return nil, object.Close()
}

func (r *Repository) read(ctx context.Context, name string, orNone bool) (io.ReadCloser, error) {
	if err := validObject(name); err != nil {
		return nil, err
	}
	object := name + r.ext
	stored, err := r.store.open(ctx, object)
	if errors.Is(err, ErrNotFound) {
		var found Object
		if found, err = r.Stat(ctx, name); err != nil {
			return nil, err
		}
		object = found.Stored
		stored, err = r.store.open(ctx, object)
	}
	if err != nil {
		return nil, err
	}
	reader, err := newReader(ctx, r, stored, object, orNone)
	if err != nil {
		stored.Close()
		return nil, err
	}
	return reader, nil
}
