package standby

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/instance/session"
)

// WALCheck examines the WAL that a directory replays after it has received the files of a running server. Recovery begins at
// start. segments names the WAL from there to the end of the copying, in order, and open opens one of them. The
// files have no change that follows the commit of a copied database whose record begins at or after unreplayed.
//
// The directory fails the check if the result is an error, or the OID of a database that the server no longer has.
type WALCheck func(
	start, unreplayed pg.LSN, id pg.SystemID, segments []string, open func(name string) (io.ReadCloser, error),
) ([]uint32, error)

// checkQueryTimeout limits each query of a check.
const checkQueryTimeout = time.Minute

// checkClonedWAL applies o.CheckWAL to the clone in data.
func (d dir) checkClonedWAL(ctx context.Context, data string, o CloneOptions) error {
	if o.CheckWAL == nil {
		return nil
	}
	start, err := d.WAL.LabelStartIn(data)
	if err != nil {
		return err
	}
	walDir := filepath.Join(data, "pg_wal")
	entries, err := d.User.ReadDir(walDir)
	if err != nil {
		return err
	}
	// The order of the names is that of the WAL, even if a clone of a standby continues on a later timeline.
	var segments []string
	for _, entry := range entries {
		if file, err := pg.ParseWALFile(entry.Name()); err == nil && file.Kind == pg.WALSegment {
			segments = append(segments, entry.Name())
		}
	}
	templates, err := o.CheckWAL(start, pg.MaxLSN, o.SystemID, segments, d.segmentOpener(ctx, walDir))
	if err != nil || len(templates) == 0 {
		return err
	}
	conn, err := d.connectToSource(ctx, o)
	if err != nil {
		return err
	}
	defer session.Close(conn)
	return checkTemplates(ctx, conn, templates)
}

// check applies o.CheckWAL to the rewound directory. Its recovery repeats everything that the primary has done since the
// failover, on files of which pg_rewind has already updated or removed some.
func (w *rewindWAL) check(ctx context.Context, o RewindOptions) error {
	if o.CheckWAL == nil {
		return nil
	}
	start, err := w.dir.WAL.LabelStartIn(w.dir.Path)
	if err != nil {
		return err
	}
	limited, cancel := context.WithTimeout(ctx, checkQueryTimeout)
	defer cancel()
	conn, err := o.connect(limited, w.dir.Major)
	if err != nil {
		return err
	}
	defer session.Close(conn)
	primary, _, err := queryRewindSource(limited, conn)
	if err != nil {
		return err
	}
	var segments []string
	wasComplete := map[string]bool{} // before pg_rewind began
	for number := w.numberAt(start); number <= w.numberAt(primary.flushed-1); number++ {
		name := w.segmentName(number)
		segments = append(segments, name)
		wasComplete[name] = number < w.numberAt(w.flushed)
	}
	templates, err := o.CheckWAL(start, pg.MaxLSN, primary.systemID, segments, func(name string) (segment io.ReadCloser, err error) {
		if ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}
		if wasComplete[name] {
			segment, err = w.dir.User.OpenRegular(w.path(name))
		} else {
			// pg_rewind may have read this segment before other files, so its copy may lack their latest changes.
			segment, err = openOnServer(ctx, conn, "pg_wal/"+name)
		}
		if errors.Is(err, fs.ErrNotExist) && o.OpenArchived != nil {
			return o.OpenArchived(ctx, name)
		}
		return segment, err
	})
	if err != nil || len(templates) == 0 {
		return err
	}
	return checkTemplates(ctx, conn, templates)
}

// CheckAfterCrash applies check to the WAL that a stopped standby replays a second time because it has crashed. It returns
// the error of check, or that of reading the directory. It does nothing for a directory in any other state.
//
// A primary performs a checkpoint after it has copied a database as files, and so never repeats the copy. A standby performs
// no restartpoint then.
func CheckAfterCrash(ctx context.Context, d *datadir.Dir, check WALCheck) error {
	control, err := d.Control.Read(ctx)
	if err != nil {
		return err
	}
	if control.State != "in archive recovery" {
		return nil
	}
	segments, _, err := dir{d}.segmentsFrom(ctx, control)
	if err != nil {
		return err
	}
	// A standby with a delay may have received much WAL that it has never replayed. The replay of a copy's commit advances
	// the minimum recovery point; see xact_redo_commit in PostgreSQL's source.
	unreplayed := control.MinRecoveryEnd
	// The remaining templates need no check, because a standby removes files only when it replays the record for that.
	_, err = check(control.CheckpointRedo, unreplayed, control.SystemID, segments, dir{d}.segmentOpener(ctx, filepath.Join(d.Path, "pg_wal")))
	return err
}

