package datadir

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/prometheus/procfs"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance/program"
	"github.com/ramhq/ram/pg/sysuser"
)

// Build describes a new data directory.
type Build struct {
	// Marker identifies the owner of the directory. Fill may modify it.
	Marker *Marker
	// Fill writes the data into the directory dir. The directory is empty, unless Marker.Cloned is set and a clone of
	// the same generation was interrupted. In that case dir has the possibly incomplete files of that clone, except
	// pg_wal.
	Fill func(dir string) error
	// Files is the configuration. It replaces any configuration files written by Fill.
	Files pg.ConfigFiles
	// Retain is the reason for keeping the replaced directory permanently, as Retire does. If Retain is empty, the
	// directory is kept only until RemoveReplaced. Diverged describes the WAL in the replaced directory that the
	// cluster lacks, or is nil.
	Retain   string
	Diverged *pg.DivergedWAL
}

// Replace builds a new data directory next to the old one and then swaps the two. The old one is kept until
// RemoveReplaced, or permanently if b.Retain is set. Replace must be called within Change.
//
// It returns ErrRunning if a server is running on the old directory, ErrNotReplaceable if that directory cannot be
// renamed, and ErrBuilding if another process is building a new directory.
func (d *Dir) Replace(b Build) error {
	defer d.unlockBuild()
	if err := d.prepareBuild(b.Marker); err != nil {
		return err
	}
	d.Step("building")
	if err := b.Fill(d.buildData()); err != nil {
		return err
	}
	return d.Install(d.buildData(), *b.Marker, b.Files, func() error { return d.swapIn(b) })
}

// DiscardFailed removes the files written by a failed Fill, including tablespaces. The next attempt starts from
// scratch, and the disk space may be needed in the meantime.
func (d *Dir) DiscardFailed() error {
	if err := d.clearTablespaces(); err != nil {
		return err // keep the marker, which lists the tablespaces
	}
	return d.discardBuild()
}

// buildDir is the staging directory for a new data directory. It contains the marker. The data is in the subdirectory
// buildData, because initdb needs an empty directory.
func (d *Dir) buildDir() string { return d.Path + ".ram-new" }

func (d *Dir) buildData() string { return filepath.Join(d.buildDir(), "data") }

// prepareBuild checks that the data directory can be replaced. It then creates an empty buildData, unless it resumes an
// interrupted clone. The caller must hold changing.
func (d *Dir) prepareBuild(m *Marker) (err error) {
	if err := d.finishSwap(); err != nil {
		return err
	}
	if err := d.CheckStopped(); err != nil {
		return err
	}
	if err := d.User.MakeParents(d.Path); err != nil {
		return fmt.Errorf("create the parent of the data directory: %w; create it manually or change data_dir", err)
	}
	if err := d.checkRenamable(); err != nil {
		return err
	}
	if err := d.PrepareState(); err != nil {
		return err
	}
	if earlier, ok := d.interruptedClone(); ok && m.Cloned && earlier.Generation == m.Generation {
		m.Tablespaces = earlier.Tablespaces
		return d.resumeBuild(*m)
	}
	if err := d.DiscardFailed(); err != nil {
		return err
	}
	if err := d.User.MakeDir(d.buildDir()); err != nil {
		return fmt.Errorf("create the staging directory for a new data directory: %w", err)
	}
	if d.buildLock, err = Lock(d.User, d.buildDir()); err != nil {
		return err
	}
	d.Step("new directory made")
	if err := d.WriteMarker(d.buildDir(), *m); err != nil {
		return err
	}
	d.Step("new directory marked")
	return d.User.MakeDir(d.buildData())
}

// interruptedClone returns the marker of buildDir, and whether that directory contains a clone for this node.
func (d *Dir) interruptedClone() (Marker, bool) {
	m, _, err := ReadMarker(d.User, d.buildDir())
	return m, err == nil && m.Cloned && d.isOwn(m)
}

