package raftstore

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	"github.com/rs/zerolog"
	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg/base/sysuser"
)

// ErrNoState indicates that a directory contains no state from which to create a new group.
var ErrNoState = errors.New("it holds no log and no snapshot of a cluster")

// Recovery creates a new Raft group from the directory of a stopped member whose group has permanently lost its
// majority, like RecoverCluster of hashicorp/raft. Use OpenForRecovery to obtain a Recovery. It is not safe for
// concurrent use. While it is open, no Store can open the directory.
//
// The whole log is applied to the Machine, including entries not known to be committed, because some of those may have
// been committed and acknowledged to a client.
type Recovery struct {
	// Cluster is the cluster's name.
	Cluster string
	// Self is this node as a member of the old group. Its address is empty if it is not in Members.
	Self Member
	// Members are the members of the newest configuration in the log, sorted by name.
	Members []Member
	// Term is the highest Raft term that this member has seen.
	Term uint64
	// Last is the index of the last log entry and LastTerm its term. Committed is the last index that is
	// known to be committed.
	Last, LastTerm, Committed uint64
	// Written is when the leader appended the last entry, by the leader's clock. It is zero if unknown.
	Written time.Time

	store   *storage
	close   func() error // idempotent
	dir     string
	version string // ramd version
}

// OpenForRecovery loads the directory of a stopped member into an empty Machine. It first completes or rolls back an
// interrupted recovery, if any; apart from that, the member can still be started as before. It returns ErrNoState if
// there is nothing to recover from, and ErrLocked if a store has the directory open.
func OpenForRecovery(dir, version string, machine Machine, logger zerolog.Logger) (*Recovery, error) {
	if err := finishRecovery(dir); err != nil {
		return nil, err
	}
	for _, name := range []string{identityFile, logFile} {
		if _, err := os.Lstat(filepath.Join(dir, name)); errors.Is(err, fs.ErrNotExist) {
			return nil, fmt.Errorf("raft directory %s: %w", dir, ErrNoState)
		}
	}
	id, err := readIdentity(dir)
	if err != nil {
		return nil, err
	}
	s, err := openStorage(Config{
		Dir: dir, Cluster: id.Cluster, Name: id.Node, Version: version, Machine: machine, Logger: logger,
	})
	if err != nil {
		return nil, err
	}
	r := &Recovery{Cluster: id.Cluster, store: s, close: sync.OnceValue(s.close), dir: dir, version: version}
	if err := r.read(); err != nil {
		_ = r.Close()
		return nil, err
	}
	return r, nil
}

// read applies the part of the log that openStorage has not applied, and fills in the fields.
func (r *Recovery) read() error {
	s := r.store
	has, err := s.HasState()
	if err != nil {
		return err
	}
	if !has {
		return fmt.Errorf("raft directory %s: %w", r.dir, ErrNoState)
	}
	r.Committed = s.log.knownCommitted()
	configuration, err := r.readSnapshot()
	if err != nil {
		return err
	}
	if configuration, err = r.readLog(configuration); err != nil {
		return err
	}
	r.Term, err = s.log.stable.GetUint64(currentTermKey)
	if err != nil {
		return fmt.Errorf("raft directory %s: the term: %w", r.dir, err)
	}
	r.Members = membersOf(configuration.Servers)
	r.Self = Member{Name: s.directory.Node, Incarnation: s.Incarnation()}
	for _, m := range r.Members {
		if m.ID() == s.ID() {
			r.Self = m
		}
	}
	return nil
}

// currentTermKey is the key under which hashicorp/raft stores its term.
var currentTermKey = []byte("CurrentTerm")

// readSnapshot initializes the fields from the newest snapshot, and returns its configuration. It does nothing if there
// is none. The snapshot's name contains its creation time.
func (r *Recovery) readSnapshot() (configuration raft.Configuration, err error) {
	stored, err := r.store.snapshots.List()
	if err != nil || len(stored) == 0 {
		return configuration, err
	}
	newest := stored[0]
	r.Last = newest.Index
	r.LastTerm = newest.Term
	r.Committed = max(r.Committed, newest.Index)
	var name storedSnapshot
	if _, err := fmt.Sscanf(newest.ID, "%d-%d-%d", &name.term, &name.index, &name.millis); err == nil {
		r.Written = time.UnixMilli(int64(name.millis)).UTC()
	}
	return newest.Configuration, nil
}

