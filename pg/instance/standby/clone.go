package standby

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/instance/program"
)

// dir is the data directory that becomes a standby's.
type dir struct{ *datadir.Dir }

// CloneOptions are the options of Clone.
type CloneOptions struct {
	// Generation is written into the marker. If the data directory already has this generation,
	// Clone does nothing.
	Generation uint64
	// SystemID is the system identifier of the cluster. Clone fails with datadir.ErrWrongSystem
	// if the source, or the data directory to be replaced, has another one.
	SystemID pg.SystemID
	// Source has host, port and user of the source, and any other libpq option except the
	// password and application_name.
	Source   pg.Conninfo
	Password string
	// Slot is an existing physical replication slot on the source, which retains WAL until the clone starts streaming.
	// It may be empty.
	Slot string
	// MaxRate limits the transfer rate, in bytes per second. Zero means no limit.
	MaxRate pg.Bytes
	// Files replace the configuration files of the source. Standby should be set in them.
	Files pg.ConfigFiles
	// Retain and Diverged are as in datadir.Build.
	Retain   string
	Diverged *pg.DivergedWAL
	// Progress is called about every second with the copied bytes and the estimated total. It
	// may be nil.
	Progress func(done, total pg.Bytes) `json:"-"`
}

// Clone replaces the data directory with a clone of another server, using pg_basebackup. The old directory is kept
// until datadir.Dir.RemoveReplaced.
//
// The system identifier is checked before anything is transferred, and again before the clone is swapped in; a mismatch
// returns datadir.ErrWrongSystem. Clone returns datadir.ErrForeign if the path is neither empty nor a data directory,
// and datadir.ErrRunning if a server is running on it.
//
// See https://www.postgresql.org/docs/current/app-pgbasebackup.html.
func Clone(ctx context.Context, d *datadir.Dir, o CloneOptions) error {
	return d.Change(func() error { return dir{d}.clone(ctx, o) })
}

func (d dir) clone(ctx context.Context, o CloneOptions) error {
	if done, err := d.CheckReplaceable(ctx, o.Generation, o.SystemID); done || err != nil {
		return err
	}
	if err := d.checkSource(ctx, o); err != nil {
		return err
	}
	if err := d.ClearTablespaces(); err != nil {
		return err
	}
	places := d.mapTablespaces(ctx, o)
	m := datadir.Marker{
		Cluster: d.Cluster, Node: d.Node, Generation: o.Generation,
		Tablespaces: slices.Sorted(maps.Values(places)),
	}
	return d.Replace(datadir.Build{Marker: &m, Files: o.Files, Retain: o.Retain, Diverged: o.Diverged, Fill: func(data string) error {
		if err := d.baseBackup(ctx, data, o, places); err != nil {
			return errors.Join(fmt.Errorf("clone from %s: %w", o.Source.Redacted(), err), d.ClearTablespaces())
		}
		copied, err := d.Describe(ctx, data)
		if err != nil {
			return err
		}
		if copied.SystemID != o.SystemID {
			return datadir.WrongSystem("the new clone", copied.SystemID, o.SystemID)
		}
		return nil
	}})
}

// baseBackup runs pg_basebackup. The password is in a file that only PostgreSQL's user can
// read, and that is removed afterwards.
func (d dir) baseBackup(ctx context.Context, data string, o CloneOptions, places map[string]string) error {
	mapping, err := d.MakeTablespaces(places)
	if err != nil {
		return err
	}
	line, err := pg.PassfileEntry{Password: o.Password}.Line()
	if err != nil {
		return err
	}
	passfile := filepath.Join(d.SocketDir(), "clone-password")
	if err := d.User.WriteFile(passfile, []byte(line)); err != nil {
		return err
	}
	defer d.User.Remove(passfile)
	args := []string{
		"-D", data, "-d", o.conninfo().String(), "--no-password",
		"--wal-method=stream", "--checkpoint=fast", "--progress",
	}
	args = append(args, mapping...)
	if o.Slot != "" {
		args = append(args, "--slot="+o.Slot)
	}
	if o.MaxRate > 0 {
		// PostgreSQL accepts 32 kB to 1 GB per second.
		args = append(args, "--max-rate="+strconv.FormatInt(int64(min(max(o.MaxRate/pg.KB, 32), 1<<20)), 10))
	}
	return d.Run(ctx, program.Command{
		Program: "pg_basebackup", Args: args, Env: []string{"PGPASSFILE=" + passfile, pg.RequireSCRAMVariable},
		MinStallTimeout: 30 * time.Minute, // it waits for a checkpoint at first, and for its WAL receiver at the end
		Line: func(text string) bool {
			return !reportProgress(text, o.Progress) && !strings.HasPrefix(text, "waiting for checkpoint")
		},
	})
}

// progressLine matches the progress lines that pg_basebackup prints about once a second:
//
//	23455/30000 kB (78%), 0/1 tablespace
var progressLine = regexp.MustCompile(`^\s*(\d+)/(\d+) kB \(\d+%\)`)

// reportProgress passes the numbers of a progress line to report. It returns false for any other line.
func reportProgress(text string, report func(done, total pg.Bytes)) bool {
	match := progressLine.FindStringSubmatch(text)
	if match == nil {
		return false
	}
	done, doneErr := strconv.ParseInt(match[1], 10, 64)
	total, totalErr := strconv.ParseInt(match[2], 10, 64)
	if report != nil && doneErr == nil && totalErr == nil {
		report(pg.Bytes(done)*pg.KB, pg.Bytes(total)*pg.KB)
	}
	return true
}
