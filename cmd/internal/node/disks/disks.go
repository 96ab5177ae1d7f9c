package disks

import (
	"context"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/reconcile/state"
)

const (
	// diskInterval is the time between disk space checks while less than half of a disk is free. Otherwise
	// idleDiskInterval applies.
	diskInterval     = time.Second
	idleDiskInterval = 3 * time.Second
	// urgentDiskInterval applies while a disk is about to be full at its current rate, and until it is reported as full.
	urgentDiskInterval = 100 * time.Millisecond
)

// Monitor measures the node's disk space and manages its reserve. It is safe for concurrent use.
type Monitor struct {
	env    local.Environment
	server *local.Server

	space        *local.Check[struct{}, space]
	repositories *local.CheckSet[struct{}, measurement]
	// history is by device. Only the measurements of space use it.
	history map[uint64]*history
}

// space is the result of one measurement of all disks.
type space struct {
	fileSystems []state.FileSystem
	// besideData is state.Report.FreeSpace.
	besideData pg.Bytes
	terminated terminations
	// interval is the time until the next measurement.
	interval time.Duration
}

// NewMonitor returns a Monitor, which has no measurement until its Workers run.
func NewMonitor(env local.Environment, server *local.Server) *Monitor {
	d := &Monitor{env: env, server: server, history: map[uint64]*history{}, repositories: newRepositoryChecks(env)}
	d.space = local.NewCheck(local.CheckConfig[struct{}, space]{
		Name: "the disk space", Log: env.Log, Measure: d.measureAndRelieve,
		IntervalAfter: func(latest local.Result[struct{}, space]) time.Duration { return latest.Value.interval },
		Report: func(r *state.Report, latest local.Result[struct{}, space]) {
			r.FileSystems = latest.Value.fileSystems
			r.FreeSpace = latest.Value.besideData
			r.Terminated = latest.Value.terminated
		},
	})
	return d
}

// Workers returns the checks of the Monitor, which the caller must run.
func (d *Monitor) Workers() []local.Worker { return []local.Worker{d.space, d.repositories} }

// measureAndRelieve measures the disks. Unlike other checks, it also changes the host: it frees the reserve, and
// terminates sessions. Neither can wait for an action of the agent, because a disk can fill within a second, and because
// PostgreSQL needs space while the agent is busy starting it.
func (d *Monitor) measureAndRelieve(ctx context.Context, _ struct{}, previous space) (space, error) {
	found := d.fileSystems()
	for i := range found {
		d.keepReserve(&found[i])
	}
	next := space{terminated: previous.terminated.recent(), interval: idleDiskInterval}
	for _, f := range found {
		if d.history[f.device] == nil {
			d.history[f.device] = &history{}
		}
		h := d.history[f.device]
		d.measureUnreplicated(&f, h)
		relieved := d.relieve(ctx, f.FileSystem, h, &next.terminated)
		// The history reports a full disk only if it stays full, and determines the time of the next measurement.
		next.interval = min(next.interval, h.add(f.FileSystem, relieved, time.Now()))
		next.fileSystems = append(next.fileSystems, h.reported)
	}
	next.besideData = FreeSpace(filepath.Dir(d.server.DataDir()))
	return next, nil
}

// Full returns the name of a file system on which PostgreSQL has no space, or an empty string.
func (d *Monitor) Full() string {
	for _, f := range d.space.Latest().Value.fileSystems {
		if f.ForPostgres() && f.HasNoSpace() {
			return f.Name()
		}
	}
	return ""
}

// keepReserve allocates or frees the reserve of a file system. The reserve is a file that is created when space runs
// low, and deleted when the disk is full. It updates f.Reserve.
func (d *Monitor) keepReserve(f *fileSystem) {
	want := f.WantedReserve()
	log := d.env.Log.With().Str("disk", f.String()).Stringer("size", max(want, f.Reserve)).Logger()
	switch {
	case f.reserve.Path == "" || want == f.Reserve:
	case want == 0:
		if err := f.reserve.Free(); err != nil {
			log.Error().Err(err).Msg("the disk is full, and its reserve could not be freed")
			return
		}
		f.Reserve = 0
		log.Warn().Msg("the disk is full: freed the reserved space for PostgreSQL")
	default:
		if err := f.reserve.Allocate(int64(want)); err != nil {
			log.Debug().Err(err).Msg("no disk space could be reserved")
			return
		}
		f.Reserve = want
		log.Info().Msg("reserved disk space for emergencies")
	}
}

// diskDir is a directory that the node uses.
type diskDir struct {
	use  state.DiskUse
	path string
}

// diskDirs returns the directories that the node uses, in the order of state.DiskUse. They need not exist.
func (d *Monitor) diskDirs(as sysuser.User) []diskDir {
	data := d.server.DataDir()
	dirs := []diskDir{{state.UseData, data}, {state.UseWAL, d.server.WALDir()}}
	// A first clone writes to wal_dir. Once there is a pg_wal, only its disk can stop the server.
	_, err := as.Lstat(d.server.WALDir())
	if walDir := d.server.Address().WALDir; walDir != "" && err != nil {
		dirs = append(dirs, diskDir{state.UseWAL, walDir})
	}
	tablespaces, _ := datadir.TablespaceLinks(as, data)
	for _, path := range slices.Sorted(maps.Values(tablespaces)) {
		dirs = append(dirs, diskDir{state.UseTablespaces, path})
	}
	for _, path := range repositoryDirs(d.env) {
		dirs = append(dirs, diskDir{state.UseBackups, path})
	}
	return append(dirs, diskDir{state.UseRamd, d.env.StateDir})
}

