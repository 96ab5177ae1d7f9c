package datadir

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/flock"
	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/instance/program"
)

// Config describes a data directory and the programs that work on it.
type Config struct {
	// Cluster and Node are written into the marker of the data directory.
	Cluster string
	Node    string
	// Path is the path of the data directory, with symbolic links resolved (see Resolve).
	Path string
	// WALDir is the directory in which each new data directory gets a directory for its WAL. If it is empty, the WAL
	// stays in the data directory, unless an operator has made pg_wal a link.
	WALDir string
	// StateDir is ramd's private directory, for state files, sockets and password files.
	StateDir string
	// Major is PostgreSQL's major version.
	Major int
	// SuperuserPassword returns the password that Init sets for the role pg.Superuser. pg.OwnSuperuser has the same
	// password.
	SuperuserPassword func() string
	// Runner runs PostgreSQL's programs.
	program.Runner
	// RecordsStarts reports whether markers may have Marker.TrustedStart, which ram 0.3 rejects. If it is nil, they may not.
	RecordsStarts func() bool
	Logger        zerolog.Logger
	// Failpoint is nil except in tests.
	Failpoint Failpoint
}

// Failpoint is called at the named points between the steps of a change. Tests kill the process there, to show that the
// next one can continue from the files (S9).
type Failpoint func(name string)

// Dir is one data directory, with a part for each of its resources. Its own methods are those that involve several
// parts, such as Inspect.
//
// The methods of Dir and of its parts are safe for concurrent use. In addition to the documented errors, they return
// any error from accessing files.
type Dir struct {
	*Location

	State       *StateDir
	Control     *ControlFile
	Conf        *Configuration
	Sequences   *Sequences
	WAL         *WAL
	WALLink     *WALLink
	Certificate *Certificate
	Log         *ServerLog
	Tablespaces *Tablespaces
	Kept        *KeptStore
	Staging     *Staging
	Restore     *RestoreDir
	Rewind      *Rewind
	Adoption    *Adoption
}

// New returns a Dir for c. It does not access the file system.
func New(c Config) *Dir {
	if c.Failpoint == nil {
		c.Failpoint = func(string) {}
	}
	l := &Location{Config: c}
	d := &Dir{Location: l}
	d.State = &StateDir{dir: l}
	d.Control = &ControlFile{dir: l}
	d.Conf = &Configuration{dir: l}
	d.Sequences = &Sequences{dir: l}
	d.WAL = &WAL{dir: l, control: d.Control}
	d.Certificate = &Certificate{dir: l, state: d.State}
	d.Log = &ServerLog{dir: l, conf: d.Conf}
	d.Tablespaces = &Tablespaces{dir: l, state: d.State}
	d.WALLink = &WALLink{dir: l, state: d.State, tablespaces: d.Tablespaces, wal: d.WAL}
	d.Kept = &KeptStore{dir: l, state: d.State, control: d.Control, wal: d.WAL, tablespaces: d.Tablespaces}
	d.Staging = &Staging{
		dir: l, state: d.State, conf: d.Conf, certificate: d.Certificate, log: d.Log,
		tablespaces: d.Tablespaces, walLink: d.WALLink, kept: d.Kept, suffix: buildSuffix,
	}
	d.Restore = &RestoreDir{*d.Staging}
	d.Restore.staging.suffix = restoreSuffix
	d.Rewind = &Rewind{dir: l, state: d.State, control: d.Control, conf: d.Conf, certificate: d.Certificate}
	d.Adoption = &Adoption{dir: l, state: d.State}
	return d
}

// Change is like Locked, but first finishes an interrupted swap. It returns ErrBuilding if another process is building
// a data directory.
func (d *Dir) Change(fn func() error) error {
	return d.Locked(func() error {
		if err := d.Staging.finishSwap(); err != nil {
			return err
		}
		return fn()
	})
}

var (
	// ErrForeign is returned when the path is neither empty nor a PostgreSQL data directory.
	ErrForeign = errors.New("is not empty and is not a PostgreSQL data directory")
	// ErrExists is returned by Init when a data directory already exists.
	ErrExists = errors.New("already holds a PostgreSQL cluster")
	// ErrWrongSystem is returned for a server or data directory of another cluster. ram does not modify it.
	ErrWrongSystem = errors.New("belongs to another cluster")
	// ErrRunning is returned when a server runs on a data directory that must not be in use.
	ErrRunning = errors.New("a server is running on the data directory")
	// ErrNotReplaceable is returned when the data directory cannot be renamed, and therefore cannot be replaced.
	ErrNotReplaceable = errors.New("cannot be renamed, which ram requires to create or replace a data directory")
)

