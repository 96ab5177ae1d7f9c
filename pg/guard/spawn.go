package guard

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"time"

	"github.com/ramhq/ram/pg/base/clock"
)

// Spawn starts a guard, which starts the postmaster, and connects to it. command is the command line of a process that
// runs Main. The guard runs in its own session and survives the caller.
//
// Spawn returns when the postmaster has been started, not when it accepts connections. It returns ErrBusy if another
// guard has locked the data directory. If ctx is canceled, it still waits for up to startupGrace for that outcome, so that
// no server appears after the caller has found the data directory unused.
func Spawn(ctx context.Context, command []string, cfg Config) (*Client, error) {
	if err := cfg.check(); err != nil {
		return nil, err
	}
	if len(command) == 0 {
		return nil, errors.New("guard: no command to start it with")
	}
	// The initial lease is counted from now, because the guard may wait seconds for a previous server to exit.
	cfg.SpawnedNS = int64(clock.SinceBoot())
	startup, err := launch(ctx, command, cfg)
	if err != nil {
		return nil, fmt.Errorf("start the guard: %w", err)
	}
	switch {
	case startup.Busy:
		return nil, fmt.Errorf("%w %s", ErrBusy, cfg.DataDir)
	case startup.Error != "":
		return nil, fmt.Errorf("start PostgreSQL: %s", startup.Error)
	}
	return Connect(ctx, cfg.Socket)
}

// startupGrace exceeds the time for which a guard waits for the previous guard and its postmaster.
const startupGrace = lockTimeout + orphanExitTimeout + 5*time.Second

// launch runs the command in a new session and returns the first line of its output.
func launch(ctx context.Context, command []string, cfg Config) (report, error) {
	input, err := json.Marshal(cfg)
	if err != nil {
		return report{}, err
	}
	logs, err := os.OpenFile(cfg.GuardLog, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return report{}, err
	}
	defer logs.Close()
	out, outWriter, err := os.Pipe()
	if err != nil {
		return report{}, err
	}
	defer out.Close()
	// exec.CommandContext would kill the guard when ctx is done.
	cmd := exec.Command(command[0], command[1:]...)
	cmd.Dir = "/"
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "LC_ALL=C"}
	cmd.Stdin = bytes.NewReader(input)
	cmd.Stdout = outWriter
	cmd.Stderr = logs
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	err = cmd.Start()
	outWriter.Close()
	if err != nil {
		return report{}, err
	}
	// Reap the guard if it exits before the caller.
	go func() { _ = cmd.Wait() }()
	stop := context.AfterFunc(ctx, func() { _ = out.SetReadDeadline(time.Now().Add(startupGrace)) })
	defer stop()
	line, err := bufio.NewReader(out).ReadBytes('\n')
	if err != nil {
		return report{}, errors.Join(ctx.Err(), fmt.Errorf("it exited without a response; see %s", cfg.GuardLog))
	}
	var startup report
	if err := json.Unmarshal(line, &startup); err != nil {
		return report{}, fmt.Errorf("invalid response %q", line)
	}
	return startup, nil
}
