package datadir

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/prometheus/procfs"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance/program"
)

// Build describes a new data directory.
type Build struct {
	// Marker identifies the owner of the directory. Fill may modify it.
	Marker *Marker
	// Fill writes the data into the directory dir. The directory is empty, unless the Fill of a clone with the same
	// generation and Backup was interrupted. In that case dir has its possibly incomplete files, except pg_wal.
	Fill func(dir string) error
	// Backup is the ID of the backup that Fill fetches for a clone. If it is empty, the build is never resumed.
	Backup string
	// Files is the configuration. It replaces any configuration files written by Fill.
	Files pg.ConfigFiles
	// Retain is the reason for keeping the replaced directory permanently, as Retire does. If Retain is empty, the
	// directory is kept only until RemoveReplaced. Diverged describes the WAL in the replaced directory that the
	// cluster lacks, or is nil.
	Retain   string
	Diverged *pg.DivergedWAL
}

// Staging builds a new data directory next to the current one, and swaps the two in a crash-safe way.
type Staging struct {
	dir         *Location
	state       *StateDir
	conf        *Configuration
	certificate *Certificate
	log         *ServerLog
	tablespaces *Tablespaces
	walLink     *WALLink
	kept        *KeptStore
	suffix      string

	// buildLock excludes builds by other processes. It is nil when no build is in progress.
	buildLock *os.File
}

// These suffixes turn the path of the data directory into those of Dir.Staging and Dir.Restore.
const (
	buildSuffix   = ".ram-new"
	restoreSuffix = ".ram-restore"
)

// buildDir is the staging directory for a new data directory. It contains the marker. The data is in the subdirectory
// buildData, because initdb needs an empty directory.
func (s *Staging) buildDir() string { return s.dir.Path + s.suffix }

func (s *Staging) buildData() string { return filepath.Join(s.buildDir(), "data") }

// backupFile contains Build.Backup while the build can be resumed. An older ramd would reject it as part of the marker.
func (s *Staging) backupFile() string { return filepath.Join(s.buildDir(), "backup-id") }

// Replace builds a new data directory next to the old one and then swaps the two. The old one is kept until
// RemoveReplaced, or permanently if b.Retain is set. Replace must be called within Change.
//
// It returns ErrRunning if a server is running on the old directory, ErrNotReplaceable if that directory cannot be
// renamed, and ErrBuilding if another process is building a new directory.
func (s *Staging) Replace(b Build) error {
	defer s.unlockBuild()
	if err := s.prepareBuild(b.Marker, b.Backup); err != nil {
		return err
	}
	s.dir.Failpoint("building")
	if err := b.Fill(s.buildData()); err != nil {
		return err
	}
	// From now on, the directory has files that are not the backup's.
	if err := s.ForbidResuming(); err != nil {
		return err
	}
	return s.Install(s.buildData(), *b.Marker, b.Files, func() error { return s.swapIn(b) })
}

// ForbidResuming makes the next attempt start from scratch. A Fill must call it before it changes the files of
// Build.Backup. It returns an error if that cannot be recorded durably.
func (s *Staging) ForbidResuming() error { return RemoveDurably(s.dir.User, s.backupFile()) }

// DiscardFailed removes the files written by a failed Fill, including tablespaces. The next attempt starts from
// scratch, and the disk space may be needed in the meantime.
func (s *Staging) DiscardFailed() error {
	if err := s.clearTablespaces(); err != nil {
		return err // keep the marker, which lists the tablespaces
	}
	return s.discardBuild()
}

