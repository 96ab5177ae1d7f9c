package raftstore

import (
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/google/renameio/v2"

	"github.com/ramhq/ram/pg/base/flock"
)

// directoryFormat is the directory format version that this package writes. Older versions can also be read.
const directoryFormat = 1

const (
	identityFile = "store.json"
	lockFile     = "lock"
	logFile      = "log.db"
	appliedFile  = "applied"
	snapshotsDir = "snapshots"
)

// identity is the content of store.json, which is read before any other file of the directory. The incarnation is a
// random ID that makes a node with a new directory a different Raft member.
type identity struct {
	Format      int    `json:"format"`
	Cluster     string `json:"cluster"`
	Node        string `json:"node"`
	Incarnation string `json:"incarnation"`
}

// directory is the store's directory, locked by this process.
type directory struct {
	path string
	identity
	lock *os.File
}

// openDirectory locks the directory and verifies that it belongs to the node. If the directory does not exist, it is
// created with a new incarnation.
func openDirectory(path, cluster, node string) (_ *directory, err error) {
	if err := os.MkdirAll(path, 0o700); err != nil {
		return nil, fmt.Errorf("raft directory: %w", err)
	}
	// The replicated state contains secrets, and hashicorp/raft writes world-readable snapshots.
	if err := os.Chmod(path, 0o700); err != nil {
		return nil, fmt.Errorf("raft directory: %w", err)
	}
	d := &directory{path: path}
	d.lock, err = lockDirectory(path)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			d.close()
		}
	}()
	d.identity, err = readIdentity(path)
	if errors.Is(err, fs.ErrNotExist) {
		d.identity, err = createIdentity(path, cluster, node)
	}
	if err != nil {
		return nil, err
	}
	if err := d.belongsTo(cluster, node); err != nil {
		return nil, err
	}
	return d, d.checkLog()
}

func (d *directory) close() { _ = d.lock.Close() }

func (d *directory) file(name string) string { return filepath.Join(d.path, name) }

// lockDirectory locks the directory until the returned file is closed or the process exits.
func lockDirectory(path string) (*os.File, error) {
	lock, err := os.OpenFile(filepath.Join(path, lockFile), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, fmt.Errorf("raft directory: %w", err)
	}
	if err := flock.Lock(lock, 0); err != nil {
		_ = lock.Close()
		if errors.Is(err, flock.ErrLocked) {
			return nil, fmt.Errorf("raft directory %s: %w", path, ErrLocked)
		}
		return nil, fmt.Errorf("lock raft directory %s: %w", path, err)
	}
	return lock, nil
}

// ClusterOf returns the name of the cluster that a raft directory belongs to. The error wraps fs.ErrNotExist if the
// directory has no identity file, ErrDamaged if that file is invalid, and ErrNewerFormat if a newer ramd wrote it.
func ClusterOf(dir string) (string, error) {
	id, err := readIdentity(dir)
	return id.Cluster, err
}

func readIdentity(path string) (identity, error) {
	var id identity
	text, err := os.ReadFile(filepath.Join(path, identityFile))
	if err != nil {
		return id, fmt.Errorf("raft directory: %w", err)
	}
	// Decode only the format first, because a newer format may have different fields.
	var format struct{ Format int }
	if err := json.Unmarshal(text, &format); err != nil {
		return id, fmt.Errorf("raft directory %s: %s is not readable (%v): %w; %s", path, identityFile, err, ErrDamaged, rejoinAdvice(path))
	}
	if format.Format > directoryFormat {
		return id, fmt.Errorf("raft directory %s: %w in format %d, and this ramd reads formats up to %d; start the newer ramd again",
			path, ErrNewerFormat, format.Format, directoryFormat)
	}
	if err := json.Unmarshal(text, &id); err != nil || id.Format < 1 || id.Incarnation == "" {
		return id, fmt.Errorf("raft directory %s: %s is not complete: %w; %s", path, identityFile, ErrDamaged, rejoinAdvice(path))
	}
	return id, nil
}

