package upgrade

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/strictjson"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/instance/program"
	"github.com/ramhq/ram/spec"
)

// Host upgrades one data directory. State and OpenBundle may be called at any time. Check, Rehearse and Finish may run
// concurrently with the other methods. The remaining methods must not run concurrently with each other or with a start
// of the server.
type Host struct {
	dir *datadir.Dir
	// socketDir and port name the Unix socket of the private servers: the temporary servers that pg_upgrade or this
	// package starts. They do not listen on TCP.
	socketDir string
	port      int
	// upgraded is the time at which pg_upgrade finished in Convert, and warnings are those that it has printed.
	upgraded time.Time
	warnings []pg.Suspect
}

// These ports differ from those of the servers that restore or verify a backup, because all their sockets are in the
// same directory.
const (
	upgradePort   = 13
	rehearsalPort = 14
)

// New returns the Host for a data directory. The programs of dir must be those of the old version, unless the caller
// uses only State, OpenBundle, Revert, SetAside and CleanUp, which run no programs. New does not access the file
// system.
func New(dir *datadir.Dir) *Host {
	return &Host{dir: dir, socketDir: dir.State.SocketDir(), port: upgradePort}
}

// Target is the version to which a data directory is upgraded.
type Target struct {
	Binaries program.Binaries
	// Settings are the parameters with which the server will run, by lower-case name.
	Settings map[string]string
	// HBA has the lines of its pg_hba.conf. Only Rehearse uses them.
	HBA []string
	// Slots names the logical slots that ramd creates again if pg_upgrade discards them. For Convert, their consumers
	// must have confirmed all changes.
	Slots []string
	// Databases are those that the spec for the new version declares.
	Databases []spec.Database
}

// Pins reports whether the spec sets the version of an extension, which is then not updated.
func (t Target) Pins(database, extension string) bool {
	return slices.ContainsFunc(t.Databases, func(db spec.Database) bool {
		isPinned := func(e spec.Extension) bool { return e.Name == extension && e.Version != "" }
		return db.Name == database && slices.ContainsFunc(db.Extensions, isPinned)
	})
}

// programs returns the runner for the programs of the new version.
func (h *Host) programs(to Target) program.Runner {
	r := h.dir.Runner
	r.Binaries = to.Binaries
	return r
}

// workDir contains the state file, the bundle, and the new data directory until it is in place. It is next to the data
// directory, because hard links cannot cross file systems.
func (h *Host) workDir() string { return h.dir.Path + ".ram-upgrade" }

// work returns the path of a file in workDir.
func (h *Host) work(name string) string { return filepath.Join(h.workDir(), name) }

func (h *Host) newDir() string { return h.work("data") }

// oldDir is where the old data directory is kept once the new one is in place.
func (h *Host) oldDir() string { return h.dir.Path + ".ram-old-version" }

const (
	recordFile  = "upgrade.json"
	controlFile = "global/pg_control"
	// disabledControlFile is the name to which pg_upgrade renames the old control file, so that no server can start.
	disabledControlFile = controlFile + ".old"
)

// record is the durable state of an upgrade.
//
// Its Progress is empty until the server has stopped for the upgrade. From and To are the major versions, and To is
// zero until the conversion begins.
type record struct {
	pg.LocalUpgrade
	// From and To are the major versions. To is zero until the conversion begins. Once To is set, every directory of
	// version To in a tablespace belongs to this upgrade.
	From int `json:"from"`
	To   int `json:"to,omitempty"`
	// Control is the SHA-256 digest of the new control file before the first start.
	Control string `json:"control,omitempty"`
}

// read returns the zero record if there is none.
func (h *Host) read() (record, error) {
	r, err := h.readRecordFile()
	if err != nil {
		return record{}, fmt.Errorf("read the state of the major upgrade in %s: %w", h.workDir(), err)
	}
	// ramd may have died between the swap and its record. Once a server has run on the new directory, there is no way back.
	if r.Progress == pg.UpgradeIncomplete && h.isSwapped(r) && h.started(r) {
		r.Progress = pg.UpgradeConverted
	}
	return r, nil
}

// isSwapped reports whether the new directory has replaced the old one. It stays true if the new directory is then moved
// away or deleted, because a server may have run on it before.
func (h *Host) isSwapped(r record) bool {
	if r.Control == "" {
		return false // the new directory was never complete
	}
	switch datadir.VersionOf(h.dir.User, h.dir.Path) {
	case r.To:
		return true
	case r.From:
		return false
	}
	return !h.exists(h.newDir())
}