// CheckWhileRunning applies check to the WAL that a running server would replay if it crashed now, and returns the results
// of check. It also returns an error if it cannot read that WAL, as when a restartpoint removes a segment meanwhile. It reads
// all WAL since the last checkpoint or restartpoint, which can take seconds.
//
// replayed is the server's replay position, or zero if that is not known. The minimum recovery point then replaces it, which
// advances just after the commit of a copy has become visible.
func CheckWhileRunning(ctx context.Context, d *datadir.Dir, replayed pg.LSN, check WALCheck) ([]uint32, error) {
	control, err := d.Control.Read(ctx)
	if err != nil {
		return nil, err
	}
	segments, end, err := dir{d}.segmentsFrom(ctx, control)
	if err != nil {
		return nil, err
	}
	if end == 0 || end < control.MinRecoveryEnd {
		return nil, fmt.Errorf("the WAL from %s to %s is incomplete", control.CheckpointRedo, control.MinRecoveryEnd)
	}
	unreplayed := max(replayed, control.MinRecoveryEnd)
	return check(control.CheckpointRedo, unreplayed, control.SystemID, segments, dir{d}.segmentOpener(ctx, filepath.Join(d.Path, "pg_wal")))
}

// segmentsFrom returns the names of the segments that a recovery from the control file's checkpoint would replay, and the
// end of that WAL. The results are empty if the directory has no such WAL.
func (d dir) segmentsFrom(ctx context.Context, control pg.ControlData) (segments []string, end pg.LSN, _ error) {
	reader, err := d.WAL.Open(ctx, control.CheckpointRedo)
	if err != nil {
		return nil, 0, err
	}
	defer reader.Close()
	// The files after the end of the WAL are recycled ones, whose content does not match their names.
	scan, err := reader.Scan(ctx, control.CheckpointRedo, 0)
	if err != nil || scan.Last == 0 {
		return nil, 0, err
	}
	size := int64(control.SegmentSize)
	for number := uint64(control.CheckpointRedo) / uint64(size); number <= uint64(scan.End-1)/uint64(size); number++ {
		segments = append(segments, pg.SegmentName(reader.History().SegmentTimeline(number, size), number, size))
	}
	return segments, scan.End, nil
}

// segmentOpener returns a function that opens a file in walDir, for a WALCheck.
func (d dir) segmentOpener(ctx context.Context, walDir string) func(name string) (io.ReadCloser, error) {
	return func(name string) (io.ReadCloser, error) {
		if ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}
		return d.User.OpenRegular(filepath.Join(walDir, name))
	}
}

// checkTemplates returns an error unless a server still has the databases with the given OIDs.
func checkTemplates(ctx context.Context, conn *pgx.Conn, oids []uint32) error {
	ctx, cancel := context.WithTimeout(ctx, checkQueryTimeout)
	defer cancel()
	// DROP DATABASE sets this limit before it removes any file.
	const query = "SELECT count(*) FROM pg_database WHERE oid = ANY ($1) AND datconnlimit <> -2"
	var remaining int
	if err := conn.QueryRow(ctx, query, oids).Scan(&remaining); err != nil {
		return fmt.Errorf("check the templates of copied databases: %w", err)
	}
	if remaining < len(oids) {
		return errors.New("a database was copied as files from a template that is being dropped")
	}
	return nil
}

// serverFile reads a file in the data directory of another server, with one query for each call of Read.
type serverFile struct {
	ctx    context.Context
	conn   *pgx.Conn
	path   string
	offset int64
}

// openOnServer opens a file whose path is relative to a server's data directory. It returns fs.ErrNotExist if there is none.
func openOnServer(ctx context.Context, conn *pgx.Conn, path string) (io.ReadCloser, error) {
	in := bufio.NewReaderSize(&serverFile{ctx: ctx, conn: conn, path: path}, int(pg.MB))
	_, err := in.Peek(1)
	return io.NopCloser(in), err
}

// Read implements io.Reader.
func (f *serverFile) Read(p []byte) (int, error) {
	ctx, cancel := context.WithTimeout(f.ctx, checkQueryTimeout)
	defer cancel()
	var content []byte
	err := f.conn.QueryRow(ctx, "SELECT pg_read_binary_file($1, $2, $3, true)", f.path, f.offset, len(p)).Scan(&content)
	switch {
	case err != nil:
		return 0, fmt.Errorf("read %s on the primary: %w", f.path, err)
	case content == nil:
		return 0, fmt.Errorf("read %s on the primary: %w", f.path, fs.ErrNotExist)
	case len(content) == 0:
		return 0, io.EOF
	}
	f.offset += int64(len(content))
	return copy(p, content), nil
}
