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

// holdManager stops the process of a paused Patroni or repmgrd while another program restarts or promotes its server. wakeManager lets
// it go on, and endManager ends it.
func holdManager(inst *instance.Instance) error {
	if manager, runs := outside.FindManager(inst.SystemUser(), inst.DataDir()); runs {
		if err := manager.Hold(); err != nil {
			return fmt.Errorf("suspend %s: %w", manager, err)
		}
	}
	return nil
}

// withoutManager carries out a change of a server. If hold is set, its former manager is on hold meanwhile and afterwards, and goes on if
// the change fails.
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

// wakeManager lets the manager of a server go on after holdManager.
func wakeManager(inst *instance.Instance) {
	if manager, runs := outside.FindManager(inst.SystemUser(), inst.DataDir()); runs {
		_ = manager.GoOn()
	}
}

// endManager ends the program that managed a server before it was taken over, and keeps it from coming back. What it leaves behind
// says that it is paused, so that one that is started by mistake does nothing.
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
