package datadir

import (
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/guard"
)

// errIncomplete is returned for a data directory that lacks files, or shares them with another server.
var errIncomplete = errors.New("the data directory is incomplete")

// Preseeded checks and takes over a data directory that an operator has copied from another server.
type Preseeded struct {
	dir         *Location
	conf        *Configuration
	tablespaces *Tablespaces
}

// Check returns an error if the WAL directory or a tablespace of a pre-seeded data directory is missing, or is
// in use by another server on this host.
func (p *Preseeded) Check() error {
	if _, err := p.dir.User.ReadDir(filepath.Join(p.dir.Path, "pg_wal")); err != nil {
		return fmt.Errorf("%w: %w", errIncomplete, err)
	}
	if wal, err := p.dir.User.Readlink(filepath.Join(p.dir.Path, "pg_wal")); err == nil {
		if err := p.checkWAL(wal); err != nil {
			return err
		}
	}
	tsDirs, err := p.tablespaceDirs()
	if err != nil || len(tsDirs) == 0 {
		return err
	}
	used, err := p.tablespaces.usedOnHost(p.dir.Path)
	if err != nil {
		return err
	}
	for _, tsDir := range tsDirs {
		if used[tsDir] {
			return fmt.Errorf("%w: another server on this host uses its tablespace %s", errIncomplete, tsDir)
		}
		switch empty, err := p.dir.User.WithoutRoot().IsEmptyOrAbsent(tsDir); {
		case err != nil:
			return fmt.Errorf("%w: its tablespace %s cannot be read: %v", errIncomplete, tsDir, err)
		case empty:
			return fmt.Errorf("%w: its tablespace %s is empty", errIncomplete, tsDir)
		}
	}
	return nil
}

// checkWAL returns errIncomplete if a running server on this host has its WAL in wal, the target of the link pg_wal.
func (p *Preseeded) checkWAL(wal string) error {
	servers, err := guard.DataDirs()
	if err != nil {
		return err
	}
	for _, server := range servers {
		serverWAL := filepath.Join(server, "pg_wal")
		target, err := p.dir.User.Readlink(serverWAL)
		linksToSame := err == nil && target == wal
		if serverWAL == wal || linksToSame {
			return fmt.Errorf("%w: its pg_wal points to %s, which the server in %s uses", errIncomplete, wal, server)
		}
	}
	return nil
}

// tablespaceDirs returns the tablespace directories. If tablespace_map exists, it takes precedence, because
// PostgreSQL recreates the symlinks from it.
func (p *Preseeded) tablespaceDirs() (tsDirs []string, err error) {
	text, exists, err := p.dir.User.ReadFile(filepath.Join(p.dir.Path, "tablespace_map"))
	if err != nil {
		return nil, err
	}
	if exists {
		for line := range strings.Lines(string(text)) {
			if _, tsDir, ok := strings.Cut(strings.TrimRight(line, "\n"), " "); ok {
				tsDirs = append(tsDirs, tsDir)
			}
		}
		return tsDirs, nil
	}
	links, err := TablespaceLinks(p.dir.User, p.dir.Path)
	return slices.Collect(maps.Values(links)), err
}

// Use turns a stopped, pre-seeded data directory into this node's standby. The marker is written last, so an
// interrupted call must be repeated. If the directory was copied from a primary and needs no rewind, term is the term
// of the primary that the directory can follow. Otherwise term is zero.
func (p *Preseeded) Use(generation, term uint64, control pg.ControlData) error {
	if err := p.conf.SetSignalFile(filepath.Join(p.dir.Path, StandbySignal), true); err != nil {
		return err
	}
	// These files belong to the source server.
	for _, name := range []string{"recovery.signal", "postmaster.pid"} {
		if err := RemoveIfExists(p.dir.User, filepath.Join(p.dir.Path, name)); err != nil {
			return err
		}
	}
	m := Marker{Cluster: p.dir.Cluster, Node: p.dir.Node, Generation: generation}
	if term != 0 {
		// Record the directory as already rewound, because its control file is still that of a primary. The state and
		// the checkpoint reveal later whether it has run as a primary again.
		m.RewoundForTerm = term
		m.RewoundState = control.State
		m.RewoundCheckpoint = control.Checkpoint
	}
	return p.dir.WriteMarker(p.dir.Path, m)
}
