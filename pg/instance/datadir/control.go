package datadir

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance/program"
)

// ControlFile reads pg_control.
type ControlFile struct {
	dir *Location
}

// Read reads the control file of the data directory; see ReadIn.
func (c *ControlFile) Read(ctx context.Context) (pg.ControlData, error) {
	return c.ReadIn(ctx, c.dir.Path)
}

// ReadIn reads the control file of the data directory dir, which must have the same major version. It retries a
// checksum mismatch, which occurs if the server is writing the file concurrently. It returns fs.ErrNotExist if the file
// is missing, and pg.ErrControlDamaged if the mismatch persists.
func (c *ControlFile) ReadIn(ctx context.Context, dir string) (pg.ControlData, error) {
	path := filepath.Join(dir, "global", "pg_control")
	for tries := 1; ; tries++ {
		file, exists, err := c.dir.User.ReadFile(path)
		if err != nil { // a permission or I/O error does not imply that the data is damaged
			return pg.ControlData{}, fmt.Errorf("could not read %s: %w; check its permissions and the storage", path, err)
		}
		control, err := pg.ControlData{}, fs.ErrNotExist
		if exists {
			control, err = pg.ParseControlData(file)
		}
		// ramd cannot parse this format, but the server's own pg_controldata can.
		if errors.Is(err, pg.ErrControlFormat) {
			dump, dumpErr := c.dump(ctx, dir)
			if dumpErr != nil && !errors.Is(dumpErr, pg.ErrControlDamaged) {
				return pg.ControlData{}, fmt.Errorf("%s: %w, and pg_controldata could not read it: %w", path, err, dumpErr)
			}
			control, err = dump, dumpErr
		}
		switch {
		case err == nil:
			return control, nil
		case tries < controlTries && errors.Is(err, pg.ErrControlDamaged):
			if !clock.Sleep(ctx, time.Millisecond) {
				return pg.ControlData{}, ctx.Err()
			}
		default:
			return pg.ControlData{}, fmt.Errorf("%s: %w; %s", path, err, controlAdvice(dir, exists))
		}
	}
}

// controlAdvice returns the next action for a data directory with an invalid or missing control file. A running server
// has the contents in memory, and writes them at each checkpoint, but does not recreate the file.
func controlAdvice(dir string, exists bool) string {
	if exists && guard.Postmaster(dir) != 0 {
		return "the running server rewrites the file at its next checkpoint, and could not start before that: " +
			"run CHECKPOINT on the primary, and then on this server if it is a standby"
	}
	return "the data directory is damaged; move it away, and ram creates a new one"
}

const controlTries = 10

// dump reads a control file with pg_controldata, for formats that package pg does not support.
func (c *ControlFile) dump(ctx context.Context, dir string) (pg.ControlData, error) {
	var out, stderr bytes.Buffer
	err := c.dir.Run(ctx, program.Command{Program: "pg_controldata", Args: []string{"-D", dir}, Stdout: &out, Line: func(text string) bool {
		stderr.WriteString(text + "\n")
		return true
	}})
	if err != nil {
		return pg.ControlData{}, err
	}
	return pg.ParseControlDump(stderr.String() + out.String())
}