// readRecordFile returns the zero value if the file does not exist.
func (h *Host) readRecordFile() (r record, err error) {
	text, exists, err := h.dir.User.ReadFile(h.work(recordFile))
	if err != nil || !exists {
		return r, err
	}
	err = strictjson.DecodeFile(recordFile, text, &r, "check the disk, and restore the file")
	return r, err
}

func (h *Host) write(r record) error {
	if err := h.writeRecordFile(r); err != nil {
		return fmt.Errorf("record the state of the major upgrade: %w", err)
	}
	h.dir.Failpoint("upgrade " + string(r.Progress))
	return nil
}

func (h *Host) writeRecordFile(r record) error {
	text, err := json.Marshal(r)
	if err != nil {
		return err
	}
	if err := h.makeWorkDir(); err != nil {
		return err
	}
	return h.dir.User.WriteFile(h.work(recordFile), append(text, '\n'))
}

func (h *Host) makeWorkDir() error {
	if h.dir.User.Owns(h.workDir()) {
		return nil
	}
	if err := h.dir.User.MakeDir(h.workDir()); err != nil {
		return err
	}
	return h.dir.User.SyncDir(filepath.Dir(h.workDir()))
}

// State returns the state of the upgrade, or the zero value if there is none. It returns an error if the state file is
// unreadable or malformed.
func (h *Host) State() (pg.LocalUpgrade, error) {
	r, err := h.read()
	if err != nil {
		return r.LocalUpgrade, err
	}
	if r.Progress == pg.UpgradeConverted {
		r.Started = h.started(r)
	}
	return r.LocalUpgrade, nil
}

// started reports whether a server may have written to the converted directory. PostgreSQL flushes a new state to the
// control file before it modifies any relation, so a start that fails earlier, for example because of an invalid
// setting, does not count.
func (h *Host) started(r record) bool {
	if guard.Postmaster(h.dir.Path) != 0 {
		return true
	}
	digest, err := h.controlDigest(h.dir.Path)
	return err != nil || digest != r.Control
}

func (h *Host) controlDigest(dir string) (string, error) {
	content, _, err := h.dir.User.ReadFile(filepath.Join(dir, controlFile))
	return fmt.Sprintf("%x", sha256.Sum256(content)), err
}

// RecordStop records that the server has stopped for the given upgrade attempt. If the shutdown was clean, it also
// records the latest checkpoint. The checkpoint must be read now, because pg_upgrade starts the old server, which
// writes further checkpoints. RecordStop returns datadir.ErrRunning if the server is running.
func (h *Host) RecordStop(ctx context.Context, attempt uint64) error {
	if err := h.dir.CheckStopped(); err != nil {
		return err
	}
	control, err := h.dir.Control.Read(ctx)
	if err != nil {
		return err
	}
	r := record{LocalUpgrade: pg.LocalUpgrade{Attempt: attempt, Progress: pg.UpgradeStopped}, From: h.dir.Major}
	if endsAtCheckpoint(control) {
		r.Checkpoint = control.Checkpoint
	}
	return h.write(r)
}

// RecordStart records why the server of a converted directory did not start, for the report of the rollback. It does
// nothing if failure is nil, or the directory is not converted. It returns failure, joined with any error of its own.
func (h *Host) RecordStart(failure error) error {
	if failure == nil {
		return nil
	}
	r, err := h.read()
	if err != nil || r.Progress != pg.UpgradeConverted {
		return failure
	}
	r.Failure = failure.Error()
	return errors.Join(failure, h.write(r))
}

// checkpointRecordSize is an upper bound on the size of a checkpoint record in bytes, including a page header.
const checkpointRecordSize = 256

// endsAtCheckpoint reports whether the relation files are exactly in their state at the latest checkpoint.
func endsAtCheckpoint(c pg.ControlData) bool {
	// A standby may have replayed more WAL after its latest restartpoint.
	return c.State == "shut down" ||
		c.State == "shut down in recovery" && c.MinRecoveryEnd <= c.Checkpoint+checkpointRecordSize
}

// rename renames a file or directory durably.
func (h *Host) rename(from, to string) error {
	as := h.dir.User
	if err := as.Rename(from, to); err != nil {
		return err
	}
	if filepath.Dir(from) != filepath.Dir(to) {
		return errors.Join(as.SyncDir(filepath.Dir(to)), as.SyncDir(filepath.Dir(from)))
	}
	return as.SyncDir(filepath.Dir(to))
}

// exists reports whether path may exist. It returns false only for fs.ErrNotExist.
func (h *Host) exists(path string) bool {
	_, err := h.dir.User.Lstat(path)
	return !errors.Is(err, fs.ErrNotExist)
}
