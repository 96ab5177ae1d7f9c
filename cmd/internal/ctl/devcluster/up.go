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
	"github.com/ramhq/ram/cmd/internal/ctl/devcluster/localcopy"
	"github.com/ramhq/ram/cmd/internal/render"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/specfile"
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

// upResult is the JSON output of dev up.
type upResult struct {
	Format int `json:"format"`
	// Cluster is the name in the spec, and Dir the directory of the dev cluster.
	Cluster string `json:"cluster"`
	Dir     string `json:"dir"`
	// Replaced is empty if the spec runs as it is written.
	Replaced []localcopy.Replacement `json:"replaced"`
}

// up starts the ramds that are not running, and waits for the cluster to form. If the spec cannot safely run on this
// machine as it is written, up runs a copy, and also applies that copy.
func (d *dev) up(ctx context.Context, path string, f upFlags) error {
	f = d.withSavedFlags(path, f)
	original, err := d.load(ctx, path, f)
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
	p, isNew, err := d.openFor(original.Spec.Name, path, f)
	if err != nil {
		return err
	}
	copied := p.chooseCopy(ctx, original.Spec, isNew)
	if err := d.check(ctx, p, original, copied); err != nil {
		return err
	}
	if isNew {
		if p, err = create(p.dir, p.savedState); err != nil {
			return err
		}
	}
	release, err := p.lock()
	if err != nil {
		return err
	}
	defer release()
	ctx, cancel := context.WithTimeout(ctx, f.timeout)
	defer cancel()
	result := upResult{Format: reportFormat, Cluster: p.Cluster, Dir: p.dir, Replaced: []localcopy.Replacement{}}
	if copied == nil {
		err = d.form(ctx, p, original.Spec, program)
	} else {
		result.Replaced = copied.Replaced
		err = d.runCopy(ctx, p, original, *copied, program)
	}
	if err != nil {
		return d.afterFailure(ctx, p, isNew, err)
	}
	d.printNextSteps(p)
	return d.PrintResult(result)
}

// openFor returns the dev cluster for the spec at path, with the flags of this invocation. If the directory has none, it
// returns a new one that is not saved yet, and sets isNew.
func (d *dev) openFor(cluster, path string, f upFlags) (p *clusterDir, isNew bool, err error) {
	dir, err := d.directory(cluster)
	if err != nil {
		return nil, false, err
	}
	now := savedState{Cluster: cluster, Vars: f.vars, Watch: f.watch}
	now.Spec, err = filepath.Abs(path)
	if err != nil {
		return nil, false, err
	}
	for _, file := range f.varFiles {
		abs, err := filepath.Abs(file)
		if err != nil {
			return nil, false, err
		}
		now.VarFiles = append(now.VarFiles, abs)
	}
	p, err = open(dir)
	if errors.Is(err, errNoCluster) {
		return &clusterDir{dir: dir, savedState: now}, true, nil
	}
	if err != nil {
		return nil, false, err
	}
	if p.Cluster != cluster || !sameFile(path, p.Spec) {
		return nil, false, fmt.Errorf("%s contains the dev cluster %s of another spec, %s: "+
			"remove it with ramctrl dev down --dir %s, or choose another directory with --dir",
			dir, p.Cluster, p.Spec, render.ShellWord(dir))
	}
	// The saved nodes are kept. startMissing saves the new values.
	p.Spec = now.Spec
	p.Vars = now.Vars
	p.VarFiles = now.VarFiles
	p.Watch = now.Watch
	return p, false, nil
}

// chooseCopy returns the copy of the spec that the dev cluster runs, or nil if it runs the spec itself. That choice is
// made once, because a cluster cannot change its name.
func (p *clusterDir) chooseCopy(ctx context.Context, original *spec.Cluster, isNew bool) *localcopy.Copy {
	if p.Copy != nil {
		return new(copyOf(ctx, original, p.dir, p.Copy))
	}
	if !isNew {
		return nil
	}
	at := &placement{Hosts: map[string]string{}, Ports: map[int]int{}}
	copied := copyOf(ctx, original, p.dir, at)
	if !copied.IsRequired() {
		return nil
	}
	p.Copy = at
	return &copied
}

