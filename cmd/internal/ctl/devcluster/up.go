package devcluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/render"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

type upFlags struct {
	vars     []string
	varFiles []string
	watch    bool
	timeout  time.Duration
	// given reports whether a flag was on the command line.
	given func(name string) bool
}

// withSavedFlags returns f with each omitted flag set to the value that it had when the spec's dev cluster was last
// started.
func (d *dev) withSavedFlags(path string, f upFlags) upFlags {
	var args []string
	// --dir selects the cluster by itself; otherwise find searches by the path of the spec.
	if d.dir == "" {
		args = []string{path}
	}
	p, err := d.find(args)
	if err != nil || !sameFile(path, p.Spec) {
		return f
	}
	if !f.given("var") && !f.given("var-file") {
		f.vars, f.varFiles = p.Vars, p.VarFiles
	}
	if !f.given("watch") {
		f.watch = p.Watch
	}
	return f
}

// up starts the ramds that are not running, and waits for the cluster to form.
func (d *dev) up(ctx context.Context, path string, f upFlags) error {
	began := time.Now()
	f = d.withSavedFlags(path, f)
	cluster, err := d.load(ctx, path, f)
	if err != nil {
		return err
	}
	self, err := os.Executable()
	if err != nil {
		return err
	}
	program, err := cli.FindRamd(self, d.Sys.Env("PATH"))
	if err != nil {
		return err
	}
	p, err := d.prepareDir(cluster, path, f)
	if err != nil {
		return err
	}
	release, err := p.lock()
	if err != nil {
		return err
	}
	defer release()
	fresh := !p.formed()
	run, err := d.startMissing(p, cluster, program)
	if err != nil {
		return errors.Join(err, d.removeIfUnused(p))
	}
	ctx, cancel := context.WithTimeout(ctx, f.timeout)
	defer cancel()
	waiting, err := d.await(ctx, p, cluster, run, fresh)
	if err != nil {
		return fmt.Errorf("%w\nTo remove what was started, run: %s\nTo try again, run: %s", err,
			d.devCommand("down", p), d.devCommand("up", p))
	}
	switch took := render.Elapsed(time.Since(began)); {
	case len(run) == 0:
		d.Info("%s", d.Style().Good("All ramds are already running."))
	case fresh:
		d.Info("%s", d.Style().Good("The cluster has formed, after "+took+"."))
	default:
		d.Info("%s", d.Style().Good(fmt.Sprintf("%s started after %s.", state.Count(len(run), "ramd"), took)))
	}
	for _, name := range waiting {
		d.Info("Node %s becomes a member when you apply a spec that contains it.", name)
	}
	d.printNextSteps(p)
	return nil
}

// prepareDir opens or creates the cluster's directory. It first runs the checks that do not need the directory.
func (d *dev) prepareDir(c *spec.Cluster, path string, f upFlags) (*clusterDir, error) {
	dir, err := d.directory(c.Name)
	if err != nil {
		return nil, err
	}
	if err := checkRunnable(c, dir); err != nil {
		return nil, err
	}
	now := savedState{Cluster: c.Name, Vars: f.vars, Watch: f.watch}
	now.Spec, err = filepath.Abs(path)
	if err != nil {
		return nil, err
	}
	for _, file := range f.varFiles {
		abs, err := filepath.Abs(file)
		if err != nil {
			return nil, err
		}
		now.VarFiles = append(now.VarFiles, abs)
	}
	p, err := open(dir)
	if errors.Is(err, errNoCluster) {
		return create(dir, now)
	}
	if err != nil {
		return nil, err
	}
	if p.Cluster != c.Name || !sameFile(path, p.Spec) {
		return nil, fmt.Errorf("%s contains the dev cluster %s of another spec, %s: "+
			"remove it with ramctrl dev down --dir %s, or choose another directory with --dir",
			dir, p.Cluster, p.Spec, shellWord(dir))
	}
	// The saved nodes are kept. startMissing saves the new values.
	p.Spec = now.Spec
	p.Vars = now.Vars
	p.VarFiles = now.VarFiles
	p.Watch = now.Watch
	return p, nil
}

