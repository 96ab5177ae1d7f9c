package datadir

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/program"
)

// InitOptions describes the first data directory of a cluster.
type InitOptions struct {
	// Generation is written into the marker.
	Generation uint64
	// Locale is passed to initdb. The default is C.UTF-8 if the system has it, and C otherwise.
	Locale string
	// Files replace the configuration files that initdb writes.
	Files pg.ConfigFiles
}

// Init creates a new cluster with initdb, with data checksums, SCRAM authentication and UTF8 encoding. It does nothing
// if an earlier Init succeeded for the same cluster, node and generation. Otherwise it returns ErrExists or ErrForeign
// if the path is not empty.
//
// See https://www.postgresql.org/docs/current/app-initdb.html.
func (d *Dir) Init(ctx context.Context, o InitOptions) error {
	return d.Change(func() error {
		m := Marker{Cluster: d.Cluster, Node: d.Node, Generation: o.Generation}
		if done, err := d.checkFree(m); done || err != nil {
			return err
		}
		return d.Staging.Replace(Build{Marker: &m, Files: o.Files, Fill: func(dir string) error {
			err := d.initdb(ctx, dir, cmp.Or(o.Locale, pg.Locale))
			if o.Locale == "" && err != nil && strings.Contains(err.Error(), "invalid locale") {
				return d.initdb(ctx, dir, "C")
			}
			return err
		}})
	})
}

// checkFree reports whether an earlier call has already created the directory. It returns an error if the path contains
// anything else.
func (d *Dir) checkFree(m Marker) (done bool, err error) {
	if exists, err := d.Exists(); !exists {
		return false, err
	}
	current, _, err := ReadMarker(d.User, d.Path)
	if err != nil {
		return false, err
	}
	// Later changes to other fields of the marker are irrelevant here.
	sameNode := current.Cluster == m.Cluster && current.Node == m.Node
	// Removed is set in a directory that is being retired.
	if sameNode && current.Generation == m.Generation && current.Removed == "" {
		return true, nil
	}
	return false, fmt.Errorf("%s %w; move it away or change data_dir", d.Path, ErrExists)
}

// walSegment is initdb's --wal-segsize in MB. In a failover, the promotion copies a WAL segment, and the first standby
// creates a segment before any commit is acknowledged. With PostgreSQL's default of 16 MB, these two steps take a third
// of the failover time.
const walSegment = 4

// initdb runs initdb. It passes the password in a temporary file that only PostgreSQL's user can read.
func (d *Dir) initdb(ctx context.Context, dir, locale string) error {
	password := filepath.Join(d.State.SocketDir(), "initdb-password")
	if err := d.User.WriteFile(password, []byte(d.SuperuserPassword()+"\n")); err != nil {
		return err
	}
	defer d.User.Remove(password)
	args := []string{
		"-D", dir, "-U", pg.Superuser, "--pwfile=" + password,
		"--data-checksums", "--auth=scram-sha-256", "--encoding=UTF8", "--locale=" + locale,
		fmt.Sprintf("--wal-segsize=%d", walSegment),
	}
	if d.Major >= 14 {
		args = append(args, "--no-instructions")
	}
	return d.Run(ctx, program.Command{Program: "initdb", Args: args})
}
