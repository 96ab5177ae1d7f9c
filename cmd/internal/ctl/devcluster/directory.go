package devcluster

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/google/renameio/v2"

	"github.com/ramhq/ram/pg/base/flock"
)

// savedState is the content of dev.json. It marks the directory as created by ramctrl, and records how the cluster was
// started.
type savedState struct {
	Format  int    `json:"format"`
	Cluster string `json:"cluster"`
	// Dir is the directory's own path. A copy of dev.json therefore does not mark another directory.
	Dir      string   `json:"dir"`
	Spec     string   `json:"spec"`
	Vars     []string `json:"vars,omitempty"`
	VarFiles []string `json:"var_files,omitempty"`
	Watch    bool     `json:"watch,omitempty"`
	Nodes    []member `json:"nodes"`
	// Copy is nil if the cluster runs Spec as it is written, and not a local copy of it.
	Copy *placement `json:"copy,omitempty"`
}

// member is a node for which dev up has started a ramd.
type member struct {
	Name    string `json:"name"`
	Address string `json:"address"` // API address
}

const stateFormat = 1

// clusterDir is the directory of one dev cluster. It has a subdirectory for each ramd, and contains all files of the
// cluster.
type clusterDir struct {
	dir string // absolute, without symbolic links
	savedState
}

var errNoCluster = errors.New("no dev cluster")

func statePath(dir string) string           { return filepath.Join(dir, "dev.json") }
func (p *clusterDir) data(n string) string  { return filepath.Join(p.dir, n) }
func (p *clusterDir) log(n string) string   { return filepath.Join(p.dir, n, "ramd.log") }
func (p *clusterDir) tokenFile() string     { return filepath.Join(p.dir, "admin.token") }
func (p *clusterDir) guard(n string) string { return filepath.Join(p.dir, n, "guard.sock") }
func (p *clusterDir) hostFile() string      { return filepath.Join(p.dir, "host.hcl") }
func (p *clusterDir) keyFile() string       { return filepath.Join(p.dir, "cluster.key") }

// base returns the default parent directory of dev clusters.
func (d *dev) base() (string, error) {
	if os.Geteuid() == 0 {
		return "/var/lib/ram-dev", nil
	}
	state := d.Sys.Env("XDG_STATE_HOME")
	if state == "" {
		home, err := os.UserHomeDir()
		if err != nil {
			return "", fmt.Errorf("there is no directory for the dev cluster: name one with --dir (%w)", err)
		}
		state = filepath.Join(home, ".local", "state")
	}
	return filepath.Join(state, "ram-dev"), nil
}

// directory returns the directory for the named dev cluster, which need not exist.
func (d *dev) directory(cluster string) (string, error) {
	dir := d.dir
	if dir == "" {
		base, err := d.base()
		if err != nil {
			return "", err
		}
		dir = filepath.Join(base, cluster)
	}
	return resolved(dir)
}

// resolved returns an absolute path, with the symbolic links in its existing part evaluated.
func resolved(path string) (string, error) {
	path, err := filepath.Abs(path)
	if err != nil {
		return "", err
	}
	real, err := filepath.EvalSymlinks(path)
	if err == nil || !errors.Is(err, fs.ErrNotExist) || path == filepath.Dir(path) {
		return real, err
	}
	parent, err := resolved(filepath.Dir(path))
	return filepath.Join(parent, filepath.Base(path)), err
}

// open reads the dev cluster in dir. It returns errNoCluster if dir is missing or empty, and another error if dir was
// not created by ramctrl dev.
func open(dir string) (*clusterDir, error) {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) || err == nil && len(entries) == 0 {
		return nil, fmt.Errorf("%w in %s: start one with ramctrl dev up SPEC", errNoCluster, dir)
	}
	if err != nil {
		return nil, fmt.Errorf("read the dev directory: %w", err)
	}
	text, err := os.ReadFile(statePath(dir))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%w: run ramctrl as the user who created this dev cluster", err)
	}
	p := &clusterDir{dir: dir}
	if err != nil || json.Unmarshal(text, &p.savedState) != nil || p.Dir != dir {
		return nil, fmt.Errorf("%s was not created by ramctrl dev and was left untouched: choose another directory with --dir", dir)
	}
	if p.Format > stateFormat {
		return nil, fmt.Errorf("the dev cluster in %s was created by a newer ramctrl: use that version", dir)
	}
	return p, nil
}

// create creates the directory of a new dev cluster, and makes it accessible to PostgreSQL's system user.
func create(dir string, m savedState) (*clusterDir, error) {
	if err := makeAll(dir); err != nil {
		return nil, fmt.Errorf("could not create the dev directory: %w: choose another with --dir", err)
	}
	p := &clusterDir{dir: dir, savedState: m}
	p.Format, p.Dir = stateFormat, dir
	return p, p.save()
}

// makeAll is like os.MkdirAll with mode 0755, but ignores the umask.
func makeAll(dir string) error {
	if info, err := os.Stat(dir); err == nil && info.IsDir() {
		return nil
	}
	if err := makeAll(filepath.Dir(dir)); err != nil {
		return err
	}
	if err := os.Mkdir(dir, 0o755); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return os.Chmod(dir, 0o755)
}

