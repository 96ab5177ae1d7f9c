package localpg

import (
	"context"

	"github.com/ramhq/ram/cmd/internal/node/roles"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/state"
)

// adoptionHost implements adopt.Host.
type adoptionHost struct {
	m    *Manager
	inst *instance.Instance
}

func (h adoptionHost) CheckRestart(ctx context.Context, a state.Assignment) string {
	return h.m.control.RestartBlocker(ctx, h.inst, a)
}

func (h adoptionHost) CheckLease(term uint64) error {
	_, err := h.m.Lease.RemainingFor(term)
	return err
}

func (h adoptionHost) CreateRoles(ctx context.Context) error {
	rec := h.m.env.Record()
	if !rec.Formed() {
		return roles.ErrNoSecrets
	}
	return roles.EnsureNeeds(ctx, h.inst, rec)
}

func (h adoptionHost) WriteSecretFiles(a state.Assignment) error {
	return h.m.control.WriteSecretFiles(h.inst, a)
}

func (h adoptionHost) WriteConfig(a state.Assignment) error {
	observed := h.m.latest.Observation()
	observed.Server = pg.Server{State: pg.ServerStopped}
	return h.inst.Data.Conf.Write(pgconf.FilesFor(a, h.m.control.ConfigPaths(h.inst, a, observed)))
}

func (h adoptionHost) Start(ctx context.Context, a state.Assignment) error {
	return h.m.start(ctx, h.inst, a)
}
