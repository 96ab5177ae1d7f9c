package standby

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"path/filepath"
	"strconv"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/instance/program"
	"github.com/ramhq/ram/pg/instance/serverlog"
)

// recoverSingleUser replays all WAL of a crashed primary in single-user mode and shuts down cleanly, as pg_rewind
// requires. pg_rewind could run this recovery itself, but its checkpoints would recycle WAL that the rewind needs.
//
// The recovery writes a checkpoint that no other server has, so the directory must be rewound afterwards.
func (d dir) recoverSingleUser(ctx context.Context, control pg.ControlData) error {
	_, err := d.User.Lstat(filepath.Join(d.Path, "backup_label"))
	if err == nil {
		return fmt.Errorf("%w: it is a base backup that was never started", ErrRewindImpossible)
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	// Single-user mode does not support standby mode.
	for _, name := range []string{datadir.StandbySignal, "recovery.signal"} {
		if err := d.Conf.SetSignalFile(filepath.Join(d.Path, name), false); err != nil {
			return err
		}
	}
	if err := guard.RemoveStaleLocks(d.User, d.Path); err != nil {
		return err
	}
	d.Failpoint("recovering")
	d.Logger.Info().Str("state", control.State).Msg("recovering the data directory before pg_rewind")
	args := []string{
		"--single", "-D", d.Path,
		// Override the settings that would disturb the recovery.
		"-c", "synchronous_standby_names=", "-c", "archive_cleanup_command=", "-c", "recovery_end_command=",
		"-c", "log_destination=stderr", "-c", "log_min_messages=warning", "-c", "lc_messages=C",
		// The checkpoints at the end would otherwise recycle the WAL since the last common checkpoint, which pg_rewind reads.
		"-c", "wal_keep_size=" + strconv.Itoa(math.MaxInt32),
	}
	for name, value := range d.RecoverySettings() {
		args = append(args, "-c", name+"="+value)
	}
	err = d.Run(ctx, program.Command{Program: "postgres", Args: append(args, "template1")})
	if err != nil {
		if serverlog.CannotRecover.MatchString(err.Error()) {
			err = fmt.Errorf("%w: %w", ErrRewindImpossible, err)
		}
		return fmt.Errorf("recover the data directory: %w", err)
	}
	after, err := d.Control.Read(ctx)
	if err != nil {
		return err
	}
	if after.State != "shut down" {
		return fmt.Errorf("recover the data directory: its state afterwards is %q and not \"shut down\"", after.State)
	}
	return nil
}
