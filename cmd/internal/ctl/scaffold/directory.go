package scaffold

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/ramhq/ram/cmd/internal/ctl/fleet"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/specfile"
)

// directory describes what an earlier init has written. The zero value is a new directory.
type directory struct {
	hasPlaybook bool
	// clusters are the valid specs. unread has the paths of the other files with the extension of a spec.
	clusters []*spec.Cluster
	unread   []string
}

// readDirectory returns an error if dir has a role that cannot keep the files of two clusters apart.
func readDirectory(ctx context.Context, dir string) (directory, error) {
	defaults, err := os.ReadFile(filepath.Join(dir, roleDefaultsFile))
	if errors.Is(err, fs.ErrNotExist) {
		return directory{}, nil
	}
	if err != nil {
		return directory{}, fmt.Errorf("nothing was written: %w", err)
	}
	if !bytes.Contains(defaults, []byte("\nram_secrets_dest:")) {
		return directory{}, fmt.Errorf("%s already exists, and is too old for a second cluster, so nothing was written: "+
			"copy playbook.yml, patch.yml and roles from examples/ansible in ram's checkout", filepath.Join(dir, roleDefaultsFile))
	}
	paths, err := fs.Glob(os.DirFS(dir), "*.hcl")
	if err != nil {
		return directory{}, err
	}
	for i, name := range paths {
		paths[i] = filepath.Join(dir, name)
	}
	d := directory{hasPlaybook: true}
	for _, s := range fleet.Load(ctx, paths, specfile.Options{}) {
		if s.Cluster == nil {
			d.unread = append(d.unread, s.Path)
			continue
		}
		d.clusters = append(d.clusters, s.Cluster)
	}
	return d, nil
}

// clusterWith returns the name of the first cluster that matches, or "".
func (d directory) clusterWith(matches func(*spec.Cluster) bool) string {
	if i := slices.IndexFunc(d.clusters, matches); i >= 0 {
		return d.clusters[i].Name
	}
	return ""
}

func (d directory) has(name string) bool {
	return d.clusterWith(func(c *spec.Cluster) bool { return c.Name == name }) != ""
}

// clusterAt returns the name of a cluster whose endpoint or node has a name or an address, or "".
func (d directory) clusterAt(host string) string {
	return d.clusterWith(func(c *spec.Cluster) bool {
		used := c.EndpointHosts()
		for _, n := range c.Nodes {
			used = append(used, n.Host)
		}
		return slices.ContainsFunc(used, func(other string) bool { return sameSpelling(host, other) })
	})
}

// clusterWithRepository returns the name of a cluster that has a repository at a URL, or "".
func (d directory) clusterWithRepository(url string) string {
	location := func(url string) string {
		withoutOptions, _, _ := strings.Cut(url, "?")
		return strings.TrimRight(withoutOptions, "/")
	}
	return d.clusterWith(func(c *spec.Cluster) bool {
		return slices.ContainsFunc(c.Repositories, func(r spec.Repository) bool { return location(r.URL) == location(url) })
	})
}

// sameSpelling reports whether two hosts are the same address or the same name.
func sameSpelling(a, b string) bool {
	if address, err := netip.ParseAddr(a); err == nil {
		other, _ := netip.ParseAddr(b)
		return address == other
	}
	return strings.EqualFold(a, b)
}

// mayBeSameHost reports whether two hosts can be one machine. init resolves no name, so a name may denote any address.
func mayBeSameHost(a, b string) bool {
	isName := func(host string) bool {
		_, err := netip.ParseAddr(host)
		return err != nil
	}
	return sameSpelling(a, b) || isName(a) != isName(b)
}

func defaultPorts() spec.Ports { return spec.NewNode("", 0).Ports }

func listPorts(p spec.Ports) []int { return []int{p.Postgres, p.API, p.Raft, p.Metrics} }

// freePorts returns the default ports, raised by the least number with which no cluster uses one of them on the hosts.
func (d directory) freePorts(hosts []string) spec.Ports {
	var used []int
	if len(d.unread) > 0 {
		used = listPorts(defaultPorts())
	}
	for _, c := range d.clusters {
		for _, n := range c.Nodes {
			if !slices.ContainsFunc(hosts, func(host string) bool { return mayBeSameHost(host, n.Host) }) {
				continue
			}
			used = append(append(used, listPorts(n.Ports)...), n.Ports.Health)
			if c.Pooler != nil {
				used = append(used, c.Pooler.Port, c.Pooler.ReadPort)
			}
		}
	}
	ports := defaultPorts()
	for slices.ContainsFunc(listPorts(ports), func(port int) bool { return slices.Contains(used, port) }) {
		ports.Postgres++
		ports.API++
		ports.Raft++
		ports.Metrics++
	}
	return ports
}
