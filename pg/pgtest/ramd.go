package pgtest

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/instance/recovery"
	"github.com/ramhq/ram/pg/instance/standby"
)

// DieAt runs a task in a process that kills itself at the failpoint e.DieAt. It fails the test if that is not reached.
func DieAt(t *testing.T, e RamdTask) {
	t.Helper()
	err := StartRamd(t, e).Wait()
	if err == nil || !strings.Contains(err.Error(), "killed") {
		t.Fatalf("ramd did not reach failpoint %q: %v", e.DieAt, err)
	}
}

// role is the environment variable that makes the test binary run as a guard or as ramd.
const role = "RAM_INSTANCE_TEST_ROLE"

// Main runs the tests of a package. It is also the entry point of the helper processes that they start.
func Main(m *testing.M) {
	switch os.Getenv(role) {
	case "guard":
		os.Exit(guard.Main(os.Stdin, os.Stdout, os.Stderr))
	case "ramd":
		os.Exit(fakeRamd())
	}
	code := m.Run()
	os.RemoveAll(template.dir)
	os.Exit(code)
}

func helperCommand(r string) []string { return []string{"/usr/bin/env", role + "=" + r, os.Args[0]} }

// RamdTask is the task of a process that simulates ramd.
type RamdTask struct {
	Config instance.Config
	Clone  *standby.CloneOptions
	Init   *datadir.InitOptions
	Rewind *standby.RewindOptions
	// Restore and Verify use the base backup in the directory Backup.
	Restore *recovery.RestoreOptions
	Verify  *recovery.VerifyOptions
	Backup  string
	// Stage makes Restore promote a staged copy, and activate it.
	Stage bool
	// MoveWAL is the wal_dir to which the WAL moves.
	MoveWAL *string
	// RemovePrevious is the path of a previous data directory.
	RemovePrevious string
	// Upgrade is a step of a major upgrade.
	Upgrade *UpgradeTask
	// DieAt is the failpoint at which the process kills itself, after it has survived that one Survives times.
	DieAt    string
	Survives int
	// Start starts the server and keeps the process running.
	Start bool
}

// StartRamd starts a process that runs a task. Call Wait on the result.
func StartRamd(t *testing.T, e RamdTask) *exec.Cmd {
	t.Helper()
	text, err := json.Marshal(e)
	if err != nil {
		t.Fatal(err)
	}
	command := helperCommand("ramd")
	cmd := exec.Command(command[0], command[1:]...)
	cmd.Stdin = strings.NewReader(string(text))
	cmd.Stderr = os.Stderr
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Process.Kill() })
	return cmd
}

// fakeRamd is the main function of the process that StartRamd starts.
func fakeRamd() int {
	var e RamdTask
	if err := json.NewDecoder(os.Stdin).Decode(&e); err != nil {
		return 2
	}
	e.Config.Failpoint = func(name string) {
		if name != e.DieAt {
			return
		}
		if e.Survives == 0 {
			_ = syscall.Kill(os.Getpid(), syscall.SIGKILL)
			select {}
		}
		e.Survives--
	}
	i, err := instance.Open(e.Config)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 2
	}
	if err := e.Run(context.Background(), i); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return 0
}

// Run performs the task in this process. It ignores DieAt.
func (e RamdTask) Run(ctx context.Context, i *instance.Instance) (err error) {
	switch {
	case e.MoveWAL != nil:
		err = i.Data.WALLink.Move(ctx, *e.MoveWAL)
	case e.RemovePrevious != "":
		err = i.Data.Kept.RemovePrevious(e.RemovePrevious)
	case e.Stage:
		err = e.stageAndActivate(ctx, i)
	case e.Clone != nil:
		err = i.Clone(ctx, *e.Clone)
	case e.Rewind != nil:
		err = i.Rewind(ctx, *e.Rewind)
	case e.Restore != nil:
		e.Restore.Fetch = copyBackup(e.Backup)
		_, err = i.Recovery.Restore(ctx, *e.Restore)
	case e.Verify != nil:
		e.Verify.Fetch = copyBackup(e.Backup)
		_, err = i.Recovery.Verify(ctx, *e.Verify)
	case e.Upgrade != nil:
		err = e.Upgrade.Run(ctx, i)
	case e.Init != nil:
		err = i.Init(ctx, *e.Init)
	case e.Start:
		if err = i.Process.Start(ctx, instance.StartOptions{}); err == nil {
			time.Sleep(time.Minute)
		}
	}
	return err
}

// stageAndActivate performs a staged restore. Like ramd, it no longer stages once the activation has begun, which a
// file in the state directory records in place of the cluster state.
func (e RamdTask) stageAndActivate(ctx context.Context, i *instance.Instance) error {
	const operation = 1
	staged, committed := i.Recovery.Staged(), filepath.Join(e.Config.StateDir, "committed-branch")
	var branch recovery.Branch
	text, err := os.ReadFile(committed)
	if err == nil {
		err = json.Unmarshal(text, &branch)
	} else {
		_, branch, err = staged.Promote(ctx, recovery.StageOptions{
			Operation: operation, Version: 1, SystemID: e.Restore.SystemID, Fetch: copyBackup(e.Backup),
			RecoveryOptions: e.Restore.RecoveryOptions,
		})
	}
	if err != nil {
		return err
	}
	text, err = json.Marshal(branch)
	if err := errors.Join(err, os.WriteFile(committed, text, 0o600)); err != nil {
		return err
	}
	if err := staged.Activate(ctx, operation, branch, *e.Restore); err != nil {
		return err
	}
	return i.Data.Restore.Discard()
}

// Plain returns the node's configuration without the fields that JSON cannot encode.
func (n *Node) Plain() instance.Config {
	cfg := n.Config
	cfg.Logger = zerolog.Logger{}
	return cfg
}

func copyBackup(from string) func(context.Context, string) error {
	return func(_ context.Context, dir string) error {
		out, err := exec.Command("cp", "-a", from+"/.", dir).CombinedOutput()
		if err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	}
}
