package hostcheck

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"time"

	"github.com/ramhq/ram/cmd/internal/node/certificates"
	"github.com/ramhq/ram/cmd/internal/node/declared"
	"github.com/ramhq/ram/cmd/internal/node/disks"
	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/cmd/internal/node/memory"
	"github.com/ramhq/ram/cmd/internal/node/repositories"
	"github.com/ramhq/ram/cmd/internal/node/upgrades"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/instance/program"
	"github.com/ramhq/ram/reconcile/config/objects"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/hostfile"
)

// repositoryCheckTimeout limits the check of one repository in a host check.
const repositoryCheckTimeout = 4 * time.Second

// Checker tests whether a spec or a restore would work on this host. It is safe for concurrent use.
type Checker struct {
	env      local.Environment
	server   *local.Server
	policy   *local.Policy
	objects  *declared.Objects
	upgrades *upgrades.Upgrader
}

// Config is the argument of New. All fields are required.
type Config struct {
	Server   *local.Server
	Policy   *local.Policy
	Objects  *declared.Objects
	Upgrades *upgrades.Upgrader
}

// New returns the Checker of this host.
func New(env local.Environment, c Config) *Checker {
	return &Checker{env: env, server: c.Server, policy: c.Policy, objects: c.Objects, upgrades: c.Upgrades}
}

// CheckHost tests the spec's requirements on this host: the system user, PostgreSQL's binaries, the location of the
// data directory, the port, the files that the spec names, and access to the repositories. It makes no lasting changes.
func (ck *Checker) CheckHost(ctx context.Context, c *spec.Cluster) state.HostCheck {
	n, known := c.Node(ck.env.Node)
	if !known || !n.HasData() {
		return state.HostCheck{}
	}
	repositories, keys := make([]Result, len(c.Repositories)), make([][]string, len(c.Repositories))
	var checks sync.WaitGroup
	for i, r := range c.Repositories {
		checks.Go(func() { repositories[i], keys[i] = ck.checkRepository(ctx, c, r) })
	}
	var found Result
	var comparison *objects.Plan
	var objectsErr error
	checks.Go(func() { comparison, objectsErr = ck.objects.Plan(ctx, c) })
	found.checkServer(ctx, ck, c, n)
	found.tryPasswords(ck, c)
	found.measureHost()
	checks.Wait()
	if comparison != nil {
		found.Objects = new(comparison.FullReport())
		found.Logins = new(comparison.Logins(ck.env.Record().Spec))
	}
	if objectsErr != nil {
		found.ObjectsError = objectsErr.Error()
	}
	found.Keys = map[string][]string{}
	for i, r := range c.Repositories {
		found.Findings = append(found.Findings, repositories[i].Findings...)
		found.Warnings = append(found.Warnings, repositories[i].Warnings...)
		if len(keys[i]) > 0 {
			found.Keys[r.Name] = keys[i]
		}
	}
	return found.HostCheck
}

// Result builds a state.HostCheck.
type Result struct {
	state.HostCheck
}

// Add records a non-nil error as a finding about attributes of an object.
func (h *Result) Add(err error, object string, attributes ...string) {
	if err != nil {
		h.Findings = append(h.Findings, state.HostFinding{Object: object, Attributes: attributes, Text: err.Error()})
	}
}