// readLog reads the log entries after the snapshot and applies those that the Machine lacks. Entries before the
// snapshot may be missing if this node once lagged far enough to be sent a snapshot.
func (r *Recovery) readLog(configuration raft.Configuration) (raft.Configuration, error) {
	s := r.store
	last, err := s.log.LastIndex()
	if err != nil {
		return configuration, fmt.Errorf("raft log: %w", err)
	}
	// The remaining entries may be uncommitted, so their index must not be saved.
	s.fsm.onApplied = func(uint64) {}
	first := r.Last + 1
	for index := first; index <= last; index++ {
		var entry raft.Log
		if err := s.log.GetLog(index, &entry); err != nil {
			return configuration, fmt.Errorf("raft log entry %d: %w", index, err)
		}
		if entry.Type == raft.LogConfiguration {
			configuration = raft.DecodeConfiguration(entry.Data)
		}
		r.Last = index
		r.LastTerm = entry.Term
		r.Written = entry.AppendedAt.UTC()
	}
	return configuration, s.fsm.replay(s.log, max(first, s.Applied()+1), last)
}

// OnlyVoter reports whether this member is already the only voter.
func (r *Recovery) OnlyVoter() bool {
	return r.Self.Voter && !slices.ContainsFunc(r.Others(), func(m Member) bool { return m.Voter })
}

// Others returns the other members.
func (r *Recovery) Others() []Member {
	return slices.DeleteFunc(slices.Clone(r.Members), func(m Member) bool { return m.ID() == r.Self.ID() })
}

// NewGroup is a new Raft group with this node as its only voter. It takes effect when Activate is called.
type NewGroup struct {
	// Self is this node with its new incarnation.
	Self     Member
	recovery *Recovery
}

// CreateGroup creates a new group in a directory next to the old one. Its only voter is this node, with a new
// incarnation and the given host:port. The content function returns the initial state, encoded as by Machine.Snapshot.
// The old directory remains in use until NewGroup.Activate is called. CreateGroup fails if content fails or the
// directory cannot be written.
func (r *Recovery) CreateGroup(address string, content func(self Member) ([]byte, error)) (_ *NewGroup, err error) {
	path := r.dir + recoveringSuffix
	if err := os.Mkdir(path, 0o700); err != nil {
		return nil, fmt.Errorf("recover: %w", err)
	}
	// The mark is written first, so that finishRecovery can recognize the new directory after an interruption.
	text, err := json.Marshal(recoveryMark{From: r.store.ID()})
	if err != nil {
		return nil, fmt.Errorf("recover: %w", err)
	}
	if err := writeDurably(filepath.Join(path, recoveryMarkFile), append(text, '\n')); err != nil {
		return nil, fmt.Errorf("recover: %w", err)
	}
	d, err := openDirectory(path, r.Cluster, r.Self.Name)
	if err != nil {
		return nil, err
	}
	defer d.close()
	next := &NewGroup{Self: Member{Name: d.Node, Incarnation: d.Incarnation, Address: address, Voter: true}, recovery: r}
	if err := next.Self.check(); err != nil {
		return nil, fmt.Errorf("recover: %w", err)
	}
	payload, err := content(next.Self)
	if err != nil {
		return nil, err
	}
	if err := next.write(d, payload); err != nil {
		return nil, fmt.Errorf("recover: %w", err)
	}
	return next, syncDirectory(filepath.Dir(r.dir))
}

// write creates the new log and its first snapshot. The index and term exceed those of the old group, so that no state
// of the old group can be considered newer.
func (n *NewGroup) write(d *directory, payload []byte) error {
	index, term := n.recovery.Last+1, max(n.recovery.Term, n.recovery.LastTerm)+1
	j, err := openDurableLog(d)
	if err != nil {
		return err
	}
	if err := errors.Join(j.stable.SetUint64(currentTermKey, term), j.close()); err != nil {
		return err
	}
	snapshots, err := raft.NewFileSnapshotStoreWithLogger(d.path, keptSnapshots, n.recovery.store.raftLog)
	if err != nil {
		return err
	}
	content, err := snapshotCodec{cluster: d.Cluster, writer: n.recovery.version}.encode(index, payload)
	if err != nil {
		return err
	}
	_, encoder := raft.NewInmemTransport("") // only encodes the addresses
	configuration := raft.Configuration{Servers: []raft.Server{n.Self.server()}}
	sink, err := snapshots.Create(raft.SnapshotVersionMax, index, term, configuration, index, encoder)
	if err != nil {
		return err
	}
	if err := encodedSnapshot(content).Persist(sink); err != nil {
		return err
	}
	return syncDirectory(d.path)
}

// Activate replaces the old directory with the new one. It renames the old directory to dir.lost-N and returns that
// path. If the process is killed during the call, one of the two directories remains in use and intact.
func (n *NewGroup) Activate() (newPath string, err error) {
	dir := n.recovery.dir
	if newPath, err = freeName(dir + ".lost-"); err != nil {
		return "", fmt.Errorf("recover: %w", err)
	}
	if err := n.recovery.exchange(newPath); err != nil {
		return "", fmt.Errorf("recover: install the new raft directory: %w", err)
	}
	return newPath, nil
}