// resumeBuild reuses the files of an interrupted clone. It first replaces the marker, which may show the build as
// complete.
func (d *Dir) resumeBuild(m Marker) (err error) {
	if d.buildLock, err = Lock(d.User, d.buildDir()); err != nil {
		return err
	}
	if err := d.WriteMarker(d.buildDir(), m); err != nil {
		return err
	}
	d.Logger.Info().Str("path", d.buildData()).Msg("resuming an interrupted clone")
	// The WAL belongs to another base backup, and linkWAL may have replaced the directory with a link.
	return errors.Join(d.User.MakeDir(d.buildData()), d.User.RemoveAll(filepath.Join(d.buildData(), walDir)))
}

func (d *Dir) unlockBuild() {
	if d.buildLock != nil {
		d.buildLock.Close()
		d.buildLock = nil
	}
}

// Install writes the configuration and the marker into the new data directory dir, and calls swap, which must move dir
// to Path. The new directory inherits the certificate and the server log of the old one, and its WAL is on the same
// file system as the old WAL. Install must be called within Change.
func (d *Dir) Install(dir string, m Marker, files pg.ConfigFiles, swap func() error) error {
	if err := d.writeConfigTo(dir, files); err != nil {
		return err
	}
	if err := d.SaveCertificate(files); err != nil {
		return err
	}
	if err := errors.Join(d.restoreCertificateTo(dir, files), d.linkWAL(dir, m.Generation)); err != nil {
		return err
	}
	if err := d.WriteMarker(dir, m); err != nil {
		return err
	}
	if err := d.WithLogPreserved(files, swap); err != nil {
		return err
	}
	return errors.Join(d.finishWAL(), d.removeSavedCertificate(), d.removeState(walLocationFile))
}

// SaveLayout saves the certificate and the WAL location of the data directory for the next Install. Call it within
// Change, before moving away a directory that a clone will replace.
func (d *Dir) SaveLayout() error {
	files, err := d.ReadConfig()
	if err != nil {
		return err
	}
	if wal := LinkedWAL(d.User, d.Path); wal != "" {
		err = d.WriteState(walLocationFile, wal)
	}
	return errors.Join(err, d.SaveCertificate(files))
}

// discardBuild removes buildDir. The marker is removed last, so that the remaining files can always be identified as
// ram's. It retries for a second, because a process from a killed attempt may still be writing.
func (d *Dir) discardBuild() error {
	if err := d.CheckOwn(d.buildDir()); err != nil {
		return err
	}
	d.Step("removing leftovers")
	var err error
	for range 20 {
		if err = d.User.RemoveAll(d.buildData()); err == nil {
			if err = d.User.RemoveAll(d.buildDir()); err == nil {
				return nil
			}
		}
		time.Sleep(50 * time.Millisecond)
	}
	return fmt.Errorf("remove the files of an earlier attempt: %w", err)
}

// CheckOwn returns an error if the working directory dir exists and was not created for this node. A directory that is
// empty or contains only a partially written marker counts as this node's.
func (d *Dir) CheckOwn(dir string) error {
	entries, err := d.User.ReadDir(dir)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if m, marked, err := ReadMarker(d.User, dir); err != nil || marked && d.isOwn(m) {
		return err
	}
	for _, entry := range entries {
		if entry.Name() != MarkerFile+sysuser.TempSuffix {
			return fmt.Errorf("%s already exists and was not created for node %s of cluster %s; move it away",
				dir, d.Node, d.Cluster)
		}
	}
	return nil
}

// killOrphans kills processes that a previous ramd started and that are still writing to buildDir. When ramd is killed,
// the kernel kills its direct children but not its grandchildren.
func (d *Dir) killOrphans() {
	processes, _ := procfs.AllProcs()
	for _, p := range processes {
		args, _ := p.CmdLine()
		if !slices.Contains(args, d.buildData()) || !program.IsServerProgram(filepath.Base(args[0])) {
			continue
		}
		_ = syscall.Kill(p.PID, syscall.SIGKILL)
		d.Logger.Warn().Int("pid", p.PID).Str("program", filepath.Base(args[0])).Msg("killed a process that a previous ramd had started")
	}
	// The temporary server of a restore has child processes whose command lines do not name the directory.
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	if err := guard.KillLeftovers(ctx, d.buildData()); err != nil {
		d.Logger.Warn().Err(err).Msg("the temporary server of an interrupted restore did not exit")
	}
}
