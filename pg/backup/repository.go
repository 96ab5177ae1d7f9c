package backup

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup/objstore"
)

// Repository stores backups and WAL. It is safe for concurrent use, also by several processes and hosts. A Repository
// gives access to the objects of one database system; see System.
//
// An object has a full name, which includes the extensions of its encoding (such as ".zst.age"), and a plain name,
// which does not. Methods that access the store return ErrUnavailable if it is unreachable or rejects the request.
type Repository struct {
	location string // URL or directory, for error messages
	store    store
	codec    *codec
	ext      string // extension of newly written objects
	key      keyring
	// allowUnauthenticated allows reading objects without a MAC even though there is a key.
	allowUnauthenticated bool
	// systemID is the argument of the System call that returned the Repository, or zero. prefix is empty for the first
	// system.
	systemID pg.SystemID
	prefix   string
	// first caches the system identifier in ram.json, and is zero until it is needed. Later changes to ram.json do not
	// affect the cached value.
	first atomic.Uint64
	// large is held while a large record is in memory.
	large sync.Mutex

	workers  int // as in Config
	segments *SegmentCache
	headers  *HeaderCache
	decoders decoders
}

// Object describes a stored object.
type Object struct {
	Name   string    // the plain name, without encoding extensions
	Stored string    // the full name
	Size   int64     // bytes as stored
	At     time.Time // last modification time, by the store's clock
}

// Open returns the repository described by c. It reads the key file but does not access the store, so connection errors
// surface on first use. It returns an error if the URL or compression method is invalid, and ErrKey if the key file is
// unusable. The caller must call Close.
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
	s, err := openStore(l, c)
	if err != nil {
		return nil, err
	}
	r := &Repository{location: l.String(), store: s, codec: codec, ext: codec.ext, key: key, allowUnauthenticated: c.AllowUnauthenticated}
	r.segments = cmp.Or(c.Segments, new(SegmentCache))
	r.headers = c.Headers
	r.workers = c.Workers
	if key.recipient != nil {
		r.ext += ageExt
	}
	return r, nil
}

func openStore(l location, c Config) (store, error) {
	if l.scheme != "s3" && (c.Lock.Days > 0 || !c.AsOf.IsZero()) {
		return nil, fmt.Errorf("repository %s: object_lock and as_of require an s3 URL", l)
	}
	if c.AsOf.After(time.Now()) { // the view could still change
		return nil, fmt.Errorf("repository %s: as_of is in the future; specify a time before the damage", l)
	}
	if l.scheme == "file" {
		return newInterruptible(&directory{path: l.path}, l.path), nil
	}
	return openBucket(l, c)
}

// Close closes the repository's connections. All readers and writers must have finished.
func (r *Repository) Close() error { return r.store.close() }

// ReadStored returns the raw bytes of the object with the given full name, without decoding or verifying them. It
// returns ErrNotFound if there is no such object.
func (r *Repository) ReadStored(ctx context.Context, object string) (io.ReadCloser, error) {
	if err := validObject(object); err != nil {
		return nil, err
	}
	return r.store.open(ctx, object, objstore.Range{})
}

// Describe downloads the object with the given full name, and returns its size and SHA-256. Plain remains zero.
// progress, if not nil, receives the number of bytes of each read. Describe returns ErrNotFound if there is no such
// object.
func (r *Repository) Describe(ctx context.Context, object string, progress func(n int)) (Stored, error) {
	from, err := r.ReadStored(ctx, object)
	if err != nil {
		return Stored{}, err
	}
	defer from.Close()
	sum, size := sha256.New(), int64(0)
	for buffer := make([]byte, 256<<10); err != io.EOF; {
		var n int
		if n, err = from.Read(buffer); err != nil && err != io.EOF {
			return Stored{}, err
		}
		sum.Write(buffer[:n])
		if size += int64(n); progress != nil {
			progress(n)
		}
	}
	return Stored{Object: object, Size: size, SHA256: hex.EncodeToString(sum.Sum(nil))}, nil
}

// Stat returns the object with the given plain name, or ErrNotFound. If the object exists in several encodings, Stat
// returns the one that Read uses.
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

// versions returns all stored encodings of an object in order of preference: the configured encoding first, then the
// others from newest to oldest.
func (r *Repository) versions(ctx context.Context, name string) ([]Object, error) {
	if err := validObject(name); err != nil {
		return nil, err
	}
	objects, err := r.List(ctx, name)
	if err != nil {
		return nil, err
	}
	objects = slices.DeleteFunc(objects, func(o Object) bool { return o.Name != name })
	slices.SortStableFunc(objects, func(a, b Object) int { return b.At.Compare(a.At) })
	if i := slices.IndexFunc(objects, func(o Object) bool { return o.Stored == name+r.ext }); i > 0 {
		objects = slices.Concat(objects[i:i+1], objects[:i], objects[i+1:])
	}
	return objects, nil
}

// List returns the objects whose full names begin with a prefix, sorted by Name.
// It does not return objects that are still being written.
func (r *Repository) List(ctx context.Context, prefix string) ([]Object, error) {
	return r.ListFunc(ctx, prefix, func(Object) bool { return true })
}

