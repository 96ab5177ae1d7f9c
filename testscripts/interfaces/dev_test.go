package interfaces

import (
	"encoding/json"
	"errors"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// devCluster is a "ramctrl dev" cluster on the addresses of a test cluster.
type devCluster struct {
	*cluster.Cluster
	t    *testing.T
	dir  string // the dev directory
	spec string // path of the spec
}

func newDev(t *testing.T, s cluster.Spec) *devCluster {
	t.Helper()
	c := cluster.New(t, s.WithDefaults().String())
	c.WriteSpec("specs", s.String())
	return &devCluster{Cluster: c, t: t, dir: c.Dir("dev"), spec: c.SpecFile("specs")}
}

// dev runs "ramctrl dev VERB", which must succeed, and returns its output.
func (d *devCluster) dev(verb string, args ...string) string {
	d.t.Helper()
	r := d.tryDev(verb, args...)
	if r.Code != 0 {
		d.t.Fatalf("ramctrl dev %s: %s", verb, r)
	}
	return r.Stdout
}

func (d *devCluster) tryDev(verb string, args ...string) cluster.Result {
	d.t.Helper()
	return d.Ctl(append([]string{"dev", verb, "--dir", d.dir}, args...)...)
}

// tryCtl runs ramctrl in the environment that "dev env" prints.
func (d *devCluster) tryCtl(args ...string) cluster.Result {
	d.t.Helper()
	values := map[string]string{}
	for line := range strings.Lines(d.dev("env")) {
		name, value, _ := strings.Cut(strings.TrimSpace(strings.TrimPrefix(line, "export ")), "=")
		values[name] = value
	}
	return d.Ctl(append([]string{"--addr", values["RAM_ADDR"], "--token-file", values["RAM_TOKEN_FILE"]}, args...)...)
}

// ctl is like tryCtl for a command that must succeed, and returns its output.
func (d *devCluster) ctl(args ...string) string {
	d.t.Helper()
	r := d.tryCtl(args...)
	if r.Code != 0 {
		d.t.Fatalf("ramctrl %s: %s\n%s", strings.Join(args, " "), r, d.dev("status"))
	}
	return strings.TrimSpace(r.Stdout)
}

// sql runs a query on the primary, or on the given node.
func (d *devCluster) sql(node, text string) string {
	d.t.Helper()
	at := []string{"psql"}
	if node != "" {
		at = append(at, "--node", node)
	}
	return d.ctl(append(at, "--", "-XAtqc", text)...)
}

type devReport struct {
	Cluster string
	Ramds   []struct {
		Node string
		PID  int
	}
	Status *status.Status
}

func (d *devCluster) report() devReport {
	d.t.Helper()
	var r devReport
	if err := json.Unmarshal([]byte(d.dev("status", "-o", "json")), &r); err != nil {
		d.t.Fatal(err)
	}
	return r
}

// ramds returns the PID of each node's ramd, or zero if it is not running.
func (d *devCluster) ramds() map[string]int {
	d.t.Helper()
	pids := map[string]int{}
	for _, ramd := range d.report().Ramds {
		pids[ramd.Node] = ramd.PID
	}
	return pids
}

// kill9 kills the ramds of the given nodes, or of all nodes if none is given, and waits for them to exit.
func (d *devCluster) kill9(nodes ...string) {
	d.t.Helper()
	for node, pid := range d.ramds() {
		if len(nodes) > 0 && !slices.Contains(nodes, node) {
			continue
		}
		if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
			d.t.Fatal(err)
		}
		d.Until("ramd of "+node+" is gone", func() bool {
			return !slices.ContainsFunc(d.Processes("dev"), func(p cluster.Process) bool { return p.PID == pid })
		})
	}
}

func (d *devCluster) converged() status.Status {
	d.t.Helper()
	var response status.Status
	d.Until("the dev cluster has converged", func() bool {
		response = status.Status{}
		return json.Unmarshal([]byte(d.ctl("status", "-o", "json")), &response) == nil && response.Converged
	})
	return response
}