// checkServer adds the findings about the server that a spec describes for this node, and the state of its data
// directory. It stops at a finding on which the remaining checks depend.
func (h *Result) checkServer(ctx context.Context, ck *Checker, c *spec.Cluster, n spec.Node) {
	node := "node " + n.Name
	var programs program.Runner
	var err error
	programs.User, err = sysuser.LookUp(c.Postgres.User)
	if err != nil {
		h.Add(err, "postgres", "user")
		return
	}
	rejected := ck.policy.Check(state.ServerOf(c, n))
	h.Add(rejected.User, "postgres", "user")
	h.Add(rejected.Programs, "postgres", "bin_dir")
	h.Add(rejected.DataDir, node, "data_dir")
	// No program may be run with a user or a path that the host file forbids.
	if rejected.Err() != nil {
		return
	}
	programs.Binaries, err = ck.findPrograms(state.ServerOf(c, n), programs.User)
	h.Add(err, "postgres", "bin_dir", "version")
	if err == nil {
		h.Add(checkLocale(ctx, c.Postgres.Locale, programs), "postgres", "locale")
		h.tryExtensions(ctx, c, n, programs)
		h.checkPlugins(ctx, c, n, programs)
		h.checkUpgrade(ctx, ck, c)
	}
	h.Add(checkFiles(c, n, programs.User), "postgres", fileAttributes()...)
	if caCerts := c.Postgres.TLSCAFile; caCerts != "" && c.ManagesTLS() {
		_, err := certificates.ReadOperatorCertificate(programs.User, c.Parameter(n, "ssl_cert_file"), caCerts, n.Host)
		h.Add(err, "postgres", "tls_ca_file", "parameters.ssl_cert_file")
		if err == nil {
			h.checkEndpointCertificate(c, n, programs.User)
		}
	}

	h.DataDir = ck.env.DataDirOf(state.ServerOf(c, n))
	path, err := datadir.Resolve(h.DataDir)
	if err != nil {
		h.Add(err, node, "data_dir")
		return
	}
	major := c.Postgres.Version
	if inst := ck.server.Opened(); inst != nil && inst.DataDir() == path && ck.env.Record().SystemID != 0 {
		major = inst.Binaries().Major // the spec may name a later version, for an upgrade
	}
	dir := datadir.New(datadir.Config{
		Cluster: c.Name, Node: n.Name, Path: path, StateDir: ck.env.StateDir,
		Major: major, Runner: programs,
	})
	h.Add(dir.State.CheckOwnership(), "postgres", "user")
	h.Data, err = dir.Read(ctx)
	if err != nil {
		h.Add(err, node, "data_dir")
		return
	}
	h.FreeSpace = disks.FreeSpace(path)
	h.checkWALDir(c, n, dir)
	h.checkReplacement(c, n, dir)
	if rec := ck.env.Record(); rec.SystemID == 0 || rec.Assignments[n.Name].Role() == "" {
		// Not checked after the adoption, although the spec may still list the server as existing.
		h.checkAdoption(ctx, ck, c, programs.User, dir)
	}
	if h.Data.State == pg.DirAbsent {
		h.Add(dir.CheckCreatable(), node, "data_dir")
	}
	address := ck.env.Resolver.Address(n.Host)
	h.Add(instance.CheckPort(address, n.Ports.Postgres, ck.server.DataDir(), path), node, "ports.postgres", "host")
	h.checkEndpointPort(c, n, address, ck.server.DataDir())
}

// checkReplacement checks that the data directory could be replaced, as by a clone, and that no repository would move
// with it.
func (h *Result) checkReplacement(c *spec.Cluster, n spec.Node, dir *datadir.Dir) {
	node := "node " + n.Name
	// An adopted server runs, fails over and is rewound in such a directory, so this is only a warning.
	if err := dir.CheckRenamable(); h.Data.State == pg.DirCluster && errors.Is(err, datadir.ErrNotReplaceable) {
		h.Warnings = append(h.Warnings, state.HostFinding{
			Object: node, Attributes: []string{"data_dir"},
			Text: "its data cannot be re-cloned, restored, upgraded to a new major version, or set aside when the node " +
				"is removed: " + err.Error() + " (once ram manages the node)",
		})
	}
	for _, r := range c.Repositories {
		u, err := url.Parse(r.URL)
		if err != nil || u.Scheme != "file" {
			continue
		}
		// The repository's links are not resolved, because its file system may hang.
		isIn := func(dir string) bool { return strings.HasPrefix(filepath.Clean(u.Path)+"/", filepath.Clean(dir)+"/") }
		if isIn(dir.Path) || isIn(h.DataDir) {
			err := fmt.Errorf("repository %s is in the data directory %s, which a clone replaces; choose a url outside it",
				r.Name, h.DataDir)
			h.Add(err, node, "data_dir")
			h.Add(err, "repository "+r.Name, "url")
		}
	}
}

