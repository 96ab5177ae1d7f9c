package datadir

import (
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg/base/sysuser"
)

// IsServerState reports whether PostgreSQL keeps its data or state in the named entry of a data directory.
//
// See https://www.postgresql.org/docs/current/storage-file-layout.html.
func IsServerState(name string) bool {
	return slices.Contains([]string{
		"base", "global", "pg_commit_ts", "pg_dynshmem", "pg_logical", "pg_multixact", "pg_notify", "pg_replslot",
		"pg_serial", "pg_snapshots", "pg_stat", "pg_stat_tmp", "pg_subtrans", "pg_tblspc", "pg_twophase", "pg_wal",
		"pg_xact", "PG_VERSION", "backup_label", "backup_label.old", "tablespace_map", "tablespace_map.old",
		"backup_manifest", "current_logfiles", optionsFile, "postmaster.pid", "recovery.signal", StandbySignal,
	}, name)
}

// isManaged reports whether the named entry of a data directory belongs to PostgreSQL or ram. Names must match exactly,
// because an operator may well call a file pg_dump.sql or postgresql.tar.
func isManaged(name string) bool {
	name = strings.TrimSuffix(name, sysuser.TempSuffix)
	written := []string{
		mainFile, AutoConf, hbaFile, identFile, ManagedConf, MarkerFile, newWAL, oldWAL,
		"autoprewarm.blocks", "autoprewarm.blocks.tmp", "pg_upgrade_output.d", "pg_upgrade_notes.txt",
	}
	return IsServerState(name) || slices.Contains(written, name)
}

// foreignEntries returns the paths of the entries of a data directory that belong to neither PostgreSQL nor ram, such
// as dumps or lost+found. dir must be resolved.
func foreignEntries(as sysuser.User, dir string) (paths []string, _ error) {
	entries, err := as.ReadDir(dir)
	for _, entry := range entries {
		path := filepath.Join(dir, entry.Name())
		// Keeping a link also keeps its target, which must not be the server's files.
		isAlias := entry.Type() == fs.ModeSymlink && leadsToManaged(path, dir)
		if !isManaged(entry.Name()) && !isAlias {
			paths = append(paths, path)
		}
	}
	return paths, err
}

// leadsToManaged reports whether a symbolic link leads to the data directory dir, or to one of its managed entries.
func leadsToManaged(link, dir string) bool {
	target, err := Resolve(link)
	if err != nil {
		return false
	}
	return target == dir || isManaged(strings.TrimPrefix(target, dir+"/"))
}
