package backupcmd

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/ctl/follow"
	"github.com/ramhq/ram/cmd/internal/render"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

func (a app) downloadCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "download OPERATION FILE",
		Short: "Download the dump of an extraction",
		Long: `Download the dump written by "ramctrl backup extract --file", if that command
was detached or interrupted. If the job is still running, wait for it to finish.
FILE must not exist, and is created only when the download is complete.

The node deletes its copy after the download, or after 24 hours.`,
		Example: `  ramctrl backup download 12 orders.dump`,
		Args:    cobra.ExactArgs(2),
	}
	cmd.RunE = a.Do(func(ctx context.Context, _ *cobra.Command, args []string) error {
		id, err := strconv.ParseUint(args[0], 10, 64)
		if err != nil {
			return cli.Usagef("%q is not the ID of an operation: see ramctrl operation list", args[0])
		}
		if err := checkNewFile(args[1]); err != nil {
			return err
		}
		client, err := a.Client()
		if err != nil {
			return err
		}
		o := follow.Operation{ID: id}
		last, end := o.Watch(ctx, a.App, client)
		if end.Outcome != follow.Done {
			return o.Report(a.App, last, end)
		}
		if op := last.Operation; op.Job == nil || op.Job.Result.SHA256 == "" {
			return fmt.Errorf("%s has not written a dump: see ramctrl operation list", op.Title())
		}
		return a.download(ctx, client, last, end, args[1])
	})
	return cmd
}

// checkNewFile returns an error if path exists, or if its directory does not.
func checkNewFile(path string) error {
	if _, err := os.Lstat(path); !errors.Is(err, fs.ErrNotExist) {
		return errors.Join(fmt.Errorf("%s already exists or is inaccessible: choose another file", path), err)
	}
	if _, err := os.Stat(filepath.Dir(path)); err != nil {
		return fmt.Errorf("%w: create the directory first", err)
	}
	return nil
}

// download saves the dump of a finished job, deletes the node's copy, and prints the outcome.
func (a app) download(
	ctx context.Context, client *api.Client, done api.OperationResponse, end follow.Result, path string,
) error {
	job := *done.Operation.Job
	if err := saveNew(path, func(w io.Writer) error { return a.copyDump(ctx, client, job, w) }); err != nil {
		return fmt.Errorf("download the dump: %w\nTo retry, run: %s", err, downloadCommandLine(job.ID, path))
	}
	if err := api.DeleteDumpRoute.Call(ctx, client, api.DeleteDumpRequest{
		Operation: job.ID, By: a.Sys.User,
	}); err != nil {
		a.Warn("Warning: node %s keeps its copy of the dump for up to 24 hours: %s.", job.Node, err)
	}
	if err := (follow.Operation{ID: job.ID}).Report(a.App, done, end); err != nil {
		return err
	}
	a.Info("Saved it as %s. List its contents with: pg_restore --list %[1]s", path)
	return nil
}

// copyDump writes a job's dump to w, shows the progress, and verifies the checksum.
func (a app) copyDump(ctx context.Context, client *api.Client, job state.Job, w io.Writer) error {
	view, started := follow.NewProgress(a.App), time.Now()
	defer view.End()
	hash := sha256.New()
	isIntact := func() bool { return hex.EncodeToString(hash.Sum(nil)) == job.Result.SHA256 }
	for offset := int64(0); offset < int64(job.Result.Size); {
		chunk, err := client.ReadDump(ctx, job.ID, uint64(offset))
		if err != nil {
			return err
		}
		// The dump is shorter than reported; the checksum fails below.
		if len(chunk.Content) == 0 {
			break
		}
		if _, err := io.MultiWriter(w, hash).Write(chunk.Content); err != nil {
			return err
		}
		offset += int64(len(chunk.Content))
		report := &state.JobReport{Phase: "downloading", Done: pg.Bytes(offset), Total: job.Result.Size, For: time.Since(started)}
		rate := render.MeanRate(report)
		task := render.Task{ID: "download", State: state.StepRunning, Elapsed: report.For, Text: render.JobPhase(report, rate)}
		if report.Done >= report.Total && isIntact() {
			task.State, task.Text = state.StepDone, render.JobPhaseDone(report.Phase, rate)
		}
		view.Update(time.Now(), render.Work{Title: "dump", Elapsed: report.For, Tasks: []render.Task{task}})
	}
	if !isIntact() {
		return fmt.Errorf("its SHA-256 differs from the one that node %s computed", job.Node)
	}
	return nil
}

// saveNew creates the file path with mode 0600 and syncs it. The file appears only if write succeeds, and never
// replaces an existing file.
func saveNew(path string, write func(io.Writer) error) error {
	file, err := os.CreateTemp(filepath.Dir(path), "."+filepath.Base(path)+".*")
	if err != nil {
		return err
	}
	defer os.Remove(file.Name())
	defer file.Close()
	if err := write(file); err != nil {
		return err
	}
	if err := file.Sync(); err != nil {
		return err
	}
	// Unlike a rename, a link fails if path exists.
	if os.Link(file.Name(), path) == nil {
		return nil
	}
	if err := checkNewFile(path); err != nil {
		return err
	}
	return os.Rename(file.Name(), path) // the file system has no hard links
}
