package opening

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"os/signal"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/ramhq/ram/cmd/internal/node/pitr"
	"github.com/ramhq/ram/pg/instance/recovery"
)

// ChildCommand is the argument with which ramd runs ChildMain.
//
// The parent writes JSON values to the child: a Request, and then the settings of each Reconfigure. The child writes
// events. At the end of its input, and so also if the parent is killed, it cleans up and exits. Its standard error has
// the reason for a failure.
const ChildCommand = "open-backup"

// event is a message from the child. One field is set.
type event struct {
	Progress *recovery.RecoveryProgress `json:",omitempty"`
	Ready    *Ready                     `json:",omitempty"`
	// Suspects is the result of pitr.Suspects, and only in the last event.
	Suspects []string `json:",omitempty"`
}

// Child is a process that has opened a backup. It is not safe for concurrent use.
type Child struct {
	Ready Ready

	in       io.Writer
	out      *json.Decoder
	progress func(recovery.RecoveryProgress)
	close    func() error
	suspects []string
}

// cleanupTimeout is the time after which a child that was told to exit is killed.
const cleanupTimeout = 2 * time.Minute

// StartChild is like Run in a new process of the program ramd, and returns when the server accepts connections. The
// child exits when ctx is done. Unless there is an error, the caller must call Close. progress may be nil.
func StartChild(ctx context.Context, ramd string, r Request, progress func(recovery.RecoveryProgress)) (*Child, error) {
	running, stop := context.WithCancel(ctx)
	cmd := exec.CommandContext(running, ramd, ChildCommand)
	in, inErr := cmd.StdinPipe()
	out, outErr := cmd.StdoutPipe()
	var reason bytes.Buffer
	cmd.Stderr, cmd.WaitDelay = &reason, cleanupTimeout
	cmd.Cancel = func() error { return in.Close() }
	err := cmp.Or(inErr, outErr)
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		stop()
		return nil, fmt.Errorf("open the backup: %w", err)
	}
	c := &Child{in: in, out: json.NewDecoder(out), progress: progress}
	c.close = sync.OnceValue(func() error {
		stop()
		for e := (event{}); c.out.Decode(&e) == nil; {
			c.suspects = e.Suspects
		}
		err := cmd.Wait()
		if cmd.ProcessState != nil && cmd.ProcessState.Success() {
			return nil
		}
		text := cmp.Or(strings.TrimSpace(reason.String()), "the process that opens the backup: "+err.Error())
		return &pitr.ProcessError{Text: text, Suspects: c.suspects}
	})
	if err := c.call(r); err != nil {
		return nil, cmp.Or(ctx.Err(), err)
	}
	return c, nil
}

// call sends a message, and waits until the server is ready. After an error, the child has exited.
func (c *Child) call(message any) error {
	if err := json.NewEncoder(c.in).Encode(message); err != nil {
		return cmp.Or(c.Close(), err)
	}
	for {
		var e event
		switch err := c.out.Decode(&e); {
		case err != nil:
			return cmp.Or(c.Close(), fmt.Errorf("the process that opens the backup has exited: %w", err))
		case e.Ready != nil:
			c.Ready = *e.Ready
			return nil
		case e.Suspects != nil:
			c.suspects = e.Suspects
		case e.Progress != nil && c.progress != nil:
			c.progress(*e.Progress)
		}
	}
}

// Reconfigure restarts the server with additional settings.
func (c *Child) Reconfigure(settings map[string]string) error { return c.call(settings) }

// Close waits until the child has removed the server and its files. It returns an error if the child has failed, or if
// any block could not be read. The latter only explains the error of a query, since PostgreSQL may have read the block
// at another attempt. Close may be called again.
func (c *Child) Close() error { return c.close() }

// ChildMain is the child of StartChild.
func ChildMain(stdin io.Reader, stdout io.Writer) error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	signal.Ignore(syscall.SIGPIPE) // a write to a dead parent must not prevent the cleanup
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	in, out := json.NewDecoder(stdin), json.NewEncoder(stdout)
	o := &opening{}
	if err := in.Decode(&o.Request); err != nil {
		return err
	}
	o.observer.Progress = func(p recovery.RecoveryProgress) { _ = out.Encode(event{Progress: &p}) }
	changes := make(chan map[string]string)
	go func() {
		defer cancel()
		for {
			var settings map[string]string
			if in.Decode(&settings) != nil {
				return
			}
			changes <- settings
		}
	}()
	err := o.run(ctx, func(serving context.Context, s *Server) error {
		for {
			if err := out.Encode(event{Ready: &s.Ready}); err != nil {
				return err
			}
			select {
			case settings := <-changes:
				if err := s.Reconfigure(serving, settings); err != nil {
					return err
				}
			case <-serving.Done():
				if ctx.Err() != nil {
					return nil // the regular end
				}
				return serving.Err()
			}
		}
	})
	if suspects := pitr.Suspects(o.Source.Backup, errors.Join(err, o.readError())); suspects != nil {
		_ = out.Encode(event{Suspects: suspects}) // the parent may have exited
	}
	return cmp.Or(err, o.readError())
}