// Resolve returns an absolute path in which the symbolic links of all existing elements are resolved. A data directory
// may be renamed later, and the rename must apply to the directory rather than to a link to it. Resolve returns an
// error if path is empty or an existing element cannot be accessed.
func Resolve(path string) (string, error) {
	if path == "" {
		return "", errors.New("no data directory is specified; set data_dir")
	}
	path, err := filepath.Abs(path)
	if err != nil {
		return "", err
	}
	real, err := filepath.EvalSymlinks(path)
	if err == nil {
		return real, nil
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return "", fmt.Errorf("data directory %s: %w; check the directories above it, or change data_dir", path, err)
	}
	parent, err := Resolve(filepath.Dir(path)) // the recursion ends at the root, which exists
	if err != nil {
		return "", err
	}
	return filepath.Join(parent, filepath.Base(path)), nil
}

// ErrBuilding is returned when another process is building a data directory at the same path.
var ErrBuilding = errors.New("another ramd is building a data directory here")

// Lock takes an exclusive lock on a directory; close the returned file to release it. It returns ErrBuilding if the
// lock is already held. The kernel releases the lock when its holder exits, so acquiring it proves that no other
// process is building there.
func Lock(as sysuser.User, path string) (*os.File, error) {
	dir, err := as.OpenDir(path)
	if err != nil {
		return nil, fmt.Errorf("%w; move it away", err)
	}
	// A timeout of zero makes one attempt.
	if err := flock.Lock(dir, 0); err != nil {
		dir.Close()
		if errors.Is(err, flock.ErrLocked) {
			return nil, fmt.Errorf("%w (%s); wait for it or stop it", ErrBuilding, path)
		}
		return nil, err
	}
	return dir, nil
}

// WrongSystem returns an error that wraps ErrWrongSystem and includes both system identifiers. The argument what names
// the server or directory, and begins the message.
func WrongSystem(what string, have, want pg.SystemID) error {
	return fmt.Errorf("%s %w: its system identifier is %s, not %s", what, ErrWrongSystem, have, want)
}

// IsReplaceableDamage reports whether a clone of the given generation may replace the data directory although Describe
// failed with err. The clone may do so if a file is missing, or if the marker shows that the directory belongs to this
// node and has an earlier generation.
func (d *Dir) IsReplaceableDamage(err error, generation uint64) bool {
	if err == nil {
		return false
	}
	own := d.OwnGeneration()
	return errors.Is(err, fs.ErrNotExist) || own != 0 && own < generation
}

// CheckReplaceable reports whether the data directory already has the given generation. It returns an error if the
// directory must not be replaced: ErrForeign if it is not a data directory, and ErrWrongSystem if its system identifier
// is not system.
func (d *Dir) CheckReplaceable(ctx context.Context, generation uint64, system pg.SystemID) (done bool, err error) {
	if exists, err := d.Exists(); !exists {
		return false, err
	}
	current, err := d.Describe(ctx, d.Path)
	if d.IsReplaceableDamage(err, generation) {
		return false, nil // too damaged to identify; it is kept under another name
	}
	if err != nil {
		return false, err
	}
	if current.SystemID != 0 && current.SystemID != system {
		return false, fmt.Errorf("%w; move %s away or change data_dir", WrongSystem("the data directory", current.SystemID, system), d.Path)
	}
	// The system identifier is zero for a directory of another major version. A directory whose rewind was interrupted
	// must be replaced even if it has the generation.
	return current.SystemID != 0 && current.Generation == generation && !current.Rewinding, nil
}

// HasReplaced reports whether a replaced data directory or an interrupted clone is awaiting RemoveReplaced.
func (d *Dir) HasReplaced() bool {
	paths, _, err := d.Kept.asides()
	_, interrupted := d.Staging.interruptedClone()
	return err == nil && len(paths) > 0 || interrupted
}

// RemoveReplaced removes the replaced data directories, after preserving their diverged WAL as specified by keep. Call
// it once the server on the new directory is streaming. It never removes a directory renamed by Retire. It also removes
// the files of an interrupted clone, which remain if the node has resumed using its old directory. It returns an error
// if the WAL cannot be preserved or a file cannot be removed.
func (d *Dir) RemoveReplaced(ctx context.Context, keep KeepWAL) error {
	d.changing.Lock()
	defer d.changing.Unlock()
	if _, interrupted := d.Staging.interruptedClone(); interrupted {
		if err := d.Staging.DiscardFailed(); err != nil {
			return err
		}
	}
	return d.Kept.removeAsides(ctx, keep)
}
