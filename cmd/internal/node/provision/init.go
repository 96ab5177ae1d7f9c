package provision

import (
	"context"
	"errors"
	"time"

	"github.com/ramhq/ram/cmd/internal/node/repositories"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/reconcile/state"
)

// specTimeout is how long Init waits for the cluster state in which its assignment was made.
const specTimeout = 30 * time.Second

// Init creates the data directory of a new, empty cluster. It returns the error of repositories.CheckUnused for any
// repository to which the spec writes. The plan has the same check, but omits the hosts that it cannot reach.
//
// Such a repository is never restored automatically: it may lag behind another one that is only unmounted.
func (pr *Provisioner) Init(ctx context.Context, inst *instance.Instance, a state.Assignment) error {
	// The leader pushes an assignment, which can therefore arrive before its spec.
	hasSpec := func() bool { return pr.env.Record().Assignments[a.Node].Serial >= a.Serial }
	if !clock.PollFor(ctx, specTimeout, 10*time.Millisecond, hasSpec) {
		return errors.New("this node has not received the spec: check its Raft connection to the leader")
	}
	c := pr.env.Record().Spec
	for _, r := range c.Repositories {
		if !c.WritesTo(r.Name) {
			continue
		}
		repository, err := pr.env.Repositories.Open(ctx, r.Name)
		if err != nil {
			return err
		}
		err = repositories.CheckUnused(ctx, r.Name, repository)
		repository.Close()
		if err != nil {
			return err
		}
	}
	return inst.Init(ctx, datadir.InitOptions{
		Generation: a.Data.Generation, Locale: c.Postgres.Locale, Files: pr.env.InitialConfig(inst, a),
	})
}
