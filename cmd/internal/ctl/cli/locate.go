package cli

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/base/statedir"
	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/spec/gitrepo"
	"github.com/ramhq/ram/spec/hclspec"
	"github.com/ramhq/ram/spec/specfile"
)

// namedSpec is a spec with the values of its variables. Its zero value names none.
type namedSpec struct {
	path string
	opts specfile.Options
}

// UseSpec makes later clients take their default addresses from the spec at path, instead of from the specs of the
// working directory. It has no effect if path cannot be read again, as with standard input or a pipe.
func (a *App) UseSpec(path string, opts specfile.Options) {
	info, err := os.Stat(path)
	if path == specfile.Stdin || err != nil {
		return
	}
	if info.Mode().IsRegular() || info.IsDir() {
		a.named = namedSpec{path, opts}
	}
}

// specPaths returns the spec of UseSpec, else that of RAM_SPEC, and else those of the working directory.
func (a *App) specPaths() ([]string, error) {
	if a.Sys.WorkDir == "" {
		return nil, nil
	}
	if path := cmp.Or(a.named.path, a.Sys.Env("RAM_SPEC")); path != "" && path != specfile.Stdin {
		return []string{path}, nil
	}
	return specfile.FindNearest(a.Sys.WorkDir)
}

// specAddrs returns the addresses of the nodes in the specs of specPaths, or none if there is no spec. If these describe
// several clusters, the token selects one.
//
// The specs may come from an unreviewed pull request, so their hosts are not trusted. That is harmless if the token
// identifies its cluster's CA, because a client then sends nothing to a server until it has verified it.
func (a *App) specAddrs(token string) ([]string, error) {
	if a.located != nil {
		return a.located, nil
	}
	paths, err := a.specPaths()
	if err != nil {
		return nil, fmt.Errorf("%w; name the nodes with --addr or RAM_ADDR", err)
	}
	if len(paths) == 0 {
		a.foundNoSpec = a.Sys.WorkDir != ""
		return nil, nil
	}
	if _, ca := transport.SplitToken(token); ca == "" {
		a.Warn("Warning: the hosts in the spec are not used, because a token without the part after the dot cannot " +
			"verify them. Copy the whole token.")
		return nil, nil
	}
	ctx := cmp.Or(a.ctx, context.Background())
	tokenFile, _ := a.tokenPath()
	if err := CheckTokenFile(ctx, tokenFile); err != nil {
		return nil, err
	}
	clusters, err := a.locateAll(ctx, paths)
	if err != nil {
		return nil, err
	}
	a.located = a.selectByToken(ctx, clusters, token)
	return a.located, nil
}

// CheckTokenFile returns an error if the token in a file must not be used with the hosts of a spec. A checkout
// overwrites an ignored file, so a commit could supply both a host and a token that trusts it. An empty path is accepted.
func CheckTokenFile(ctx context.Context, path string) error {
	// A machine without git has no checkout.
	if tracked, _ := IsTracked(ctx, path); !tracked {
		return nil
	}
	return fmt.Errorf("the hosts in the spec are not used, because Git tracks the token file %s, and a commit may "+
		"have replaced it: keep your token outside the repository", path)
}

// IsTracked reports whether path leads to a file that is under Git's control, or to a directory with such a file. It
// returns false if path is empty or does not exist, and an error if path is in a work tree but git fails.
func IsTracked(ctx context.Context, path string) (bool, error) {
	if path == "" {
		return false, nil
	}
	// The working directory may have symbolic links too, so they are resolved last.
	path, err := filepath.Abs(path)
	if err != nil {
		return false, nil
	}
	path, err = filepath.EvalSymlinks(path)
	if err != nil {
		return false, nil
	}
	top := specfile.WorkTree(path)
	if top == "" {
		return false, nil
	}
	repo, _, err := gitrepo.OpenLocal(ctx, top)
	if err != nil {
		return false, err
	}
	inside, _ := filepath.Rel(top, path) // top is path or a parent of it
	return repo.Tracks(ctx, inside)
}

// locateAll returns the clusters of the specs that yield an address, or an error if there is none. RAM_CLUSTER selects
// among the specs, unless the command has named one.
func (a *App) locateAll(ctx context.Context, paths []string) ([]hclspec.Location, error) {
	wanted := ""
	if a.named.path == "" {
		wanted = a.Sys.Env(statedir.ClusterVariable)
	}
	var clusters []hclspec.Location
	for _, path := range paths {
		opts := a.named.opts
		opts.Root = specfile.WorkTree(path)
		cluster, err := specfile.Locate(ctx, path, opts)
		if err != nil {
			return nil, fmt.Errorf("could not find the hosts in %s: %w; name the nodes with --addr or RAM_ADDR", path, err)
		}
		cluster.Addresses = slices.DeleteFunc(cluster.Addresses, func(addr string) bool {
			_, err := transport.ParseAddress(addr, api.DefaultPort)
			return err != nil
		})
		if wanted != "" && cluster.Cluster != wanted {
			continue
		}
		if len(cluster.Addresses) > 0 {
			clusters = append(clusters, cluster)
		}
	}
	if len(clusters) > 0 {
		return clusters, nil
	}
	specs := strings.Join(paths, ", ")
	if wanted != "" {
		return nil, fmt.Errorf("found no host of cluster %s in %s: correct %s, or name the nodes with --addr or RAM_ADDR",
			wanted, specs, statedir.ClusterVariable)
	}
	return nil, fmt.Errorf("found no host in %s: check it with ramctrl validate. If its hosts depend on env(), file() or "+
		"--var, name the nodes with --addr or RAM_ADDR", specs)
}

// selectByToken returns the addresses of the cluster to which a token belongs. It only completes TLS handshakes, and
// does not send the token. If no node is verified, it returns the addresses of all clusters, so that the error of the
// request has the reason for each.
func (a *App) selectByToken(ctx context.Context, clusters []hclspec.Location, token string) []string {
	if len(clusters) == 1 {
		return clusters[0].Addresses
	}
	var all []string
	for _, cluster := range clusters {
		all = append(all, cluster.Addresses...)
	}
	type verified struct {
		net.Conn
		addr string
	}
	_, connections := transport.ForToken(token)
	conn, err := transport.DialAny(ctx, all, func(ctx context.Context, addr string) (net.Conn, error) {
		conn, err := connections.DialTLSContext(ctx, "tcp", addr)
		return verified{conn, addr}, err
	})
	if err != nil {
		return all
	}
	_ = conn.Close() // nothing was written
	first := conn.(verified).addr
	addrs := []string{first}
	for _, cluster := range clusters {
		if slices.Contains(cluster.Addresses, first) {
			addrs = append(addrs, slices.DeleteFunc(cluster.Addresses, func(addr string) bool { return addr == first })...)
		}
	}
	return addrs
}
