package specfile

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/ramhq/ram/spec"
)

const (
	// maxEvaluations limits how often a spec is evaluated again because it names a different path or var_files.
	maxEvaluations = 3
	// envPrefix begins the names of the environment variables that a commit may read. A commit is evaluated before it
	// is approved, and its errors are shown to viewers and sent to the forge, so it must not have access to credentials.
	envPrefix = "SPEC_"
)

// LoadCommit returns the spec that a cluster with a source block reads from the files of a commit, which are in root. If
// the spec's own source block names a different path or var_files in the same branch, the files are evaluated again
// with those values, as they would be after the next fetch.
//
// The files are not trusted, so the load is [Options.Confined] to root. Only opts.VarFiles are paths of this host. An
// error is the reason why the cluster rejects the commit, unless ctx is canceled.
func LoadCommit(ctx context.Context, root string, s spec.Source, opts Options) (Loaded, error) {
	opts.Root = root
	opts.Confined = true
	opts.hostVarFiles = opts.VarFiles
	opts.VarFiles = nil
	var denied atomic.Bool
	lookup := opts.LookupEnv
	if lookup == nil {
		lookup = os.LookupEnv
	}
	opts.LookupEnv = func(name string) (string, bool) {
		if !strings.HasPrefix(name, envPrefix) {
			denied.Store(true)
			return "", false
		}
		return lookup(name)
	}
	// tree resolves paths relative to root.
	tree := newDisk(opts)
	for range maxEvaluations {
		if _, err := os.Stat(tree.locate(s.Path)); err != nil {
			return Loaded{}, fmt.Errorf("the path %s does not exist in the commit; restore it, or correct the path", s.Path)
		}
		opts.SourceVarFiles = s.VarFiles
		loaded, diagnostics, err := Load(ctx, []string{path.Clean(s.Path)}, opts)
		switch {
		case err != nil:
			return loaded, err
		case denied.Load(): // the error omits the variable's name, which can be computed from a secret
			return Loaded{}, fmt.Errorf("the spec is not valid: in a commit, env() can only read variables whose names "+
				"begin with %s; rename the variable in the spec and on every voter", envPrefix)
		case diagnostics.HasErrors():
			return loaded, fmt.Errorf("the spec is not valid: %s", diagnostics.First())
		}
		next := loaded.Spec.Source
		if next == nil || !redirects(s, *next) {
			return loaded, tree.checkSigners(next)
		}
		s = *next
	}
	return Loaded{}, errors.New("the source block keeps redirecting to another path or other var_files; correct them")
}

// redirects reports whether next selects other files than s in the same commit.
func redirects(s, next spec.Source) bool {
	sameFiles := path.Clean(next.Path) == path.Clean(s.Path) && slices.Equal(next.VarFiles, s.VarFiles)
	return s.SameRef(next) && !sameFiles
}

// checkSigners returns an error if a source block, which may be nil, names an allowed_signers file without content.
func (d *disk) checkSigners(s *spec.Source) error {
	if s == nil || s.AllowedSigners == "" {
		return nil
	}
	if info, err := d.stat(path.Clean(s.AllowedSigners)); err != nil || info.Size() == 0 {
		return fmt.Errorf("the allowed_signers file %s is missing or empty in the commit; commit it", s.AllowedSigners)
	}
	return nil
}