func (p *clusterDir) save() error {
	text, err := json.MarshalIndent(p.savedState, "", "  ")
	if err != nil {
		return err
	}
	if err := renameio.WriteFile(statePath(p.dir), append(text, '\n'), 0o600); err != nil {
		return fmt.Errorf("save the state of the dev cluster: %w", err)
	}
	return nil
}

// lock locks the directory against concurrent dev up and dev down commands.
func (p *clusterDir) lock() (release func(), err error) {
	dir, err := os.Open(p.dir)
	if err != nil {
		return nil, err
	}
	// With a zero timeout, Lock does not wait.
	if err := flock.Lock(dir, 0); err != nil {
		dir.Close()
		return nil, fmt.Errorf("another ramctrl dev is running in %s: retry when it has finished", p.dir)
	}
	return func() { dir.Close() }, nil
}

// nodeDirs returns the directory names of all ramds that were ever started, including those of removed nodes.
func (p *clusterDir) nodeDirs() ([]string, error) {
	entries, err := os.ReadDir(p.dir)
	if err != nil {
		return nil, err
	}
	var names []string
	for _, e := range entries {
		if e.IsDir() && e.Name() != copyDir {
			names = append(names, e.Name())
		}
	}
	return names, nil
}

// checkAccess verifies that the PostgreSQL system user can traverse dir and all its parents.
func checkAccess(dir, systemUser string) error {
	// Only a ramd that runs as root starts PostgreSQL as another user.
	if os.Geteuid() != 0 {
		return nil
	}
	owner, err := user.Lookup(systemUser)
	if err != nil {
		return nil // checkPostgres gives a better error
	}
	for ; ; dir = filepath.Dir(dir) {
		info, err := os.Stat(dir)
		if err == nil && info.Mode()&0o001 == 0 && owner.Uid != fmt.Sprint(info.Sys().(*syscall.Stat_t).Uid) {
			return fmt.Errorf("PostgreSQL runs as system user %s, which cannot traverse %s (%s): "+
				"choose another directory with --dir, or chmod o+x %s",
				systemUser, dir, info.Mode(), dir)
		}
		if dir == filepath.Dir(dir) {
			return nil
		}
	}
}

// maxSocketPath is the longest path that a unix socket can have.
const maxSocketPath = 107

// checkLength returns an error if the path of a node's Unix socket would exceed maxSocketPath.
func checkLength(dir string, node string, port int) error {
	longest := len(filepath.Join(dir, node, "run", fmt.Sprintf(".s.PGSQL.%d", port)))
	if longest <= maxSocketPath {
		return nil
	}
	return fmt.Errorf("%s is %d characters too long for the unix sockets below it: "+
		"choose a shorter directory with --dir", dir, longest-maxSocketPath)
}

// find returns the dev cluster selected by the arguments or --dir.
func (d *dev) find(args []string) (*clusterDir, error) {
	if d.dir != "" {
		dir, err := resolved(d.dir)
		if err != nil {
			return nil, err
		}
		return open(dir)
	}
	clusters, err := d.all(args)
	switch {
	case err != nil:
		return nil, err
	case len(clusters) == 1:
		return clusters[0], nil
	case len(clusters) > 1:
		var specs []string
		for _, p := range clusters {
			specs = append(specs, relativePath(p.Spec))
		}
		return nil, fmt.Errorf("there are %d dev clusters: name the spec of one of them (%s)", len(clusters),
			strings.Join(specs, ", "))
	case len(args) > 0:
		return nil, fmt.Errorf("%w was started from %s: start it with %s, or name its directory with --dir", errNoCluster,
			args[0], d.command("dev", "up", args[0]))
	}
	return nil, fmt.Errorf("%w was started: start one with ramctrl dev up SPEC, or name its directory with --dir", errNoCluster)
}

// all is like allIn for the default directory.
func (d *dev) all(args []string) ([]*clusterDir, error) {
	base, err := d.base()
	if err != nil {
		return nil, err
	}
	return d.allIn(base, args)
}

// allIn returns the dev clusters below base. If args names a spec or a cluster, it returns only those that
// match. It skips a directory that cannot be read with a warning, unless args names that directory's cluster.
func (d *dev) allIn(base string, args []string) ([]*clusterDir, error) {
	dirs, err := filepath.Glob(filepath.Join(base, "*", "dev.json"))
	if err != nil {
		return nil, err
	}
	var found []*clusterDir
	for _, path := range dirs {
		dir, err := resolved(filepath.Dir(path))
		if err != nil {
			continue
		}
		switch p, err := open(dir); {
		case err != nil && len(args) > 0 && args[0] == filepath.Base(filepath.Dir(path)):
			return nil, err
		case err != nil:
			d.Warn("Skipping a dev cluster: %s.", err)
		case len(args) == 0 || args[0] == p.Cluster || sameFile(args[0], p.Spec):
			found = append(found, p)
		}
	}
	return found, nil
}

// sameFile reports whether a and b are the same file. If either no longer exists, it compares their paths.
func sameFile(a, b string) bool {
	first, errA := os.Stat(a)
	second, errB := os.Stat(b)
	if errA == nil && errB == nil {
		return os.SameFile(first, second)
	}
	path, err := filepath.Abs(a)
	return err == nil && path == b
}