// prepareBuild checks that the data directory can be replaced. It then creates an empty buildData, unless it resumes an
// interrupted clone. The caller must hold changing.
func (s *Staging) prepareBuild(m *Marker, backup string) (err error) {
	// An earlier call may have been killed between its two renames.
	if err := s.finishSwap(); err != nil {
		return err
	}
	if err := s.dir.CheckStopped(); err != nil {
		return err
	}
	if err := s.dir.User.MakeParents(s.dir.Path); err != nil {
		return fmt.Errorf("create the parent of the data directory: %w; create it manually or change data_dir", err)
	}
	if err := s.dir.CheckRenamable(); err != nil {
		return err
	}
	if err := s.state.Prepare(); err != nil {
		return err
	}
	if err := s.walLink.recordOrphans(); err != nil {
		s.dir.Logger.Warn().Err(err).Msg("could not search wal_dir for the WAL of earlier data directories")
	}
	if s.canResume(m.Generation, backup) {
		return s.resumeBuild()
	}
	if err := s.DiscardFailed(); err != nil {
		return err
	}
	if err := s.dir.User.MakeDir(s.buildDir()); err != nil {
		return fmt.Errorf("create the staging directory for a new data directory: %w", err)
	}
	s.buildLock, err = Lock(s.dir.User, s.buildDir())
	if err != nil {
		return err
	}
	s.dir.Failpoint("new directory made")
	if err := s.dir.WriteMarker(s.buildDir(), *m); err != nil {
		return err
	}
	s.dir.Failpoint("new directory marked")
	if backup != "" {
		if err := s.dir.User.WriteFile(s.backupFile(), []byte(backup)); err != nil {
			return err
		}
	}
	return s.dir.User.MakeDir(s.buildData())
}

// interruptedClone returns the marker of buildDir, and whether that directory contains a clone for this node.
func (s *Staging) interruptedClone() (Marker, bool) {
	m, _, err := ReadMarker(s.dir.User, s.buildDir())
	return m, err == nil && m.Cloned && s.dir.isOwn(m)
}

// canResume reports whether buildDir has an interrupted clone of a generation from a backup.
func (s *Staging) canResume(generation uint64, backup string) bool {
	earlier, interrupted := s.interruptedClone()
	if !interrupted || earlier.Complete || earlier.Generation != generation {
		return false
	}
	id, exists, err := s.dir.User.ReadFile(s.backupFile())
	return err == nil && exists && backup != "" && string(id) == backup
}

// resumeBuild reuses the files of an interrupted clone.
func (s *Staging) resumeBuild() (err error) {
	s.buildLock, err = Lock(s.dir.User, s.buildDir())
	if err != nil {
		return err
	}
	s.dir.Logger.Info().Str("path", s.buildData()).Msg("resuming an interrupted clone")
	// The WAL is fetched again, because wal_dir may have changed.
	return errors.Join(s.dir.User.MakeDir(s.buildData()), s.walLink.Discard(s.buildData()))
}

// LinkWAL creates pg_wal as a link into Config.WALDir, if that is set, so that no WAL is written to the disk of the
// data directory. Build.Fill may call it before it writes any WAL. It returns the errors of WALLink.CheckDir.
func (s *Staging) LinkWAL() error { return s.walLink.Create(s.buildData()) }

// NewWALDir replaces LinkWAL for a program that creates the link and its target itself. It returns an unused path in
// Config.WALDir, or an empty string if that is not set.
func (s *Staging) NewWALDir() (string, error) { return s.walLink.newTarget(s.dir.WALDir) }

func (s *Staging) unlockBuild() {
	if s.buildLock != nil {
		s.buildLock.Close()
		s.buildLock = nil
	}
}

// Install writes the configuration and the marker into the new data directory dir, and calls swap, which must move dir
// to Path. The new directory inherits the certificate and the server log of the old one, and its WAL is in
// Config.WALDir, or else on the disk to which an operator has linked pg_wal. Install must be called within Change.
// It returns ErrWALMissing if dir has lost its WAL.
func (s *Staging) Install(dir string, m Marker, files pg.ConfigFiles, swap func() error) error {
	if err := s.conf.writeTo(dir, files); err != nil {
		return err
	}
	if err := s.certificate.Save(files); err != nil {
		return err
	}
	if err := s.certificate.restoreTo(dir, files); err != nil {
		return err
	}
	// A staged restore has placed its WAL already; see RestoreDir.LinkWAL.
	if s.suffix != restoreSuffix {
		if err := s.walLink.place(dir, m.Generation); err != nil {
			return err
		}
	}
	// The disk may have been unmounted since dir was filled. The old directory is then the better one.
	if err := s.walLink.checkPresent(dir); err != nil {
		return err
	}
	// A private server of ram has written this file. It must not count as the start by another program; see LastStart.
	if err := RemoveIfExists(s.dir.User, filepath.Join(dir, optionsFile)); err != nil {
		return err
	}
	if err := s.dir.writeTrustedMarker(dir, m); err != nil {
		return err
	}
	if err := s.log.Preserve(files, swap); err != nil {
		return err
	}
	// The new directory is in place, so the state that was saved for it is no longer needed.
	return errors.Join(s.certificate.removeSaved(), s.state.remove(walLocationFile))
}

