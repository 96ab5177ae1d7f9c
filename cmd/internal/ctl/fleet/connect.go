package fleet

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/spec/specfile"
)

// maxConnections is the number of clusters that are contacted at a time.
const maxConnections = 32

// Visit calls visit for each spec below f.Dir in parallel, and returns the results in the order of the paths. If a spec
// is invalid or there is no token for its cluster, visit gets a nil client and the error. Each spec ignores the
// variables in opts.Vars that it does not declare.
func Visit[Out any](
	ctx context.Context, a *cli.App, f Flags, opts specfile.Options, visit func(Spec, *api.Client, error) Out,
) ([]Out, error) {
	tokens, err := readTokens(cmp.Or(f.TokensFile, a.Sys.Env("RAM_TOKENS_FILE")))
	if err != nil {
		return nil, err
	}
	paths, err := Find(f.Dir)
	if err != nil {
		return nil, err
	}
	opts.IgnoreUndeclared = true
	return Map(Load(ctx, paths, opts), maxConnections, func(s Spec) Out {
		client, err := tokens.connect(ctx, a, s, opts)
		return visit(s, client, err)
	}), nil
}

// tokens is the content of a tokens file.
type tokens struct {
	path string
	// values maps the name of a cluster, or the path of its spec, to a token or to the path of a token file.
	values map[string]string
}

// readTokens reads a file with a key and a value on each line. Errors never quote a line, which may contain a token.
func readTokens(path string) (tokens, error) {
	if path == "" {
		return tokens{}, cli.Usagef(
			`--recursive needs a token for each cluster: pass a file with lines "CLUSTER TOKEN" with --tokens-file or RAM_TOKENS_FILE`)
	}
	text, err := os.ReadFile(path)
	if err != nil {
		return tokens{}, fmt.Errorf("read the tokens file: %w", err)
	}
	t := tokens{path: path, values: map[string]string{}}
	for i, line := range strings.Split(string(text), "\n") {
		fields := strings.Fields(line)
		if len(fields) == 0 || strings.HasPrefix(fields[0], "#") {
			continue
		}
		if len(fields) != 2 {
			return tokens{}, fmt.Errorf("%s:%d: expected a cluster name, a space and a token", path, i+1)
		}
		key := filepath.Clean(fields[0])
		if t.values[key] != "" {
			return tokens{}, fmt.Errorf("%s:%d: duplicate token for this cluster; "+
				"if two clusters have the same name, use the paths of their specs instead", path, i+1)
		}
		t.values[key] = fields[1]
	}
	return t, nil
}

// lookup returns the token of a cluster. An entry for the path of the spec takes precedence over an entry for the name
// of the cluster. It returns an error if Git tracks the file that contains the token.
func (t tokens) lookup(ctx context.Context, s Spec) (string, error) {
	value := cmp.Or(t.values[filepath.Clean(s.Path)], t.values[s.Cluster.Name])
	if value == "" {
		return "", fmt.Errorf("%s has no token for this cluster: add the line \"%s TOKEN\"", t.path, s.Cluster.Name)
	}
	if !strings.Contains(value, "/") { // a token has no slash
		return value, cli.CheckTokenFile(ctx, t.path)
	}
	if !filepath.IsAbs(value) {
		value = filepath.Join(filepath.Dir(t.path), value)
	}
	text, err := os.ReadFile(value)
	if err != nil {
		return "", fmt.Errorf("read the token: %w", err)
	}
	return strings.TrimSpace(string(text)), cli.CheckTokenFile(ctx, value)
}

func (t tokens) connect(ctx context.Context, a *cli.App, s Spec, opts specfile.Options) (*api.Client, error) {
	if err := s.Problem(); err != nil {
		return nil, err
	}
	token, err := t.lookup(ctx, s)
	if err != nil {
		return nil, err
	}
	// The hosts of s.Cluster may contain the result of file(), such as a token, which a DNS query would reveal.
	opts.Root = cmp.Or(opts.Root, specfile.WorkTree(s.Path))
	location, err := specfile.Locate(ctx, s.Path, opts)
	if err != nil {
		return nil, fmt.Errorf("could not find the hosts in %s: %w", s.Path, err)
	}
	if len(location.Addresses) == 0 {
		return nil, errors.New("the hosts in the spec are not used, because they depend on env() or file(): " +
			"write them in the spec, or in a variable file")
	}
	return a.ClientAt(location.Addresses, token)
}