// rejoinAdvice returns the operator instructions for an unusable directory.
func rejoinAdvice(path string) string {
	return "stop ramd, rename " + path + " and start ramd again: the node rejoins and receives the cluster state from the others"
}

// createIdentity writes the identity of a new raft directory. It rejects a directory that already contains a log or
// snapshots: such a directory had an identity before, and under a new identity the node would lose its votes.
func createIdentity(path, cluster, node string) (identity, error) {
	for _, name := range []string{logFile, snapshotsDir} {
		if _, err := os.Lstat(filepath.Join(path, name)); err == nil {
			return identity{}, fmt.Errorf("raft directory %s holds %s but no %s: %w; %s", path, name, identityFile,
				ErrDamaged, rejoinAdvice(path))
		}
	}
	random := make([]byte, 4)
	_, _ = rand.Read(random) // never fails
	id := identity{Format: directoryFormat, Cluster: cluster, Node: node, Incarnation: hex.EncodeToString(random)}
	text, err := json.Marshal(id)
	if err != nil {
		return id, fmt.Errorf("raft directory: %w", err)
	}
	if err := writeDurably(filepath.Join(path, identityFile), append(text, '\n')); err != nil {
		return id, fmt.Errorf("raft directory: %w", err)
	}
	if err := syncDirectory(filepath.Dir(path)); err != nil {
		return id, fmt.Errorf("raft directory: %w", err)
	}
	return id, nil
}

func (d *directory) belongsTo(cluster, node string) error {
	if d.Cluster == cluster && d.Node == node {
		return nil
	}
	return fmt.Errorf("raft directory %s: %w: it was created for node %s of cluster %s, "+
		"but this is node %s of cluster %s; check --node and --data-dir",
		d.path, ErrForeign, d.Node, d.Cluster, node, cluster)
}

// writeDurably replaces the file atomically. When it returns, the content survives a power failure.
func writeDurably(path string, content []byte) error {
	if err := renameio.WriteFile(path, content, 0o600, renameio.WithTempDir(filepath.Dir(path))); err != nil {
		return err
	}
	return syncDirectory(filepath.Dir(path))
}

// syncDirectory flushes a directory's entries to disk, so that they survive a power failure.
func syncDirectory(path string) error {
	directory, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(directory.Sync(), directory.Close())
}

// checkLog returns an error if the log was lost. hashicorp/raft would start an empty log, and this member would lose
// its votes and the entries it acknowledged. The log is created before appliedFile and snapshotsDir, so it may be
// missing only if both of those are missing too.
func (d *directory) checkLog() error {
	if info, err := os.Stat(d.file(logFile)); err == nil && info.Size() > 0 {
		return nil
	}
	for _, name := range []string{appliedFile, snapshotsDir} {
		if _, err := os.Lstat(d.file(name)); err == nil {
			return fmt.Errorf("raft directory %s: %s was lost: %w; %s", d.path, logFile, ErrDamaged, rejoinAdvice(d.path))
		}
	}
	return nil
}

// RenameRemoved renames the raft directory of a removed member to dir.removed-N and returns the new path, or "" if dir
// does not exist. The next Open creates a new directory with a new incarnation. RenameRemoved returns ErrLocked if a
// store has the directory open.
func RenameRemoved(dir string) (newPath string, err error) {
	if _, err := os.Lstat(dir); errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	lock, err := lockDirectory(dir)
	if err != nil {
		return "", err
	}
	defer func() { _ = lock.Close() }()
	if newPath, err = freeName(dir + ".removed-"); err != nil {
		return "", fmt.Errorf("rename raft directory: %w", err)
	}
	if err := os.Rename(dir, newPath); err != nil {
		return "", fmt.Errorf("rename raft directory: %w", err)
	}
	if err := syncDirectory(filepath.Dir(dir)); err != nil {
		return "", fmt.Errorf("rename raft directory: %w", err)
	}
	return newPath, nil
}