// SaveLayout saves the certificate and the WAL location of the data directory for the next Install. Call it within
// Change, before moving away a directory that a clone will replace.
func (s *Staging) SaveLayout() error {
	files, err := s.conf.Read()
	if err != nil {
		return err
	}
	if wal := LinkedWAL(s.dir.User, s.dir.Path); wal != "" {
		err = s.state.Write(walLocationFile, wal)
	}
	return errors.Join(err, s.certificate.Save(files))
}

// discardBuild removes buildDir. The marker is removed last, so that the remaining files can always be identified as
// ram's. It retries for a second, because a process from a killed attempt may still be writing.
func (s *Staging) discardBuild() error {
	if err := s.dir.CheckOwn(s.buildDir()); err != nil {
		return err
	}
	if err := RemoveIfExists(s.dir.User, s.backupFile()); err != nil {
		return err
	}
	s.dir.Failpoint("removing leftovers")
	var err error
	removed := clock.PollFor(context.Background(), time.Second, 50*time.Millisecond, func() bool {
		if err = s.walLink.Discard(s.buildData()); err != nil {
			return false
		}
		if err = s.dir.User.RemoveAll(s.buildData()); err != nil {
			return false
		}
		err = s.dir.User.RemoveAll(s.buildDir())
		return err == nil
	})
	if removed {
		return nil
	}
	return fmt.Errorf("remove the files of an earlier attempt: %w", err)
}

// killOrphans kills processes that a previous ramd started and that are still writing to buildDir. When ramd is killed,
// the kernel kills its direct children but not its grandchildren.
func (s *Staging) killOrphans() {
	processes, _ := procfs.AllProcs()
	for _, p := range processes {
		args, _ := p.CmdLine()
		if !slices.Contains(args, s.buildData()) || !program.IsServerProgram(filepath.Base(args[0])) {
			continue
		}
		_ = syscall.Kill(p.PID, syscall.SIGKILL)
		s.dir.Logger.Warn().Int("pid", p.PID).Str("program", filepath.Base(args[0])).
			Msg("killed a process that a previous ramd had started")
	}
	// The temporary server of a restore has child processes whose command lines do not name the directory.
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	if err := guard.KillLeftovers(ctx, s.buildData()); err != nil {
		s.dir.Logger.Warn().Err(err).Msg("the temporary server of an interrupted restore did not exit")
	}
}

// PlaceTablespaces creates an empty directory for each tablespace of a clone, and returns them by their locations on
// the source. It must be called by Build.Fill with Build.Marker, whose Tablespaces it sets.
func (s *Staging) PlaceTablespaces(m *Marker, locations []string) (map[string]string, error) {
	// locate returns the source's location, or a new sibling of it if that location is in use on this host.
	locate := s.tablespaces.Locator(m.Generation)
	places := map[string]string{}
	for _, location := range locations {
		places[location] = locate(location)
	}
	m.Tablespaces = slices.Sorted(maps.Values(places))
	// The marker lists the directories before they are filled, so that they can be cleared after an interruption.
	if err := s.dir.WriteMarker(s.buildDir(), *m); err != nil {
		return nil, err
	}
	for _, tsDir := range m.Tablespaces {
		if err := s.tablespaces.Make(tsDir); err != nil {
			return nil, err
		}
	}
	return places, nil
}

// clearTablespaces removes the tablespace files of an interrupted clone or restore, from directories that were empty
// beforehand.
func (s *Staging) clearTablespaces() error {
	m, marked, err := ReadMarker(s.dir.User, s.buildDir())
	if err != nil || !marked {
		return err
	}
	mayHaveTablespaces := m.Restored != nil || len(m.Tablespaces) > 0
	if !mayHaveTablespaces || !s.dir.isOwn(m) {
		return nil
	}
	tsDirs := m.Tablespaces
	if m.Restored != nil {
		// The marker of a restore does not list the tablespaces, so the links are read. A recovery may have made
		// pg_tblspc read-only.
		_ = AllowTablespaces(s.dir.User, s.buildData(), true) // otherwise its content cannot be removed
		links, err := TablespaceLinks(s.dir.User, s.buildData())
		if err != nil {
			return err
		}
		tsDirs = slices.Collect(maps.Values(links))
	}
	return s.tablespaces.clearUnused(tsDirs)
}