// fileSystem is a file system and its reserve. The reserve's path is empty if the file system has no reserve.
type fileSystem struct {
	state.FileSystem
	reserve datadir.Reserve
	device  uint64
}

// fileSystems returns the space and the uses of every file system that the node uses. Directories on one device share
// an entry, and those that cannot be measured are omitted. Only the file systems of the data directory and of pg_wal
// have a reserve, the file that ramd deletes when the disk is full.
func (d *Monitor) fileSystems() []fileSystem {
	var list []fileSystem
	index := map[uint64]int{} // by device
	as, err := d.server.PostgresUser()
	if err != nil {
		return nil // PostgreSQL cannot have files if its user does not exist
	}
	for _, dir := range d.diskDirs(as) {
		found := d.measureDir(dir)
		if !found.valid {
			continue
		}
		i, known := index[found.device]
		if !known {
			i = len(list)
			index[found.device] = i
			list = append(list, fileSystem{FileSystem: found.space, device: found.device})
			if dir.use == state.UseData || dir.path == d.server.WALDir() {
				list[i].reserve, list[i].Reserve = datadir.ReserveOf(as, dir.path)
				// The reserve counts as free, because ramd can delete it at any time.
				list[i].Free += list[i].Reserve
			}
		}
		// Only a read-only mount of PostgreSQL's own directories counts.
		if dir.use != state.UseBackups && dir.use != state.UseRamd && isReadOnly(dir.path) {
			list[i].ReadOnly = true
		}
		if !slices.Contains(list[i].Contents, dir.use) {
			list[i].Contents = append(list[i].Contents, dir.use)
		}
	}
	var minFree pg.Bytes
	if c := d.env.Record().Spec; c != nil {
		n, _ := c.Node(d.env.Node)
		minFree = n.MinFreeSpace
	}
	for i := range list {
		f := &list[i]
		f.MinFree = minFree
		// When space is low, the report names the directories that an operator could delete.
		if f.Free < f.WarnBelow() {
			f.OldDirectories = d.oldDirectories(*f)
		}
	}
	return list
}

// oldDirectories returns the earlier data directories that have their data or their WAL on a file system. An operator
// could delete them.
func (d *Monitor) oldDirectories(f fileSystem) []string {
	dirs, _ := filepath.Glob(local.EscapeGlob(d.server.DataDir()) + ".ram-*-*")
	if slices.Contains(f.Contents, state.UseData) {
		return dirs
	}
	// The directories themselves are beside the data directory, on another file system. Only their pg_wal may be here.
	return slices.DeleteFunc(dirs, func(dir string) bool {
		wal := measure(filepath.Join(dir, "pg_wal"))
		return !wal.valid || wal.device != f.device
	})
}

// measureDir measures a directory, or returns the latest measurement of a repository.
func (d *Monitor) measureDir(dir diskDir) measurement {
	if dir.use == state.UseBackups {
		return d.repositories.Latest(dir.path).Value
	}
	return measure(dir.path)
}

// measurement is the file system of a directory. The zero value means that it could not be measured.
type measurement struct {
	valid  bool
	device uint64
	space  state.FileSystem
}

func measure(path string) measurement {
	var stat unix.Stat_t
	if unix.Stat(path, &stat) != nil {
		return measurement{}
	}
	space, err := spaceAt(path)
	return measurement{valid: err == nil, device: stat.Dev, space: space}
}

// spaceAt returns the space available to unprivileged users on the file system of path.
func spaceAt(path string) (state.FileSystem, error) {
	var s unix.Statfs_t
	if err := unix.Statfs(path, &s); err != nil {
		return state.FileSystem{}, err
	}
	block := pg.Bytes(s.Bsize)
	used := pg.Bytes(s.Blocks-s.Bfree) * block
	free := pg.Bytes(s.Bavail) * block
	return state.FileSystem{Size: used + free, Free: free, NoInodes: s.Files > 0 && s.Ffree == 0}, nil
}

// FreeSpace returns the free space on the file system of dir, or of its nearest existing parent.
func FreeSpace(dir string) pg.Bytes { return spaceNear(dir).Free }

// SpareSpace is like FreeSpace, but returns state.FileSystem.Spare.
func SpareSpace(dir string) pg.Bytes { return spaceNear(dir).Spare() }

// LacksRoom reports whether the file system of dir is known to have too little free space to run a primary.
func LacksRoom(dir string) bool {
	f := spaceNear(dir)
	return f.Size > 0 && !f.HasRoom()
}

func spaceNear(dir string) state.FileSystem {
	for ; ; dir = filepath.Dir(dir) {
		if f, err := spaceAt(dir); err == nil || dir == filepath.Dir(dir) {
			return f
		}
	}
}

// isReadOnly reports whether path is on a read-only mount. This may differ between mounts of one file system.
func isReadOnly(path string) bool {
	var s unix.Statfs_t
	return unix.Statfs(path, &s) == nil && s.Flags&unix.ST_RDONLY != 0
}
