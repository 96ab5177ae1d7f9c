package adopt

import (
	"context"
	"fmt"

	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/outside"
)

// observeManager reports whether the server's previous manager (Patroni or repmgrd) is running, or has exited but may
// start again at the next boot. The results are for HostState.Manager and HostState.ManagerReturns.
func observeManager(inst *instance.Instance) (runs, returns bool) {
	original, _, err := ReadOriginal(inst)
	if err != nil || original.Manager == nil || original.ManagerStopped {
		return false, false
	}
	_, runs = outside.FindManager(inst.SystemUser(), inst.DataDir())
	return runs, !runs
}

// suspendManager suspends the process of a paused Patroni or repmgrd while ramd restarts or promotes its server.
// resumeManager resumes it, and stopManager terminates it.
func suspendManager(inst *instance.Instance) error {
	if manager, runs := outside.FindManager(inst.SystemUser(), inst.DataDir()); runs {
		if err := manager.Suspend(); err != nil {
			return fmt.Errorf("suspend %s: %w", manager, err)
		}
	}
	return nil
}

// withoutManager calls change. If hold is set, it first suspends the server's previous manager. The manager is resumed
// only if change fails.
func withoutManager(inst *instance.Instance, hold bool, change func() error) error {
	if !hold {
		return change()
	}
	if err := suspendManager(inst); err != nil {
		resumeManager(inst)
		return err
	}
	if err := change(); err != nil {
		resumeManager(inst)
		return err
	}
	return nil
}

// resumeManager undoes suspendManager.
func resumeManager(inst *instance.Instance) {
	if manager, runs := outside.FindManager(inst.SystemUser(), inst.DataDir()); runs {
		_ = manager.Resume()
	}
}

// stopManager terminates the server's previous manager and prevents its restart. The manager's stored state remains
// paused, so that it does nothing if it is started by mistake.
func (s Server) stopManager(ctx context.Context) error {
	original, _, err := ReadOriginal(s.Instance)
	if err != nil || original.Manager == nil || original.ManagerStopped {
		return err
	}
	if manager, runs := outside.FindManager(s.Instance.SystemUser(), s.Instance.DataDir()); runs {
		s.Log.Info().Int("pid", manager.PID).Str("unit", manager.Unit).Msg("stopping " + manager.Name + ": ram now manages the server")
		if err := manager.Terminate(ctx); err != nil {
			return err
		}
	} else if err := original.Manager.Disable(ctx); err != nil {
		// The manager has exited by itself, but could still start at the next boot.
		return err
	}
	original.ManagerStopped = true
	return s.Instance.Data.State.Write(OriginalFile, original)
}