// check runs the checks that do not need the directory. copied is nil if the spec runs as it is written.
func (d *dev) check(ctx context.Context, p *clusterDir, original specfile.Loaded, copied *localcopy.Copy) error {
	if copied == nil {
		return checkRunnable(original.Spec, p.dir)
	}
	if p.Watch {
		return errors.New("--watch would apply the spec itself, but it names hosts or targets outside a dev cluster: " +
			"omit --watch, and run ramctrl dev up again after each change")
	}
	if err := checkRunnable(copied.Spec, p.dir); err != nil {
		return err
	}
	return checkLibraries(ctx, original, copied.Spec)
}

// runCopy forms a cluster from the copy of a spec, and applies the copy.
func (d *dev) runCopy(ctx context.Context, p *clusterDir, original specfile.Loaded, c localcopy.Copy, program string) error {
	began := time.Now()
	if err := d.printReplaced(p.Spec, c.Replaced); err != nil {
		return err
	}
	copied, err := p.writeCopy(ctx, c)
	if err != nil {
		return fmt.Errorf("write the copy of the spec: %w", err)
	}
	if err := d.form(ctx, p, copied.Spec, program); err != nil {
		return err
	}
	if err := d.applyCopy(ctx, p, original, copied); err != nil {
		return err
	}
	d.Info("%s", d.Style().Good("The cluster matches the copy, after "+render.Elapsed(time.Since(began))+"."))
	return nil
}

// form starts the ramds that are not running, and waits for the cluster to form.
func (d *dev) form(ctx context.Context, p *clusterDir, c *spec.Cluster, program string) error {
	began := time.Now()
	fresh := !p.formed()
	run, err := d.startMissing(p, c, program)
	if err != nil {
		return err
	}
	waiting, err := d.await(ctx, p, c, run, fresh)
	if err != nil {
		return err
	}
	switch took := render.Elapsed(time.Since(began)); {
	case len(run) == 0:
		d.Info("%s", d.Style().Good("All ramds are already running."))
	case fresh:
		d.Info("%s", d.Style().Good("The cluster has formed, after "+took+"."))
	default:
		d.Info("%s", d.Style().Good(fmt.Sprintf("%s started after %s.", state.Count(len(run), "ramd"), took)))
	}
	// A copy is applied next.
	if p.Copy != nil {
		return nil
	}
	for _, name := range waiting {
		d.Info("Node %s becomes a member when you apply a spec that contains it.", name)
	}
	return nil
}

// afterFailure removes a dev cluster that has nothing worth keeping, and returns cause with the next action. isNew is
// set if this invocation has created the cluster.
func (d *dev) afterFailure(ctx context.Context, p *clusterDir, isNew bool, cause error) error {
	// A pipeline must not be left with processes. A copy from an earlier run may have data, so it is kept.
	if isNew && p.Copy != nil {
		_, err := p.stop(context.WithoutCancel(ctx), false)
		if err == nil {
			err = d.remove(p)
		}
		if err != nil {
			return fmt.Errorf("%w\nThe dev cluster could not be removed: %w\nTry again with: %s", cause, err,
				d.devCommand("down", p))
		}
		return fmt.Errorf("%w\nThe dev cluster was stopped and deleted; nothing is left running", cause)
	}
	// The directory has only the state file if no ramd was ever started in it.
	if entries, err := os.ReadDir(p.dir); err == nil && len(entries) == 1 {
		return errors.Join(cause, d.remove(p))
	}
	return fmt.Errorf("%w\nTo remove what was started, run: %s\nTo try again, run: %s", cause,
		d.devCommand("down", p), d.devCommand("up", p))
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

func (d *dev) printNextSteps(p *clusterDir) {
	path := relativePath(p.Spec)
	lines := [][2]string{{fmt.Sprintf(`eval "$(%s)"`, d.command("dev", "env", path)), "connect ramctrl in this shell to the cluster"}}
	switch {
	case p.Copy != nil:
		lines = append(lines,
			[2]string{d.command("connect", "psql"), "open a session on the primary"},
			[2]string{d.command("dev", "up", path), "apply a change of the spec"})
	case p.Watch:
		lines = append(lines, [2]string{d.command("status", "--watch"), "watch the cluster being set up"})
	default:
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
