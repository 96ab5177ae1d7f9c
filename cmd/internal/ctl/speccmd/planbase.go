package speccmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/ctl/fleet"
	"github.com/ramhq/ram/cmd/internal/render"
	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/planner/preview"
	"github.com/ramhq/ram/reconcile/source/approval"
	"github.com/ramhq/ram/reconcile/source/gitsync"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec/gitrepo"
	"github.com/ramhq/ram/spec/specfile"
)

// planFromBase compares the specs in the work tree with those in a commit.
func (a app) planFromBase(ctx context.Context, f planFlags, args []string) error {
	target, find := f.fleet.Dir, specfile.Find
	if target == "" {
		path, err := a.path(f.specFlags, args)
		if err != nil {
			return err
		}
		if path == "" || path == specfile.Stdin {
			return cli.Usagef("--base needs a spec in a Git work tree: name a file or a directory, or use --recursive")
		}
		target, find = path, findOne
	}
	base, err := exportBase(ctx, target, f.base)
	if err != nil {
		return err
	}
	defer sysuser.RemoveAll(base.dir)

	opts := a.specOptions(target, f.specFlags)
	// With --recursive, each --var goes to all specs, and not all of them need declare it.
	opts.IgnoreUndeclared = f.fleet.Dir != ""
	after, err := loadExisting(ctx, target, find, opts)
	if err != nil {
		return err
	}
	before, err := base.load(ctx, target, find, opts)
	if err != nil {
		return err
	}
	if len(before)+len(after) == 0 {
		return fmt.Errorf("there is no spec at %s, either in the work tree or in %s", target, f.base)
	}
	plans := fleet.Map(pairSpecs(before, after), runtime.GOMAXPROCS(0), func(p specPair) render.ClusterPlan {
		return base.plan(ctx, p, opts)
	})
	return a.showPlanSet(render.NewPlanSet(base.name, plans), f.detailed)
}

// findOne is the finder for a single spec. It returns path, or nothing if path is a directory without spec files, as
// after git rm.
func findOne(path string) ([]string, error) {
	entries, err := os.ReadDir(path)
	if err == nil && !slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return filepath.Ext(e.Name()) == ".hcl" }) {
		return nil, nil
	}
	return []string{path}, nil
}

type finder func(path string) ([]string, error)

// loadExisting evaluates the specs at target. There are none if target does not exist.
func loadExisting(ctx context.Context, target string, find finder, opts specfile.Options) ([]fleet.Spec, error) {
	if _, err := os.Stat(target); errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	paths, err := find(target)
	return fleet.Load(ctx, paths, opts), err
}

// baseTree is a commit that was exported to a temporary directory.
type baseTree struct {
	name     string // the revision and its abbreviated commit ID
	workTree string
	dir      string
}

// exportBase exports a commit of the repository that contains target to a temporary directory. The caller must remove
// that directory.
func exportBase(ctx context.Context, target, revision string) (baseTree, error) {
	workTree := specfile.WorkTree(target)
	if workTree == "" {
		return baseTree{}, fmt.Errorf("--base needs Git, and %s is not in a Git work tree", target)
	}
	repo, _, err := gitrepo.OpenLocal(ctx, workTree)
	if err != nil {
		return baseTree{}, err
	}
	commit, err := repo.Resolve(ctx, revision)
	if errors.Is(err, gitrepo.ErrNotFound) {
		return baseTree{}, fmt.Errorf("the repository has no commit %s: fetch it; a shallow clone may lack it", revision)
	}
	if err != nil {
		return baseTree{}, err
	}
	base := baseTree{name: commit.ID[:7], workTree: workTree}
	if !strings.HasPrefix(commit.ID, revision) {
		base.name = fmt.Sprintf("%s (%s)", revision, base.name)
	}
	base.dir, err = os.MkdirTemp("", "ramctrl-base-")
	if err != nil {
		return baseTree{}, err
	}
	if err := repo.Export(ctx, commit.ID, base.dir); err != nil {
		return baseTree{}, errors.Join(fmt.Errorf("read %s: %w", revision, err), sysuser.RemoveAll(base.dir))
	}
	return base, nil
}

// locate returns the path in the export that corresponds to a path in the work tree. It returns "" if path is outside
// the work tree.
func (b baseTree) locate(path string) string {
	path, _ = filepath.Abs(path)
	if inside, err := filepath.Rel(b.workTree, path); err == nil && filepath.IsLocal(inside) {
		return filepath.Join(b.dir, inside)
	}
	return ""
}