func (d *devCluster) checkGone() {
	d.t.Helper()
	if left := d.Processes("dev"); len(left) > 0 {
		d.t.Errorf("processes remain: %v", left)
	}
	if _, err := os.Stat(d.dir); !errors.Is(err, fs.ErrNotExist) {
		d.t.Errorf("%s still exists: %v", d.dir, err)
	}
}

func TestDevRunsAWholeCluster(t *testing.T) {
	t.Parallel()
	d := newDev(t, cluster.ThreeNodes)
	part := func(name string, f func()) {
		t.Helper()
		d.Part(name, func(t *testing.T) {
			whole := d.t
			d.t = t
			defer func() { d.t = whole }()
			f()
		})
	}

	part("up forms the cluster, and apply makes it match the spec", func() {
		if output := d.dev("up", d.spec); !strings.Contains(output, "ramctrl apply") {
			d.t.Errorf("dev up does not print the next step:\n%s", output)
		}
		d.ctl("apply", d.spec, "--auto-approve")
		status := d.converged()
		if got, want := len(status.Nodes), 3; got != want || status.Primary == "" {
			d.t.Errorf("%d nodes, primary %q; want %d and a primary", got, status.Primary, want)
		}
		d.sql("", "create table kept (n int); insert into kept values (1)")
	})
	part("a second up starts nothing", func() {
		before := d.ramds()
		if output := d.dev("up", d.spec); !strings.Contains(output, "are already running") {
			d.t.Errorf("unexpected output of dev up:\n%s", output)
		}
		if diff := cmp.Diff(before, d.ramds()); diff != "" {
			d.t.Errorf("processes changed (-before +after):\n%s", diff)
		}
	})
	part("up starts a ramd that was killed, and does not restart the others", func() {
		before := d.ramds()
		d.kill9("b")
		if pid := d.ramds()["b"]; pid != 0 {
			d.t.Errorf("status shows a ramd on b that was killed (pid %d)", pid)
		}
		d.dev("up", d.spec)
		after := d.ramds()
		if after["b"] == 0 || after["b"] == before["b"] {
			d.t.Errorf("ramd of b had pid %d and has %d", before["b"], after["b"])
		}
		delete(before, "b")
		delete(after, "b")
		if diff := cmp.Diff(before, after); diff != "" {
			d.t.Errorf("other processes changed (-before +after):\n%s", diff)
		}
		d.converged()
	})
	part("up starts a node that was added to the spec, and apply adds it to the cluster", func() {
		d.WriteSpec("specs", cluster.ThreeNodes.With("d").String())
		if output := d.dev("up", d.spec); !strings.Contains(output, "Node d becomes a member") {
			d.t.Errorf("unexpected output of dev up:\n%s", output)
		}
		d.ctl("apply", d.spec, "--auto-approve")
		d.converged()
		if got := d.sql("d", "select n from kept"); got != "1" {
			d.t.Errorf("d has %q in the table, want 1", got)
		}
	})
	part("up rejects a later edit that leaves this machine or the dev directory", func() {
		edited := cluster.ThreeNodes.With("d")
		edited.Node = map[string]string{"c": `data_dir = "/var/lib/postgresql/c"`}
		d.WriteSpec("specs", strings.ReplaceAll(edited.String(), "@b", "10.1.2.3"))
		r := d.tryDev("up", d.spec)
		for _, part := range []string{"node b has host 10.1.2.3", "node c has data_dir /var/lib/postgresql/c"} {
			if r.Code != 1 || !strings.Contains(r.Stderr, part) {
				d.t.Errorf("%q is missing from: %s", part, r)
			}
		}
		d.WriteSpec("specs", cluster.ThreeNodes.With("d").String())
	})
	part("down --keep stops everything, and up resumes with the data", func() {
		d.dev("down", "--keep")
		d.CheckNoProcess("dev")
		d.dev("up", d.spec)
		d.converged()
		if got := d.sql("", "select n from kept"); got != "1" {
			d.t.Errorf("the table has %q, want 1", got)
		}
	})
	part("up reports why a ramd exits", func() {
		d.dev("down", "--keep")
		raft := filepath.Join(d.dir, "b", "raft")
		if err := errors.Join(os.Rename(raft, raft+".away"), os.WriteFile(raft, nil, 0o600)); err != nil {
			d.t.Fatal(err)
		}
		r := d.tryDev("up", d.spec)
		for _, part := range []string{
			"ramd of node b exited", filepath.Join(d.dir, "b", "ramd.log"), "not a directory",
			"ramctrl dev down",
		} {
			if r.Code != 1 || !strings.Contains(r.Stderr, part) {
				d.t.Errorf("%q is missing from: %s", part, r)
			}
		}
		if err := errors.Join(os.Remove(raft), os.Rename(raft+".away", raft)); err != nil {
			d.t.Fatal(err)
		}
		d.dev("up", d.spec)
		d.converged()
	})
	part("down removes everything even if every ramd was killed", func() {
		d.kill9()
		d.dev("down")
		d.checkGone()
	})
}