// checkWALDir checks that the node's wal_dir is usable, and that the WAL which has to move there fits.
func (h *Result) checkWALDir(c *spec.Cluster, n spec.Node, dir *datadir.Dir) {
	walDir := c.WALDirOf(n)
	err := dir.WALLink.CheckDir(walDir)
	if err == nil && h.Data.State == pg.DirCluster {
		err = dir.WALLink.CheckMove(walDir)
	}
	if err == nil && h.Data.State == pg.DirAbsent {
		err = dir.WALLink.CheckClone(walDir)
	}
	h.Add(err, "node "+n.Name, "wal_dir")
	if n.WALDir == "" {
		h.Add(err, "postgres", "wal_dir")
	}
}

// checkEndpointPort checks that the server or pooler behind a virtual address could listen on all addresses of the host.
// address is that of the node.
func (h *Result) checkEndpointPort(c *spec.Cluster, n spec.Node, address, dataDir string) {
	if !c.Endpoint.HasAddress() {
		return
	}
	port, own := c.EndpointPort(n), guard.Postmaster(dataDir)
	// own is the process that may use the port: the postmaster, or else the pooler at the node's address.
	if c.EndpointIsPooled() {
		own, _ = instance.PortHolder(address, port)
	}
	err := instance.CheckAllAddresses(port, own)
	// A change of any of these objects can cause the conflict, and is then rejected.
	h.Add(err, "endpoint", "address", "site_addresses."+n.Site)
	h.Add(err, "pooler", "port")
	h.Add(err, "node "+n.Name, "ports.postgres", "host")
}

// checkEndpointCertificate warns if clients of ramctrl connect dsn would reject an operator-provided certificate.
func (h *Result) checkEndpointCertificate(c *spec.Cluster, n spec.Node, as sysuser.User) {
	hosts := c.EndpointHosts()
	if len(hosts) == 0 {
		return
	}
	host := hosts[0]
	if len(c.Endpoint.Names) == 0 {
		host = c.Endpoint.AddressIn(n.Site).String()
	}
	if _, err := certificates.ReadOperatorCertificate(as, c.Parameter(n, "ssl_cert_file"), c.Postgres.TLSCAFile, host); err != nil {
		h.Warnings = append(h.Warnings, state.HostFinding{
			Object: "endpoint", Text: fmt.Sprintf("clients cannot verify the endpoint: %v; add %s to the certificate", err, host),
		})
	}
}

// checkUpgrade adds the blockers of the major upgrade that a spec would begin.
func (h *Result) checkUpgrade(ctx context.Context, ck *Checker, c *spec.Cluster) {
	rec := ck.env.Record()
	if rec.SystemID == 0 || rec.Upgrade != nil || c.Postgres.Version <= rec.System().Version {
		return
	}
	found := ck.upgrades.Preflight(ctx, c)
	for _, text := range found.Problems {
		h.Add(errors.New(text), "postgres", "version")
	}
	for _, text := range found.Warnings {
		h.Warnings = append(h.Warnings, state.HostFinding{Object: "postgres", Attributes: []string{"version"}, Text: text})
	}
}

// findPrograms is like program.Find, but does not run binaries that are already in use, because every plan calls it.
func (ck *Checker) findPrograms(want state.Server, as sysuser.User) (program.Binaries, error) {
	if inst := ck.server.OpenedFor(want); inst != nil && inst.Binaries().CheckFiles() == nil {
		return inst.Binaries(), nil
	}
	return program.Find(want.BinDir, want.Version, as)
}

// fileSettings are the settings that name a file that PostgreSQL needs to start with SSL.
var fileSettings = []string{"ssl_ca_file", "ssl_cert_file", "ssl_crl_file", "ssl_dh_params_file", "ssl_key_file"}

func fileAttributes() []string {
	attributes := []string{"parameters.ssl"}
	for _, name := range fileSettings {
		attributes = append(attributes, "parameters."+name)
	}
	return attributes
}

// checkFiles checks that the files named by fileSettings exist. It skips relative paths: those files are in the data
// directory and arrive with a clone.
func checkFiles(c *spec.Cluster, n spec.Node, as sysuser.User) error {
	var problems []error
	for _, name := range fileSettings {
		path := c.Parameter(n, name)
		if !filepath.IsAbs(path) {
			continue
		}
		if _, err := os.Stat(path); err != nil {
			problems = append(problems, fmt.Errorf("%s: %w; put the file there, or correct the parameter", name, err))
			continue
		}
		if err := as.CheckTraversal(filepath.Dir(path)); err != nil {
			problems = append(problems, fmt.Errorf("%s: %w", name, err))
		}
	}
	return errors.Join(problems...)
}