// startMissing starts a ramd for each node whose ramd is not running. If any of their ports is in use, it starts
// nothing.
func (d *dev) startMissing(p *clusterDir, c *spec.Cluster, program string) ([]*started, error) {
	running := p.ramds()
	var taken []error
	for _, n := range c.Nodes {
		if _, runs := running[n.Name]; !runs {
			taken = append(taken, p.checkPorts(n))
		}
	}
	if err := errors.Join(taken...); err != nil {
		return nil, err
	}
	p.addNodes(c)
	if err := p.save(); err != nil {
		return nil, err
	}
	d.Info("Dev cluster %s in %s:", d.Style().Bold(c.Name), p.dir)
	var run []*started
	for _, n := range c.Nodes {
		if q, runs := running[n.Name]; runs {
			d.Info("  node %s  is already running at %s (pid %d)%s", n.Name, apiAddress(n), q.pid, p.watchHint(q))
			continue
		}
		s, err := p.start(program, n.Name, d.Sys.Environ)
		if err != nil {
			return run, err
		}
		run = append(run, s)
		d.Info("  node %s  started at %s (pid %d)", n.Name, apiAddress(n), s.pid)
	}
	for _, name := range slices.Sorted(maps.Keys(running)) {
		if _, wanted := c.Node(name); !wanted {
			d.Info("  node %s  is no longer in the spec; its ramd (pid %d) runs until dev down", name, running[name].pid)
		}
	}
	return run, nil
}

func apiAddress(n spec.Node) string { return net.JoinHostPort(n.Host, strconv.Itoa(n.Ports.API)) }

// watchHint returns a hint if --watch is set but the running ramd was started without it.
func (p *clusterDir) watchHint(q process) string {
	if p.Watch && !slices.Contains(q.args, "--watch") {
		return "; it was started without --watch: run ramctrl dev down --keep, then dev up --watch"
	}
	return ""
}

// addNodes saves the addresses of the nodes. Nodes that are no longer in the spec are kept.
func (p *clusterDir) addNodes(c *spec.Cluster) {
	for _, n := range c.Nodes {
		m := member{n.Name, apiAddress(n)}
		if i := slices.IndexFunc(p.Nodes, func(have member) bool { return have.Name == m.Name }); i >= 0 {
			p.Nodes[i] = m
		} else {
			p.Nodes = append(p.Nodes, m)
		}
	}
}

// removeIfUnused deletes the directory if it contains only the state file, that is, if no ramd was ever started in it.
func (d *dev) removeIfUnused(p *clusterDir) error {
	entries, err := os.ReadDir(p.dir)
	if err != nil || len(entries) != 1 {
		return nil
	}
	return d.remove(p)
}

func (d *dev) printNextSteps(p *clusterDir) {
	path := relativePath(p.Spec)
	lines := [][2]string{{fmt.Sprintf(`eval "$(%s)"`, d.command("dev", "env", path)), "connect ramctrl in this shell to the cluster"}}
	if p.Watch {
		lines = append(lines, [2]string{d.command("status", "--watch"), "watch the cluster being set up"})
	} else {
		lines = append(lines,
			[2]string{d.command(append([]string{"plan", path}, p.variables()...)...), "show what would be done"},
			[2]string{d.command(append([]string{"apply", path}, p.variables()...)...), "apply the spec"})
	}
	lines = append(lines,
		[2]string{d.command("dev", "status", path), "show the ramds, their logs and the cluster"},
		[2]string{d.command("dev", "down", path), "stop and delete everything"})
	width := 0
	for _, line := range lines {
		width = max(width, len(line[0]))
	}
	d.Info("\nNext:")
	for _, line := range lines {
		d.Info("  %-*s  %s", width, line[0], d.Style().Faint("# "+line[1]))
	}
}
