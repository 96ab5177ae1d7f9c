package devcluster

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"text/tabwriter"

	"github.com/google/renameio/v2"

	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/ctl/devcluster/localcopy"
	"github.com/ramhq/ram/pg/backup/ident"
	"github.com/ramhq/ram/pg/base/secretfile"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/hclspec"
	"github.com/ramhq/ram/spec/specfile"
)

// placement has the addresses and ports that a copy uses. It is saved, so that they stay the same in later runs.
type placement struct {
	// Hosts are the loopback addresses by node name.
	Hosts map[string]string `json:"hosts"`
	// Ports maps each port of the original to that of the copy.
	Ports map[int]int `json:"ports"`
}

// copyDir is the subdirectory for the copy's spec, repositories and secrets. The name of a node has no dot.
const copyDir = "copy.d"

func (p *clusterDir) copyFile() string { return filepath.Join(p.dir, copyDir, "cluster.hcl") }

// copyOf returns the copy of a spec for the dev cluster in dir. It adds the spec's new nodes and ports to at.
func copyOf(ctx context.Context, original *spec.Cluster, dir string, at *placement) localcopy.Copy {
	// All nodes need their addresses first, because a port must be free on each of them.
	for _, n := range original.Nodes {
		at.addHost(dir, n.Name)
	}
	return localcopy.Of(original, localcopy.Machine{
		Dir:  filepath.Join(dir, copyDir),
		Host: func(node string) string { return at.Hosts[node] },
		Port: at.port,
		FindDir: func(path string) (string, bool) {
			resolved, err := filepath.EvalSymlinks(path)
			if err != nil {
				return "", false
			}
			if info, err := os.Stat(resolved); err != nil || !info.IsDir() {
				return "", false
			}
			// Git fails in a checkout of another user, as is common in a container.
			tracked, err := cli.IsTracked(ctx, resolved)
			return resolved, tracked || err != nil
		},
		HasUser: func(name string) bool {
			_, err := user.Lookup(name)
			return err == nil
		},
		HasPgBouncer: slices.ContainsFunc([]string{"pgbouncer", "/usr/sbin/pgbouncer"}, func(name string) bool {
			_, err := exec.LookPath(name)
			return err == nil
		}),
	})
}

// addHost assigns the next address to a node that has none. The network follows from the directory, so that dev
// clusters which start at the same time do not compete for ports. It is in 127.128.0.0/9, which specs rarely use.
func (at *placement) addHost(dir, node string) {
	if at.Hosts[node] != "" {
		return
	}
	sum := sha256.Sum256([]byte(dir))
	at.Hosts[node] = fmt.Sprintf("127.%d.%d.%d", 128+sum[0]%127, sum[1], 11+len(at.Hosts))
}

// The range of ports that any user may listen on.
const (
	firstUnprivilegedPort = 1024
	lastPort              = 65535
)

// port returns the port that replaces one of the original: the same if that is free, or else the next free one. If
// there is none, it returns the original port, for which checkPorts then reports the cause.
func (at *placement) port(original int) int {
	if chosen, isChosen := at.Ports[original]; isChosen {
		return chosen
	}
	taken := slices.Collect(maps.Values(at.Ports))
	const count = lastPort - firstUnprivilegedPort + 1
	for i := range count {
		// The search wraps around after the last port.
		port := firstUnprivilegedPort + (max(original-firstUnprivilegedPort, 0)+i)%count
		if !slices.Contains(taken, port) && at.isFree(port) {
			at.Ports[original] = port
			return port
		}
	}
	return original
}

func (at *placement) isFree(port int) bool {
	for _, host := range at.Hosts {
		listener, err := transport.Listen(net.JoinHostPort(host, strconv.Itoa(port)))
		if err != nil {
			return false
		}
		listener.Close()
	}
	return true
}

// writeCopy writes the spec of a copy and the files that it needs, and returns the spec as the ramds will read it.
// Passwords and keys of an earlier run are kept.
func (p *clusterDir) writeCopy(ctx context.Context, c localcopy.Copy) (specfile.Loaded, error) {
	for _, dir := range append([]string{filepath.Dir(p.copyFile())}, c.Repositories...) {
		if err := makeAll(dir); err != nil {
			return specfile.Loaded{}, err
		}
	}
	secrets := map[string]string{}
	for _, path := range c.PasswordFiles {
		secrets[path] = rand.Text() + "\n"
	}
	for _, path := range c.KeyFiles {
		key, err := ident.GenerateKey()
		if err != nil {
			return specfile.Loaded{}, err
		}
		secrets[path] = key
	}
	for path, text := range secrets {
		if err := secretfile.Create(path, text); err != nil && !errors.Is(err, fs.ErrExist) {
			return specfile.Loaded{}, err
		}
	}
	header := fmt.Sprintf("# A local copy of %q. ramctrl dev up overwrites this file.\n\n", p.Spec)
	if err := renameio.WriteFile(p.copyFile(), append([]byte(header), hclspec.Encode(c.Spec)...), 0o600); err != nil {
		return specfile.Loaded{}, err
	}
	loaded, diagnostics, err := specfile.Load(ctx, []string{p.copyFile()}, specfile.Options{})
	if err == nil && diagnostics.HasErrors() {
		return loaded, fmt.Errorf("the copy is not valid, which is a bug in ram:\n%w", diagnostics)
	}
	return loaded, err
}

// printReplaced lists the differences between the copy and the spec at path.
func (d *dev) printReplaced(path string, replaced []localcopy.Replacement) error {
	d.Info("Running a local copy of %s, with these replacements:", relativePath(path))
	table := tabwriter.NewWriter(d.HumanOut(), 0, 0, 2, ' ', 0)
	for _, r := range replaced {
		fmt.Fprintf(table, "  %s\t%s\t%s\n", r.Object, cmp.Or(r.Attribute, "(block)"), r.With)
	}
	fmt.Fprintln(table)
	return table.Flush()
}
