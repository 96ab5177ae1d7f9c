package recovery

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/datadir"
)

// VerifyOptions specify the backup to verify and the checks to run.
type VerifyOptions struct {
	// Dir is the scratch directory, which Recoverer.Verify creates and removes. By default it is beside the data
	// directory.
	Dir string
	// SystemID is the system identifier of the cluster. Zero accepts any backup.
	SystemID pg.SystemID
	// Fetch must place tablespaces below the parent of dir, which is the scratch directory. Verify rejects other
	// locations before it starts a server.
	Fetch FetchFunc `json:"-"`
	// ReplayOnly omits the checks that follow the recovery.
	ReplayOnly bool
	// Workers is the number of files, and then of indexes, that are checked concurrently. Zero means one.
	Workers int
	// Memory, if not nil, returns the memory that the checks of indexes may use together. One check always runs.
	Memory func() pg.Bytes `json:"-"`
	// Pace, if not nil, is called concurrently with the bytes of pages that have been checked, and may delay the check.
	Pace func(ctx context.Context, bytes int) error `json:"-"`
	// RecoveryOptions specify the recovery target. Unlike in Restore, the default is the end of the backup.
	RecoveryOptions
}

// Checked is the result of a verification.
type Checked struct {
	datadir.Recovered
	// Checksums is false if the cluster has no page checksums, in which case pages were not checked.
	Checksums bool `json:"checksums"`
	// Pages and Files count the pages and files whose checksums were verified.
	Pages int64 `json:"pages"`
	Files int64 `json:"files"`
	// Indexes is the number of indexes that match their tables, and Databases is the number of databases checked.
	Indexes   int64 `json:"indexes"`
	Databases int   `json:"databases"`
	// Skipped lists the databases whose indexes were not checked, because amcheck is not
	// installed on this host.
	Skipped []string `json:"skipped,omitempty"`
}

// ErrCorrupt is returned when the restored database has a damaged page or index. The error names the
// files, or the databases and indexes.
var ErrCorrupt = errors.New("the restored database is damaged")

// ErrPageChecksums is the ErrCorrupt for pages with invalid checksums. Unlike a damaged index, they cannot be rebuilt,
// and may be damaged only on the server from which the backup was taken.
var ErrPageChecksums = fmt.Errorf("%w", ErrCorrupt)

// ErrUnchecked is returned when the check of an index has failed without finding damage. The verification has then
// neither passed, nor shown a fault of the backup.
var ErrUnchecked = errors.New("the verification is incomplete")

// repairCheck is the next action after ErrUnchecked.
const repairCheck = "install what the index needs on this node, or choose another with --node; " +
	"if bt_index_check fails on the primary too, rebuild or drop the index"

// ErrMissingFiles is returned when a relation or a database of the restored cluster has no files.
var ErrMissingFiles = errors.New("the backup lacks the files of relations")

// Verify restores a backup in a scratch directory, recovers it, verifies every page checksum and compares every B-tree
// index with its table. The node's own server may be running and is not affected. Verify removes the scratch directory
// and its processes; if ramd is killed, RemoveAbandonedScratch or the next Verify does so.
//
// It returns ErrCorrupt or ErrMissingFiles for damaged data, ErrUnchecked if an index cannot be checked, a *TargetError
// if the available WAL does not contain the target, and ErrScratchBusy if another verification is running. The result
// reflects the checks completed so far, even on error.
func (r *Recoverer) Verify(ctx context.Context, o VerifyOptions) (checked Checked, err error) {
	err = r.WithVerifier(ctx, o.Dir, func(v *Verifier) error {
		checked, err = v.Verify(ctx, o)
		return err
	})
	return checked, err
}

// Verifier recovers one backup repeatedly in one scratch directory. It is valid only during WithVerifier, and is not
// safe for concurrent use.
type Verifier struct {
	dir *scratchDir
	// fetched are the relation files of the backup, or nil before the first fetch.
	fetched []relationFile
}

// WithVerifier calls use with a Verifier, and removes its directory afterwards, as Verify does. dir is
// VerifyOptions.Dir. It returns ErrScratchBusy if another verification is running.
func (r *Recoverer) WithVerifier(ctx context.Context, dir string, use func(*Verifier) error) error {
	return r.useScratch(ctx, dir, func(s *scratchDir) error {
		r.dir.Failpoint("verifying")
		return use(&Verifier{dir: s})
	})
}

// Verify is like Recoverer.Verify, but ignores o.Dir and keeps the files. After a success, it may be called again for
// the same backup. o.Fetch must then continue as with the files of an interrupted call: it compares them with the
// backup, and need only download the blocks that have changed.
func (v *Verifier) Verify(ctx context.Context, o VerifyOptions) (checked Checked, err error) {
	if o.Target.Kind == "" {
		o.Target.Kind = TargetImmediate
	}
	o.Workers = max(o.Workers, 1)
	if err := o.check(); err != nil {
		return Checked{}, err
	}
	r, data := v.dir.r, v.dir.data()
	server := v.dir.server(o.Progress)
	server.lowPriority = true
	checked.Recovered, err = v.dir.restore(ctx, server, o.SystemID, v.refetching(o.Fetch), o.RecoveryOptions)
	if err != nil {
		// Add advice if the cause is a CREATE TABLESPACE, which checkTablespaces has made fail.
		return checked, r.explainTablespaces(err, data)
	}
	if o.ReplayOnly {
		return checked, nil
	}
	if err := r.checkPages(ctx, data, o, &checked); err != nil {
		return checked, err
	}
	// The check sets hint bits, and so may modify every page.
	err = r.withWriteBack(ctx, data, func() error { return server.checkIndexes(ctx, o, &checked) })
	return checked, err
}

