package extract

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/instance/recovery"
	"github.com/ramhq/ram/pg/instance/session"
)

// The phases that follow those of package recovery.
const (
	PhaseLoad = "loading"
	PhaseDump = "dumping"
)

// Options specify an extraction.
type Options struct {
	// Dir is the node's own data directory, which is not modified. Recoverer must belong to it.
	Dir       *datadir.Dir
	Recoverer *recovery.Recoverer
	// Object is the object's name at the recovery target.
	Object pg.ObjectName
	// Target describes the recovery target, for messages.
	Target string
	// Open starts a server at the recovery target, with all large files in subdirectories of dir.
	Open func(ctx context.Context, dir string) (Copy, error)
	// Progress, if not nil, receives the bytes written in PhaseLoad and PhaseDump.
	Progress func(recovery.RecoveryProgress)
	// DiskLimit limits the scratch directory, including a dump.
	DiskLimit pg.Bytes

	// DumpFile, if not empty, is the path of a dump to write, on the file system of Dir. It appears only when it is
	// complete. Otherwise the object is loaded into Destination.
	DumpFile    string
	Destination Destination
}

// Copy is a disposable server on a recovered backup, without prepared transactions. It preloads the libraries that the
// data needs, and Recovered.Warnings name those that it lacks.
type Copy struct {
	Recovered datadir.Recovered
	// Superuser can connect to the socket without a password.
	SocketDir string
	Port      int
	Superuser string
	// Reconfigure restarts the server with additional settings.
	Reconfigure func(settings map[string]string) error
	// Close stops the server. Its error may be the cause of a failed query.
	Close func() error
}

// Result describes a finished extraction.
type Result struct {
	datadir.Recovered
	// AlreadyLoaded is set if an earlier Run had loaded the object. All other fields are then zero.
	AlreadyLoaded bool
	// Tables and Rows count the tables and rows that were loaded. They are zero for a database or a dump.
	Tables int
	Rows   int64
	// DumpSize and DumpSHA256, in hexadecimal, describe the dump.
	DumpSize   pg.Bytes
	DumpSHA256 string
	// Warnings describe differences between the object and its copy.
	Warnings []string
}

var (
	// ErrNoObject is returned if the object did not exist at the recovery target, or no backup can contain its rows.
	ErrNoObject = errors.New("there is nothing to extract")
	// ErrExists is returned if the destination already exists.
	ErrExists = errors.New("already exists")
)

// Run recovers an object in the node's scratch directory, and loads or dumps it. After an error or a cancellation,
// nothing has been loaded, unless the response to the final commit was lost. The scratch directory is always removed.
//
// The error may wrap ErrNoObject, ErrExists, or an error of Options.Open or recovery.Recoverer.WithWorkspace.
func Run(ctx context.Context, o Options) (Result, error) {
	if o.DumpFile == "" {
		if loaded, err := o.Destination.check(ctx); loaded || err != nil {
			return Result{AlreadyLoaded: loaded}, err
		}
	}
	e := &extraction{Options: o}
	err := o.Recoverer.WithWorkspace(ctx, o.DiskLimit, func(ctx context.Context, w *recovery.Workspace) (err error) {
		e.workspace = w
		if e.copy, err = o.Open(ctx, w.Path()); err != nil {
			return err
		}
		e.result.Recovered = e.copy.Recovered
		if lacking := e.copy.Recovered.Warnings; lacking != "" {
			e.result.Warnings = append(e.result.Warnings, lacking)
		}
		if err := e.run(ctx); err != nil {
			return errors.Join(err, e.copy.Close())
		}
		// The result is complete, so the job must not fail any more.
		if err := e.copy.Close(); err != nil {
			o.Dir.Logger.Warn().Err(err).Msg("the temporary server of a completed extraction reported an error")
		}
		return nil
	})
	return e.result, err
}

// extraction is the state of Run.
type extraction struct {
	Options
	copy      Copy
	workspace *recovery.Workspace
	source    *pgx.Conn // session in the recovered database, or nil
	tables    []table   // the tables of the object
	// extensions are the names of the recovered database's extensions. They are set by prepareCopy.
	extensions []string
	result     Result
}

// run finds the object in the copy, and dumps or loads it.
func (e *extraction) run(ctx context.Context) error {
	if err := e.workspace.CheckDisk(); err != nil {
		return err
	}
	if err := e.connect(ctx); err != nil {
		return err
	}
	defer e.disconnect()
	if err := e.readTables(ctx); err != nil {
		return err
	}
	if err := e.checkTables(); err != nil {
		return err
	}
	if err := e.checkStorage(ctx); err != nil {
		return err
	}
	if err := e.prepareDump(ctx); err != nil {
		return err
	}
	e.Dir.Failpoint("extracting")
	switch {
	case e.DumpFile != "":
		return e.writeDump(ctx)
	case e.Object.IsDatabase():
		return e.loadDatabase(ctx)
	}
	return e.loadTables(ctx)
}

func (e *extraction) disconnect() {
	if e.source != nil {
		session.Close(e.source)
		e.source = nil
	}
}

// connect opens the session in the recovered database. Triggers do not fire in it, and search_path is pg_catalog.
func (e *extraction) connect(ctx context.Context) error {
	login := session.Config{SocketDir: e.copy.SocketDir, Port: e.copy.Port, Major: e.Dir.Major}
	config, err := login.ConnConfig(e.copy.Superuser, e.Object.Database)
	if err != nil {
		return err
	}
	config.RuntimeParams["session_replication_role"] = "replica"
	config.RuntimeParams["search_path"] = "pg_catalog"
	e.source, err = pgx.ConnectConfig(ctx, config)
	switch {
	case session.HasCode(err, invalidCatalogName):
		return e.absent(pg.ObjectName{Database: e.Object.Database})
	case err != nil && strings.Contains(err.Error(), invalidDatabase):
		return fmt.Errorf("%w: DROP DATABASE had begun at %s; choose a target before that statement began", ErrNoObject, e.Target)
	case err != nil:
		return fmt.Errorf("connect to the recovered server: %w", err)
	}
	return nil
}

func (e *extraction) absent(object pg.ObjectName) error {
	const remedy = "check the name, or choose a --to-time before it was dropped"
	if object.IsDatabase() {
		return fmt.Errorf("%w: %s did not exist at %s; %s; if it has been renamed since, use its old name, with --file",
			ErrNoObject, object, e.Target, remedy)
	}
	database := pg.ObjectName{Database: object.Database}
	return fmt.Errorf("%w: %s did not exist in %s at %s; %s", ErrNoObject, object, database, e.Target, remedy)
}

// report returns a writer that discards its input, and reports the number of bytes as the progress of a phase.
func (e *extraction) report(phase string) io.Writer {
	p := &progressWriter{report: e.Progress, progress: recovery.RecoveryProgress{Phase: phase}}
	_, _ = p.Write(nil)
	return p
}

type progressWriter struct {
	report   func(recovery.RecoveryProgress) // may be nil
	progress recovery.RecoveryProgress
}

func (w *progressWriter) Write(p []byte) (int, error) {
	if w.progress.Done += int64(len(p)); w.report != nil {
		w.report(w.progress)
	}
	return len(p), nil
}

// invalidCatalogName is the SQLSTATE for a database that does not exist.
const invalidCatalogName = "3D000"

// invalidDatabase is PostgreSQL's message for a partly dropped database, which has no SQLSTATE of its own.
const invalidDatabase = "cannot connect to invalid database"