// load evaluates the specs at target in the base commit, and reports them under their paths in the work tree. A
// variable file is read from the commit if it exists there. Otherwise both sides of the comparison use the local file,
// which may be a file of secrets that Git ignores.
func (b baseTree) load(ctx context.Context, target string, find finder, opts specfile.Options) ([]fleet.Spec, error) {
	opts.Root = b.dir
	// A --var may set a variable that only the work tree declares.
	opts.IgnoreUndeclared = true
	opts.VarFiles = slices.Clone(opts.VarFiles)
	for i, path := range opts.VarFiles {
		if _, err := os.Stat(b.locate(path)); err == nil {
			opts.VarFiles[i] = b.locate(path)
		}
	}
	exported := b.locate(target)
	specs, err := loadExisting(ctx, exported, find, opts)
	for i, s := range specs {
		specs[i].Path = filepath.Join(target, strings.TrimPrefix(s.Path, exported))
		// Remove the temporary directory from the file names in the message.
		if problem := s.Problem(); problem != nil {
			specs[i].Err = errors.New(strings.ReplaceAll(problem.Error(), b.dir+"/", ""))
		}
	}
	return specs, err
}

// specPair is the spec of one cluster in the base and in the work tree. One of them may be nil.
type specPair struct{ before, after *fleet.Spec }

// pairSpecs matches specs by path. It matches the remaining specs by cluster name, so that a moved spec is not reported
// as deleted. The result is in the order of after, followed by the deleted specs.
func pairSpecs(before, after []fleet.Spec) []specPair {
	unmatched := map[string]*fleet.Spec{}
	for i, s := range before {
		unmatched[s.Path] = &before[i]
	}
	var pairs []specPair
	for i, s := range after {
		path := filepath.Clean(s.Path)
		pairs = append(pairs, specPair{before: unmatched[path], after: &after[i]})
		delete(unmatched, path)
	}
	for i, s := range before {
		if unmatched[s.Path] == nil {
			continue
		}
		moved := slices.IndexFunc(pairs, func(p specPair) bool {
			if p.before != nil || p.after.Cluster == nil || s.Cluster == nil {
				return false
			}
			return p.after.Cluster.Name == s.Cluster.Name
		})
		if moved >= 0 {
			pairs[moved].before = &before[i]
		} else {
			pairs = append(pairs, specPair{before: &before[i]})
		}
	}
	return pairs
}

// plan returns the result for one cluster. If the cluster follows this repository, it first evaluates the work tree as
// the cluster would evaluate a commit.
func (b baseTree) plan(ctx context.Context, p specPair, opts specfile.Options) render.ClusterPlan {
	invalid := p.after != nil && p.after.Cluster == nil
	if invalid || !b.isSourceOf(p.before) {
		return p.plan()
	}
	current := p.before.Cluster
	loaded, err := specfile.LoadCommit(ctx, b.workTree, *current.Source, opts)
	if err != nil {
		return withoutPlan(*cmp.Or(p.after, p.before), render.OutcomeRejected, err)
	}
	if err := gitsync.CheckSpec(current.Name, loaded.Spec); err != nil {
		return withoutPlan(*cmp.Or(p.after, p.before), render.OutcomeRejected, err)
	}
	if p.after != nil {
		p.after = &fleet.Spec{Path: p.after.Path, Cluster: loaded.Spec}
	}
	return p.plan()
}

// isSourceOf reports whether a spec of the base, which may be nil, has a source block whose path is a spec of the base.
// Otherwise its cluster does not follow this repository.
func (b baseTree) isSourceOf(s *fleet.Spec) bool {
	if s == nil || s.Cluster == nil || s.Cluster.Source == nil {
		return false
	}
	path := filepath.Join(b.dir, s.Cluster.Source.Path)
	_, err := os.Stat(path)
	found, _ := findOne(path)
	return err == nil && len(found) > 0
}

// plan returns the result for a spec that was deleted, is invalid or unchanged, or else its plan against a model of a
// healthy cluster. A spec that the base lacks is planned as a new cluster.
func (p specPair) plan() render.ClusterPlan {
	switch {
	case p.after == nil:
		return withoutPlan(*p.before, render.OutcomeDeleted, nil)
	case p.after.Cluster == nil:
		return withoutPlan(*p.after, render.OutcomeFailed, p.after.Problem())
	case p.before == nil:
		p.before = &fleet.Spec{}
	case p.before.Cluster == nil: // not a failure: the pull request may repair the invalid base spec
		return withoutPlan(*p.after, render.OutcomeUnknown, p.before.Problem())
	case p.before.Cluster.Digest() == p.after.Cluster.Digest():
		result := withoutPlan(*p.after, render.OutcomeUnchanged, nil)
		result.MovedFrom = p.movedFrom()
		return result
	}
	plan, err := preview.Plan(p.before.Cluster, p.after.Cluster)
	if err != nil {
		return withoutPlan(*p.after, render.OutcomeUnknown, err)
	}
	if before := p.before.Cluster; before != nil && before.Source != nil {
		forecast := approval.Forecast(&state.Record{Spec: before}, p.after.Cluster, plan, func() planner.Plan {
			current, _ := preview.Plan(before, before) // after an error, every warning counts as new
			return current
		})
		plan.Warnings = append(plan.Warnings, forecast...)
	}
	result := render.NewClusterPlan(p.after.Path, plan)
	result.MovedFrom = p.movedFrom()
	return result
}

func (p specPair) movedFrom() string {
	if p.before.Path == filepath.Clean(p.after.Path) {
		return ""
	}
	return p.before.Path
}