// checkRepository reads the key file of a repository, and tests writing to the repository unless it belongs to another
// cluster. keys is the repository's entry in HostCheck.Keys.
func (ck *Checker) checkRepository(ctx context.Context, c *spec.Cluster, r spec.Repository) (h Result, keys []string) {
	ctx, cancel := context.WithTimeoutCause(ctx, repositoryCheckTimeout, fmt.Errorf("timed out after %s", repositoryCheckTimeout))
	defer cancel()
	object := "repository " + r.Name
	config := repositories.ConfigOf(r)
	if err := hostfile.CheckRegular(config.KeyFile); err != nil {
		h.Add(err, object, "encryption.key_file")
		return h, nil
	}
	repository, err := backup.Open(ctx, config)
	if err != nil {
		h.Add(fmt.Errorf("repository %s: %w", r.Name, err), object, "url", "encryption.key_file")
		return h, nil
	}
	defer repository.Close()
	keys = repository.KeyFingerprints()
	if ck.beginsEmptyWithout(c, r.Name) && repositories.CheckUnused(ctx, r.Name, repository) == nil {
		// An empty mount point or a wrong prefix cannot be distinguished from a new repository.
		h.Warnings = append(h.Warnings, state.HostFinding{
			Object: object, Attributes: []string{"url"},
			Text: fmt.Sprintf("found no existing repository at the url of %s, so this creates an empty database: if "+
				"you are reinstalling a cluster, first mount its repository or correct the url", r.Name),
		})
	}
	if !c.WritesTo(r.Name) { // a repository that is only used for restores may be read-only
		return h, keys
	}
	switch owner, err := repository.Owner(ctx); {
	case errors.Is(err, backup.ErrNotFound) && ck.policy.Host.CheckRepository(r) != nil:
		// The repository has no owner, and the host file does not allow initializing it.
		h.Add(fmt.Errorf("repository %s: %w", r.Name, ck.policy.Host.CheckRepository(r)), object, "url", "encryption.key_file")
	case err != nil && !errors.Is(err, backup.ErrNotFound):
		h.Add(err, object, "url", "encryption.key_file")
	case err != nil || owner.ClusterID == ck.env.Repositories.Owner().ClusterID:
		// The repository has no owner, or belongs to this cluster.
		writeErr := repository.CheckWritable(ctx)
		h.Add(writeErr, object, "url", "storage_class", "object_lock")
		if hasNoOwner := err != nil; hasNoOwner && writeErr == nil && ck.beginsEmpty(c) {
			h.Add(repositories.CheckUnused(ctx, r.Name, repository), object, "url")
		}
	case ck.beginsEmpty(c):
		h.Add(repositories.CheckUnused(ctx, r.Name, repository), object, "url")
	}
	return h, keys
}

// isNew reports whether the cluster has no data yet. A node that is just joining has no cluster state to show that.
func (ck *Checker) isNew() bool {
	rec := ck.env.Record()
	return rec.Formed() && rec.SystemID == 0
}

// beginsEmpty reports whether applying c would create the cluster's data with initdb.
func (ck *Checker) beginsEmpty(c *spec.Cluster) bool {
	return ck.isNew() && state.BootstrapSource(c) == nil && state.ExistingData(c) == nil
}

// beginsEmptyWithout reports whether the absence of the named repository lets c create the cluster's data with initdb.
func (ck *Checker) beginsEmptyWithout(c *spec.Cluster, repository string) bool {
	if source := state.BootstrapSource(c); source != nil {
		return ck.isNew() && source.IfExists && source.Repository == repository
	}
	return ck.beginsEmpty(c) && c.WritesTo(repository)
}

// measureHost sets the memory and the processors that this process may use. If they are unknown, the plan only lacks
// some warnings.
func (h *Result) measureHost() {
	available, err := memory.Read(os.DirFS("/"))
	if err != nil {
		return
	}
	h.Memory = available.Limit
	// Go's runtime limits GOMAXPROCS to the CPU quota of the control group, rounded up and at least 2.
	h.CPUs = min(runtime.NumCPU(), runtime.GOMAXPROCS(0))
}