// ListFunc is like List, but returns, and holds in memory, only the objects for which keep returns true.
func (r *Repository) ListFunc(ctx context.Context, prefix string, keep func(Object) bool) ([]Object, error) {
	if err := validPrefix(prefix); err != nil {
		return nil, err
	}
	objects := []Object{}
	err := r.store.walk(ctx, prefix, func(o objstore.Object) {
		object := Object{Name: plainName(o.Key), Stored: o.Key, Size: o.Size, At: o.At}
		// A name that ram cannot have written is ignored.
		if keep(object) && validObject(o.Key) == nil {
			objects = append(objects, object)
		}
	})
	if err != nil {
		return nil, err
	}
	slices.SortFunc(objects, func(a, b Object) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Stored, b.Stored))
	})
	return objects, nil
}

// Delete deletes the object with the given full name. It returns nil if there is no such object.
func (r *Repository) Delete(ctx context.Context, object string) error {
	if err := validObject(object); err != nil {
		return err
	}
	return r.store.remove(ctx, object)
}

// Create starts writing an object with the given plain name. The caller must call Commit or Abort. Canceling ctx
// cancels the upload. With o.IfAbsent, Create returns ErrExists if the object already exists.
func (r *Repository) Create(ctx context.Context, name string, o CreateOptions) (*Writer, error) {
	if err := validObject(name); err != nil {
		return nil, err
	}
	if plainName(name) != name {
		return nil, fmt.Errorf("object %s: the name must not have the extension of an encoding", name)
	}
	// The name may exist in other encodings, which a conditional write would miss. Commit deletes them.
	others, err := r.versions(ctx, name)
	if err != nil {
		return nil, err
	}
	if o.IfAbsent && len(others) > 0 {
		return nil, fmt.Errorf("object %s: %w", others[0].Stored, ErrExists)
	}
	return newWriter(ctx, r, name+r.ext, others, o)
}

// Write stores content as the object with the given plain name. It returns the errors of Create and Writer.Commit.
func (r *Repository) Write(ctx context.Context, name string, content []byte, o CreateOptions) (Stored, error) {
	w, err := r.Create(ctx, name, o)
	if err != nil {
		return Stored{}, err
	}
	defer w.Abort()
	if _, err := w.Write(content); err != nil {
		return Stored{}, err
	}
	return w.Commit()
}

// Read returns the decoded content of the object with the given plain name, in whichever encoding it is stored. The
// reader returns io.EOF only if all checksums are valid. Canceling ctx cancels the download.
//
// Errors from Read and from the reader wrap ErrNotFound if there is no such object, ErrDamaged if it is corrupt, ErrKey
// if no key can decrypt it, ErrUnauthenticated if the repository has a key and the object has no valid MAC, and
// ErrUnavailable if the store fails.
func (r *Repository) Read(ctx context.Context, name string) (io.ReadCloser, error) {
	return r.read(ctx, name, r.allowUnauthenticated)
}

// Strict returns a view of the repository that ignores Config.AllowUnauthenticated. It is valid until r is closed.
func (r *Repository) Strict() *Repository {
	if !r.allowUnauthenticated {
		return r
	}
	v := r.view(r.systemID, pg.SystemID(r.first.Load()))
	v.allowUnauthenticated = false
	return v
}

// ReadUnauthenticated is like Read, but accepts an object without a MAC. Use it only to compare the object with trusted
// data.
func (r *Repository) ReadUnauthenticated(ctx context.Context, name string) (io.ReadCloser, error) {
	return r.read(ctx, name, true)
}

// IsAuthentic reports whether an object was written by a holder of the key. It reads only the object's header. If the
// repository has no key, every object is considered authentic. Otherwise it returns ErrNotFound if there is no such
// object.
func (r *Repository) IsAuthentic(ctx context.Context, name string) (bool, error) {
	problem, err := r.authenticityError(ctx, name)
	return problem == nil, err
}

// IsForged reports whether an object was written without the key. It reports false for:
//   - objects from earlier versions of ram, which are encrypted but have no MAC;
//   - objects that no key decrypts, because this host may lack the newest key;
//   - objects that Config.AllowUnauthenticated permits.
func (r *Repository) IsForged(ctx context.Context, name string) (bool, error) {
	problem, err := r.authenticityError(ctx, name)
	permitted := r.allowUnauthenticated && errors.Is(problem, errNotEncrypted)
	if errors.Is(problem, errNoMAC) || errors.Is(problem, ErrKey) || permitted {
		return false, err
	}
	return problem != nil, err
}

// authenticityError returns the reason why an object fails authentication, or nil, as problem. err means that the
// object could not be checked.
func (r *Repository) authenticityError(ctx context.Context, name string) (problem, err error) {
	if r.key.recipient == nil {
		return nil, nil
	}
	// Opening the object verifies the MAC in its header.
	object, err := r.read(ctx, name, false)
	if errors.Is(err, ErrUnauthenticated) || errors.Is(err, ErrKey) || errors.Is(err, ErrDamaged) {
		return err, nil
	}
	if err != nil {
		return nil, err
	}
	return nil, object.Close()
}

func (r *Repository) read(ctx context.Context, name string, allowUnauthenticated bool) (io.ReadCloser, error) {
	if err := validObject(name); err != nil {
		return nil, err
	}
	object := name + r.ext
	stored, err := r.store.open(ctx, object, objstore.Range{})
	if errors.Is(err, ErrNotFound) {
		// The object may have been written with another extension.
		var found Object
		if found, err = r.Stat(ctx, name); err != nil {
			return nil, err
		}
		object = found.Stored
		stored, err = r.store.open(ctx, object, objstore.Range{})
	}
	if err != nil {
		return nil, err
	}
	reader, err := newReader(ctx, r, stored, object, allowUnauthenticated)
	if err != nil {
		stored.Close()
		return nil, err
	}
	return reader, nil
}
