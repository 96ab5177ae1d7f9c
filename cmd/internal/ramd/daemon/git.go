package daemon

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"
	"time"

	"github.com/ramhq/ram/cmd/internal/ramd/gitsource"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/hostfile"
	"github.com/ramhq/ram/spec/specfile"
)

// bootstrapInterval is the time between fetches until a new cluster has applied its first commit.
const bootstrapInterval = 5 * time.Second

// bootstrapSource returns the source that the --git flags describe; nil without --git-url.
func (o Options) bootstrapSource() *spec.Source {
	if o.Git.URL == "" {
		return nil
	}
	s, defaults := o.Git, spec.NewSource()
	s.Path, s.VarFiles = cmp.Or(s.Path, defaults.Path), o.VarFiles
	s.Interval, s.Timeout, s.RequireApprovalFor = spec.Duration(bootstrapInterval), defaults.Timeout, defaults.RequireApprovalFor
	return &s
}

// gitReader returns the reader of Git sources for a ramd with the given directory.
func (o Options) gitReader(dataDir string) gitsource.Reader {
	return gitsource.Reader{
		Dir: filepath.Join(dataDir, "git"), Host: hostfile.New(o.HostFile, dataDir),
		Options: specfile.Options{Vars: o.Vars, Evaluator: o.Evaluator},
	}
}

// readGit fetches the spec that the --git flags describe, and finds this node in it.
func (o Options) readGit(ctx context.Context) (Start, error) {
	source := o.bootstrapSource()
	if problems := source.Validate(); len(problems) > 0 {
		return Start{}, fmt.Errorf("the --git flags are not valid: %s", problems[0].Summary)
	}
	loaded, err := o.gitReader(o.DataDir).First(ctx, *source)
	if err != nil {
		return Start{}, err
	}
	return o.find(Start{Spec: loaded.Spec, loaded: loaded})
}
