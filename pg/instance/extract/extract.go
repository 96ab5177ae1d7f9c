package extract

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/sysuser"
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
	// SystemID is the system identifier that the backup must have. Zero accepts any.
	SystemID pg.SystemID
	// Backup provides the catalogs from which the files are selected.
	Backup Backup
	// Fetch restores the selected files of the backup as recovery.VerifyOptions.Fetch does, and creates the others as
	// sparse files. It is called again if the recovered catalog shows that files are missing.
	Fetch func(ctx context.Context, dir string, s *Selection) error
	// RecoveryOptions.Progress also receives the bytes written in PhaseLoad and PhaseDump.
	recovery.RecoveryOptions
	// DiskLimit limits the scratch directory, including a dump.
	DiskLimit pg.Bytes
	// Settings are those of the node's own server, by lowercase name. They determine the libraries with which a whole
	// database is dumped. Nil preloads none.
	Settings map[string]string

	// DumpFile, if not empty, is the path of a dump to write, on the file system of Dir. It appears only when it is
	// complete. Otherwise the object is loaded into Destination.
	DumpFile    string
	Destination Destination
}

// Result describes a finished extraction.
type Result struct {
	datadir.Recovered
	// Attempts is the number of times that the backup was restored. It is zero if an earlier Run had already loaded the
	// object; all other fields are then zero too.
	Attempts int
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
// The error may wrap ErrNoObject, ErrExists, or an error of recovery.Recoverer.WithWorkspace or Verify.
func Run(ctx context.Context, o Options) (Result, error) {
	if o.DumpFile == "" {
		if loaded, err := o.Destination.check(ctx); loaded || err != nil {
			return Result{}, err
		}
	}
	selection, err := Select(ctx, o.Backup, o.Object, o.DumpFile != "")
	if err != nil {
		return Result{}, err
	}
	e := &extraction{Options: o, selection: selection}
	err = o.Recoverer.WithWorkspace(ctx, o.DiskLimit, func(ctx context.Context, w *recovery.Workspace) error {
		e.workspace = w
		return e.run(ctx)
	})
	return e.result, err
}

// extraction is the state of Run.
type extraction struct {
	Options
	selection *Selection
	workspace *recovery.Workspace
	source    *pgx.Conn // session in the recovered database; nil until its catalogs are known to be restored
	tables    []table   // the tables of the object
	// extensions are the names of the recovered database's extensions. They are read only if it is the object.
	extensions []string
	result     Result
}

// run restores the selected files of the backup and replays the WAL. If the recovered catalog needs more files, it
// starts over with them. It then dumps or loads the object. selection.selected is the number of selected relations.
func (e *extraction) run(ctx context.Context) error {
	defer e.disconnect()
	// The loop ends, because each repetition selects more of the backup's files.
	for {
		before := e.selection.selected
		if err := e.restore(ctx); err != nil {
			return err
		}
		if err := e.inspect(ctx); err != nil {
			return err
		}
		if e.selection.selected == before {
			break
		}
		e.Dir.Logger.Info().Int("relations", e.selection.selected-before).
			Msg("the recovered catalog refers to files that were left out; restoring the backup again with them")
		e.disconnect()
		if err := e.workspace.Clear(ctx); err != nil {
			return err
		}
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
	e.Dir.Step("extracting") // Step is a hook at which tests kill the process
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

func (e *extraction) restore(ctx context.Context) (err error) {
	if err := e.workspace.CheckDisk(e.selection.Size()); err != nil {
		return err
	}
	e.result.Attempts++
	fetch := func(ctx context.Context, dir string) error { return e.Fetch(ctx, dir, e.selection) }
	e.result.Recovered, err = e.workspace.Restore(ctx, e.SystemID, fetch, e.RecoveryOptions)
	return err
}

// inspect finds the object in the recovered directory, and selects the files that the object needs. A file that was
// left out reads as an empty relation without any error, so the directory is usable only if the selection has not
// grown.
func (e *extraction) inspect(ctx context.Context) error {
	before := e.selection.selected
	if err := e.selectRecoveredCatalogs(ctx); err != nil || e.selection.selected > before {
		return err
	}
	var err error
	e.source, err = e.workspace.Connect(ctx, e.Object.Database)
	switch {
	case session.HasCode(err, invalidCatalogName):
		return e.absent(pg.ObjectName{Database: e.Object.Database})
	case err != nil && strings.Contains(err.Error(), invalidDatabase):
		return fmt.Errorf("%w: DROP DATABASE had begun at %s; choose a target before that statement began", ErrNoObject, e.Target)
	case err != nil:
		return err
	}
	// If the whole backup was restored, no file can be missing.
	if err := e.readTables(ctx); err != nil || e.selection.IsWhole() {
		return err
	}
	return e.selectRelations(ctx)
}

// selectRecoveredCatalogs selects the catalogs of the recovered database. It reads the files directly, because the
// server cannot open a database whose catalogs were left out.
func (e *extraction) selectRecoveredCatalogs(ctx context.Context) error {
	s := e.selection
	if s.IsWhole() {
		return nil
	}
	files := directory{e.Dir.User, e.workspace.DataDir()}
	databases, err := databasesNamed(ctx, files, e.Object.Database)
	if err != nil {
		return err
	}
	for database := range databases {
		for _, dir := range files.catalogDirs(database) {
			before := s.selected
			_, err := s.addCatalogs(ctx, files, database, dir)
			if s.selected > before { // pg_class itself may not have been restored
				return s.addOriginalCatalogs(ctx, database)
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}

func (e *extraction) absent(object pg.ObjectName) error {
	where := ""
	if !object.IsDatabase() {
		where = " in " + pg.ObjectName{Database: object.Database}.String()
	}
	return fmt.Errorf("%w: %s did not exist%s at %s; check the name, or choose a --to-time before it was dropped",
		ErrNoObject, object, where, e.Target)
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

// directory implements Files on a local data directory.
type directory struct {
	as   sysuser.User
	path string
}

// Open implements Files.
func (d directory) Open(_ context.Context, name string) (io.ReadCloser, error) {
	return d.as.OpenRegular(filepath.Join(d.path, name))
}

// catalogDirs returns the directory with the catalogs of a database, or none if it was dropped.
func (d directory) catalogDirs(database uint32) (dirs []string) {
	_ = d.as.Do(func() error {
		for _, parent := range []string{"base", "pg_tblspc/*/*"} {
			found, _ := fs.Glob(os.DirFS(d.path), fmt.Sprintf("%s/%d/%s", parent, database, filenodeMapFile))
			for _, file := range found {
				dirs = append(dirs, path.Dir(file))
			}
		}
		return nil
	})
	return dirs
}

// invalidCatalogName is the SQLSTATE for a database that does not exist.
const invalidCatalogName = "3D000"

// invalidDatabase is PostgreSQL's message for a partly dropped database, which has no SQLSTATE of its own.
const invalidDatabase = "cannot connect to invalid database"
