package localpg

import (
	"context"
	"slices"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/reconcile/state"
)

const (
	// keptInterval is the time between two scans for retained files.
	keptInterval = 5 * time.Second
	// remeasureAfter is the delay before a failed measurement of a size is retried.
	remeasureAfter = 10 * time.Minute
)

// keptFiles finds the unused files that this host retains. Their sizes have separate checks, because the size of an old
// data directory can take minutes to measure.
type keptFiles struct {
	list  *local.Check[*instance.Instance, []pg.KeptFiles]
	sizes *local.CheckSet[*instance.Instance, pg.Bytes] // by path
}

// newKeptFiles returns the checks that list the retained files, such as old data directories, and measure the size of
// each once. The caller must run both. A size of zero counts as unknown, and is measured again after remeasureAfter.
func newKeptFiles(log zerolog.Logger, server *local.Server) *keptFiles {
	opened := func() (*instance.Instance, bool) {
		inst := server.Opened()
		return inst, inst != nil
	}
	k := &keptFiles{}
	k.list = local.NewCheck(local.CheckConfig[*instance.Instance, []pg.KeptFiles]{
		Name: "the retained files", Log: log, Subject: opened, Interval: keptInterval, Report: k.report,
		Measure: func(_ context.Context, inst *instance.Instance, _ []pg.KeptFiles) ([]pg.KeptFiles, error) {
			return inst.Data.Kept.List()
		},
	})
	k.sizes = local.NewCheckSet(k.paths, func(path string) local.CheckConfig[*instance.Instance, pg.Bytes] {
		postpone := k.isTemporary(path) // ram will probably remove the file before the second attempt
		return local.CheckConfig[*instance.Instance, pg.Bytes]{
			Name: "the size of " + path, Log: log, Subject: opened, IntervalAfter: sizeIntervalAfter,
			Measure: func(ctx context.Context, inst *instance.Instance, _ pg.Bytes) (pg.Bytes, error) {
				if postpone {
					postpone = false
					return 0, nil
				}
				return inst.Data.Kept.Size(ctx, path)
			},
		}
	})
	return k
}

func (k *keptFiles) paths() (paths []string) {
	for _, file := range k.list.Latest().Value {
		paths = append(paths, file.Path)
	}
	return paths
}

func (k *keptFiles) isTemporary(path string) bool {
	return slices.ContainsFunc(k.list.Latest().Value, func(f pg.KeptFiles) bool { return f.Path == path && f.Temporary })
}

func sizeIntervalAfter(latest local.Result[*instance.Instance, pg.Bytes]) time.Duration {
	if latest.Value == 0 {
		return remeasureAfter
	}
	return local.Never // nothing writes to retained files
}

// report sets state.Report.Kept. A size is zero until it has been measured.
func (k *keptFiles) report(r *state.Report, latest local.Result[*instance.Instance, []pg.KeptFiles]) {
	r.Kept = slices.Clone(latest.Value)
	for i, file := range r.Kept {
		r.Kept[i].Size = k.sizes.Latest(file.Path).Value
	}
}

// RemoveKept deletes the retained files that are among paths. It returns an error if the server cannot be opened or a
// deletion fails.
func (m *Manager) RemoveKept(ctx context.Context, paths []string) error {
	inst, err := m.Server.Instance(ctx)
	if err != nil {
		return err
	}
	defer m.kept.list.Refresh(ctx)
	return inst.Data.Kept.Remove(paths)
}
