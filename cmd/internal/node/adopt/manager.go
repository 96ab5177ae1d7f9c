package adopt

import (
	"context"
	"fmt"

	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/outside"
)

// observeManager returns HostState.Manager and HostState.ManagerReturns.
func observeManager(inst *instance.Instance) (runs, returns bool) {
	former, _, err := ReadFormer(inst)
	if err != nil || former.Manager == nil || former.ManagerEnded {
		return false, false
	}
	_, runs = outside.FindManager(inst.SystemUser(), inst.DataDir())
	return runs, !runs
}

// holdManager suspends the process of a paused Patroni or repmgrd while ramd restarts or promotes its server.
// wakeManager resumes it, and endManager terminates it.
func holdManager(inst *instance.Instance) error {
	if manager, runs := outside.FindManager(inst.SystemUser(), inst.DataDir()); runs {
		if err := manager.Hold(); err != nil {
			return fmt.Errorf("suspend %s: %w", manager, err)
		}
	}
	return nil
}

// withoutManager calls change. If hold is set, it first suspends the server's previous manager, and resumes it only if
// change fails.
func withoutManager(inst *instance.Instance, hold bool, change func() error) error {
	if !hold {
		return change()
	}
	err := holdManager(inst)
	if err == nil {
		err = change()
	}
	if err != nil {
		wakeManager(inst)
	}
	return err
}

// wakeManager undoes holdManager.
func wakeManager(inst *instance.Instance) {
	if manager, runs := outside.FindManager(inst.SystemUser(), inst.DataDir()); runs {
		_ = manager.GoOn()
	}
}

// endManager terminates the server's previous manager and prevents its restart. The manager's stored state remains
// paused, so that it does nothing if it is started by mistake.
func (s Server) endManager(ctx context.Context) error {
	former, _, err := ReadFormer(s.Instance)
	if err != nil || former.Manager == nil || former.ManagerEnded {
		return err
	}
	if manager, runs := outside.FindManager(s.Instance.SystemUser(), s.Instance.DataDir()); runs {
		s.Log.Info().Int("pid", manager.PID).Str("unit", manager.Unit).Msg("stopping " + manager.Name + ": ram now manages the server")
		if err := manager.End(ctx); err != nil {
			return err
		}
	} else if err := former.Manager.KeepAway(ctx); err != nil {
		return err
	}
	former.ManagerEnded = true
	return s.Instance.Data.WriteState(FormerFile, former)
}