// exchange puts the new directory in the place of the old one, and moves the old one to newPath.
func (r *Recovery) exchange(newPath string) error {
	next, parent := r.dir+recoveringSuffix, filepath.Dir(r.dir)
	err := unix.Renameat2(unix.AT_FDCWD, next, unix.AT_FDCWD, r.dir, unix.RENAME_EXCHANGE)
	switch {
	case err == nil:
		if err := syncDirectory(parent); err != nil {
			return err
		}
		err = os.Rename(next, newPath)
	case errors.Is(err, unix.EINVAL), errors.Is(err, unix.ENOSYS), errors.Is(err, unix.EOPNOTSUPP):
		// The file system does not support an atomic exchange, so the directory is briefly absent.
		if err := os.Rename(r.dir, newPath); err != nil {
			return err
		}
		err = os.Rename(next, r.dir)
	}
	if err != nil {
		return err
	}
	return syncDirectory(parent)
}

// Close unlocks the directory.
func (r *Recovery) Close() error { return r.close() }

const (
	// recoveringSuffix is appended to the name of the new directory until it replaces the old one. After the exchange,
	// the old directory briefly has that name.
	recoveringSuffix = ".recovering"
	// recoveryMarkFile marks a directory created by a recovery. It contains the ID of the old member.
	recoveryMarkFile = "recovered.json"
)

type recoveryMark struct {
	// From is the ID of the member in the old group.
	From string `json:"from"`
}

// finishRecovery cleans up after an interrupted recovery. If the recovery was interrupted while exchanging the two
// directories, finishRecovery completes the exchange. If the recovery was interrupted earlier, finishRecovery removes
// the new directory. The new directory is recognized by its recoveryMarkFile, which contains the old directory's member
// ID.
func finishRecovery(dir string) error {
	next := dir + recoveringSuffix
	if _, err := os.Lstat(next); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	here, there := readOrigin(dir), readOrigin(next)
	var err error
	switch {
	case here.absent && there.id != "" && there.from != "":
		// The old directory has been moved away, and the new one has yet to take its place.
		err = os.Rename(next, dir)
	case there.id != "" && here.from == there.id:
		// The directories have been exchanged, so next is the old one. It is kept.
		err = renameAsLost(next, dir)
	case there.from != "" && there.from == here.id, here.id != "" && there.empty:
		// The exchange has not begun, so next is an unused new directory.
		err = removeUnused(next)
	default:
		return fmt.Errorf("an earlier recovery was interrupted, but neither of %s and %s was made from the other; "+
			"rename the one that does not belong to this node", dir, next)
	}
	if err != nil {
		return fmt.Errorf("finish an interrupted recovery: %w", err)
	}
	return syncDirectory(filepath.Dir(dir))
}

// removeUnused removes a directory that a recovery has created, but not activated. It can be killed at any point (S9):
// the directory keeps its recoveryMarkFile until it is empty in the sense of directoryOrigin, and finishRecovery
// recognizes it in both states.
func removeUnused(dir string) error {
	for _, name := range []string{logFile, identityFile} {
		if err := os.Remove(filepath.Join(dir, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	if err := syncDirectory(dir); err != nil {
		return err
	}
	return sysuser.RemoveAll(dir)
}

// renameAsLost gives old an unused name that marks it as a former content of dir.
func renameAsLost(old, dir string) error {
	newPath, err := freeName(dir + ".lost-")
	if err != nil {
		return err
	}
	return os.Rename(old, newPath)
}

// directoryOrigin holds the member that a raft directory belongs to (id) and the member that it was recovered from
// (from). Each is "" if unknown. A directory is empty if it has neither an identity file nor a log.
type directoryOrigin struct {
	absent, empty bool
	id, from      string
}

func readOrigin(dir string) (o directoryOrigin) {
	if _, err := os.Lstat(dir); errors.Is(err, fs.ErrNotExist) {
		o.absent = true
		return o
	}
	_, err := os.Lstat(filepath.Join(dir, identityFile))
	_, logErr := os.Lstat(filepath.Join(dir, logFile))
	o.empty = errors.Is(err, fs.ErrNotExist) && errors.Is(logErr, fs.ErrNotExist)
	if id, err := readIdentity(dir); err == nil {
		o.id = Member{Name: id.Node, Incarnation: id.Incarnation}.ID()
	}
	var mark recoveryMark
	if text, err := os.ReadFile(filepath.Join(dir, recoveryMarkFile)); err == nil && json.Unmarshal(text, &mark) == nil {
		o.from = mark.From
	}
	return o
}

// freeName returns the first of prefix1, prefix2 and so on that does not exist.
func freeName(prefix string) (string, error) {
	for n := 1; ; n++ {
		name := prefix + strconv.Itoa(n)
		if _, err := os.Lstat(name); errors.Is(err, fs.ErrNotExist) {
			return name, nil
		} else if err != nil {
			return "", err
		}
	}
}