func TestDevDownStopsAClusterDuringSetup(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	d := newDev(t, cluster.ThreeNodes)
	d.dev("up", "--watch", d.spec)
	d.Until("a node is being set up", func() bool {
		files, _ := filepath.Glob(filepath.Join(d.dir, "*", "postgres*"))
		return len(files) > 0
	})
	d.kill9()
	d.dev("down")
	d.checkGone()
}

func TestDevRejects(t *testing.T) {
	t.Parallel()
	d := newDev(t, cluster.ThreeNodes)
	taken, err := net.Listen("tcp", d.Addr("b"))
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	foreign := d.Dir("foreign")
	notes := filepath.Join(foreign, "notes")
	if err := errors.Join(os.Mkdir(foreign, 0o755), os.WriteFile(notes, []byte("mine"), 0o644)); err != nil {
		t.Fatal(err)
	}
	placed := cluster.ThreeNodes
	placed.Node = map[string]string{"b": `data_dir = "/var/lib/postgresql/b"`}

	for _, test := range []struct {
		rule string
		spec string
		args []string
		want []string
	}{
		{
			"a port that another process uses",
			cluster.ThreeNodes.String(),
			[]string{"up", d.spec, "--dir", d.dir},
			[]string{
				"node b: port 8080 (api) of " + d.Host("b") + " is in use by process", filepath.Base(os.Args[0]),
				"ports.api",
			},
		},
		{
			"--watch for a spec that needs a copy",
			placed.String(),
			[]string{"up", d.spec, "--watch", "--dir", d.dir},
			[]string{"--watch would apply the spec itself", "omit --watch"},
		},
		{
			"a spec that is not valid",
			strings.ReplaceAll(cluster.ThreeNodes.String(), "host =", "hots ="),
			[]string{"up", d.spec, "--dir", d.dir},
			[]string{"hots", "nothing was started"},
		},
		{
			"a directory that is too long for sockets",
			cluster.ThreeNodes.String(),
			[]string{"up", d.spec, "--dir", filepath.Join(d.dir, strings.Repeat("x", 90))},
			[]string{"too long for the unix sockets", "--dir"},
		},
		{
			"up in an unrelated directory",
			cluster.ThreeNodes.String(),
			[]string{"up", d.spec, "--dir", foreign},
			[]string{foreign + " was not created by ramctrl dev", "--dir"},
		},
		{
			"down in an unrelated directory",
			cluster.ThreeNodes.String(),
			[]string{"down", "--dir", foreign},
			[]string{foreign + " was not created by ramctrl dev", "was left untouched"},
		},
		{
			"down without a dev cluster",
			cluster.ThreeNodes.String(),
			[]string{"down", "--dir", d.dir},
			[]string{"no dev cluster in " + d.dir, "ramctrl dev up"},
		},
	} {
		t.Run(test.rule, func(t *testing.T) {
			d.WriteSpec("specs", test.spec)
			r := d.Ctl(append([]string{"dev"}, test.args...)...)
			for _, part := range test.want {
				if r.Code != 1 || !strings.Contains(r.Stderr, part) {
					t.Errorf("%q is missing from: %s", part, r)
				}
			}
			d.checkGone()
		})
	}
	if text, err := os.ReadFile(notes); err != nil || string(text) != "mine" {
		t.Errorf("an unrelated file was changed: %q, %v", text, err)
	}
}