// refetching returns a FetchFunc that calls fetch with the reusable files of the previous recovery, if there was one.
func (v *Verifier) refetching(fetch FetchFunc) FetchFunc {
	return func(ctx context.Context, dir string) (err error) {
		if v.fetched != nil {
			if err := v.dir.keepForRefetch(v.fetched); err != nil {
				return fmt.Errorf("reset the scratch directory: %w", err)
			}
		}
		if err := fetch(ctx, dir); err != nil {
			return err
		}
		v.fetched, err = v.dir.r.relationFiles(dir)
		return err
	}
}

// server returns the directory's temporary server, which is not running.
func (s *scratchDir) server(progress func(RecoveryProgress)) *tempServer {
	return &tempServer{r: s.r, dir: s.data(), aux: s.path, name: "verify", port: s.r.tempPort(verifyPort), progress: progress}
}

// restore fetches a backup into the empty directory, recovers it and shuts the server down. No prepared
// transaction remains.
func (s *scratchDir) restore(
	ctx context.Context, server *tempServer, id pg.SystemID, fetch FetchFunc, o RecoveryOptions,
) (datadir.Recovered, error) {
	report(o.Progress, RecoveryProgress{Phase: PhaseFetch})
	if err := s.r.fetch(ctx, s.data(), fetch, id); err != nil {
		return datadir.Recovered{}, err
	}
	if err := s.checkTablespaces(); err != nil {
		return datadir.Recovered{}, err
	}
	report(o.Progress, RecoveryProgress{Phase: PhaseRecover})
	var recovered datadir.Recovered
	err := s.r.withWriteBack(ctx, s.data(), func() (err error) {
		recovered, err = s.r.recoverTo(ctx, server, o)
		return err
	})
	if err != nil {
		return recovered, err
	}
	s.r.dir.Failpoint("recovered")
	return recovered, server.abortPrepared()
}

// abortPrepared aborts the prepared transactions of the cleanly stopped server. They had not committed at the target,
// and would hold their locks forever. It removes their state files, because ROLLBACK PREPARED needs a session in each
// one's database, which a lock on a catalog can prevent.
func (s *tempServer) abortPrepared() error {
	dir := filepath.Join(s.dir, "pg_twophase")
	files, err := s.r.dir.User.ReadDir(dir)
	for _, file := range files {
		err = errors.Join(err, s.r.dir.User.Remove(filepath.Join(dir, file.Name())))
	}
	if err != nil {
		return fmt.Errorf("abort the prepared transactions of the recovered server: %w", err)
	}
	return nil
}

// checkTablespaces returns an error if the server would write outside of the scratch directory. It also makes pg_tblspc
// read-only, so that replay cannot create a tablespace elsewhere.
func (s *scratchDir) checkTablespaces() error {
	links, err := datadir.TablespaceLinks(s.r.dir.User, s.data())
	if err != nil {
		return err
	}
	for name, location := range links {
		real, err := filepath.EvalSymlinks(location)
		if err != nil {
			return fmt.Errorf("tablespace %s: %w", name, err)
		}
		if !strings.HasPrefix(real, s.path+string(filepath.Separator)) {
			return fmt.Errorf("tablespace %s of the scratch directory is at %s, outside %s; nothing was started on it",
				name, location, s.path)
		}
	}
	return datadir.AllowTablespaces(s.r.dir.User, s.data(), false)
}

// spareConnections is added to two connections for each session, because a closed connection occupies its slot until
// its process has exited.
const spareConnections = 20

// checkIndexes starts the recovered server again and checks all indexes.
func (s *tempServer) checkIndexes(ctx context.Context, o VerifyOptions, checked *Checked) error {
	sessions := o.Workers
	if o.Memory != nil {
		// Less memory for each session would weaken its check.
		sessions = max(min(sessions, int(o.Memory()/sessionMemory)), 1)
	}
	// The WAL of this run is never replayed, so these settings need not be those of the backup.
	connections, _ := strconv.Atoi(s.settings["max_connections"])
	s.settings["max_connections"] = strconv.Itoa(max(connections, 2*sessions+spareConnections))
	s.settings["wal_log_hints"] = "off"
	// The functions of an index may need a preloaded library.
	omitted, err := s.startWithLibraries(ctx, s.knownLibraries())
	if err != nil {
		return fmt.Errorf("start the recovered server: %w", err)
	}
	err = s.checkAllIndexes(ctx, sessions, checked)
	if errors.Is(err, ErrUnchecked) {
		err = fmt.Errorf("%w; %s", err, strings.Join(append(omitted, repairCheck), "; "))
	}
	if err != nil {
		s.process.Kill() // its data is not needed any more
		return err
	}
	stopping, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()
	return s.stop(stopping)
}
