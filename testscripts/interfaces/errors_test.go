package interfaces

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// oneNode returns a spec with only node a, and additional lines for its node and postgres blocks.
func oneNode(node, postgres string) cluster.Spec {
	return cluster.Spec{Nodes: []string{"a"}, Node: map[string]string{"a": node}, Postgres: postgres, Initdb: true}
}

func TestRamdStartErrorsAreActionable(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, oneNode("", "").String())
	listen := func(port string) func(*testing.T) {
		return func(t *testing.T) {
			t.Helper()
			l, err := net.Listen("tcp", c.Host("a")+":"+port)
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { l.Close() })
		}
	}
	key := filepath.Join(t.TempDir(), "cluster.key")
	c.CtlOK("keygen", key)
	good, root := oneNode("", "").String(), os.Geteuid() == 0
	if root {
		c.MountSmallDisk("a")
	}
	for _, test := range []struct {
		name  string
		spec  string
		node  string
		flags []string
		setup func(t *testing.T)
		want  []string
	}{
		{
			name: "an invalid spec", node: "a",
			spec: oneNode("", "max_conections = 5\n").String(),
			want: []string{"cluster.hcl:4:", "max_conections = 5"},
		},
		{
			name: "a node that the spec does not have", node: "x", spec: good,
			want: []string{`no node "x"`, "it has a"},
		},
		{
			name: "no node with an address of this host",
			spec: strings.ReplaceAll(good, `"@a"`, `"192.0.2.1"`),
			want: []string{"none of the nodes a has a host that is an address of this machine", "--node"},
		},
		{
			name: "a missing file", node: "a", spec: good, flags: []string{"--spec", "/nowhere/cluster.hcl"},
			want: []string{"/nowhere/cluster.hcl", "no such file"},
		},
		{
			name: "a non-loopback address without a cluster key", node: "a",
			spec: strings.ReplaceAll(good, `"@a"`, `"192.0.2.1"`),
			want: []string{"192.0.2.1", "run ramctrl secrets keygen /etc/ram/", "not a loopback address"},
		},
		{
			name: "an address of another host", node: "a",
			spec: strings.ReplaceAll(good, `"@a"`, `"192.0.2.1"`), flags: []string{"--key-file", key},
			want: []string{"node a has host 192.0.2.1", "not an address of this host", "--node"},
		},
		{
			name: "the API port is in use", node: "a", spec: good, setup: listen("8080"),
			want: []string{":8080", "in use", "ports.api"},
		},
		{
			name: "the Raft port is in use", node: "a", spec: good, setup: listen("7400"),
			want: []string{":7400", "in use", "ports.raft"},
		},
		{
			name: "the metrics port is in use", node: "a", spec: good, setup: listen("9090"),
			want: []string{":9090", "in use", "ports.metrics"},
		},
		{
			name: "ramd's directory cannot be created", node: "a", spec: good, flags: []string{"--data-dir", "/dev/null/ram"},
			want: []string{"/dev/null", "--data-dir"},
		},
	} {
		c.Part(test.name, func(t *testing.T) {
			if test.setup != nil {
				test.setup(t)
			}
			c.WriteSpec("a", test.spec)
			args := []string{"--spec", c.SpecFile("a")}
			if test.node != "" {
				args = append(args, "--node", test.node)
			}
			r := c.RamdStart("a", append(args, test.flags...)...)
			if r.Code != 1 {
				t.Errorf("%s", r)
			}
			last := r.Stderr[max(0, strings.Index(r.Stderr, "ramd: ")):]
			for _, part := range test.want {
				if !strings.Contains(last, part) {
					t.Errorf("%q is missing from the error:\n%s", part, last)
				}
			}
		})
	}
	c.Part("ramd starts after the correction", func(*testing.T) {
		c.WriteSpec("a", good)
		c.Start("a")
		c.Apply("")
		c.CheckHealthy()
	})
	c.Part("ramd starts on a full disk, and reports it", func(t *testing.T) {
		if !root {
			t.Skip("only root can mount a small file system")
		}
		filler := filepath.Join(c.StateDir("a"), "filler")
		for range 2 { // the second time, ramd has already started once with a full disk
			c.Stop("a")
			if err := cluster.FillDisk(filler); err != nil {
				t.Fatal(err)
			}
			c.Start("a")
			c.Until("status reports that the disk is full", func() bool {
				s, ok := c.Status()
				return ok && s.Raft.HasQuorum && len(s.Nodes) == 1 && s.Nodes[0].DiskFull
			})
			if r := c.Ramd("a", "status"); r.Code != 0 {
				t.Errorf("ramd status: %s", r)
			}
		}
		if err := os.Remove(filler); err != nil {
			t.Fatal(err)
		}
		c.CheckHealthy()
	})
	c.Part("another ramd uses the directory", func(t *testing.T) {
		r := c.RamdStart("a", "--spec", c.SpecFile("a"), "--node", "a")
		if r.Code != 1 || !strings.Contains(r.Stderr, "already runs on") || !strings.Contains(r.Stderr, "--data-dir") {
			t.Errorf("%s", r)
		}
	})
}

// A first node that cannot be set up reports the cause, and continues once it is fixed.
func TestFirstNodeSetupErrorsAreActionable(t *testing.T) {
	t.Parallel()
	inaccessible := []string{"system user postgres cannot enter", "/data", "choose another location"}
	if os.Geteuid() != 0 {
		inaccessible = []string{"/data", "is not writable", "change data_dir"}
	}
	for _, test := range []struct {
		name string
		// cause creates the problem and returns a function that removes it.
		cause func(t *testing.T, c *cluster.Cluster) (fix func())
		want  []string
		root  bool
		// follow is set to check the output of apply too. That is slow, because apply waits in case the problem is
		// transient.
		follow bool
	}{
		{
			name: "the PostgreSQL port is in use", follow: true,
			cause: func(t *testing.T, c *cluster.Cluster) func() {
				l, err := net.Listen("tcp", c.Host("a")+":5432")
				if err != nil {
					t.Fatal(err)
				}
				return func() { l.Close() }
			},
			want: []string{"5432", "in use by another process", "ports.postgres"},
		},
		{
			name: "the parent of the data directory cannot be entered or written",
			cause: func(t *testing.T, c *cluster.Cluster) func() {
				parent := filepath.Join(c.Dir("a"), "data")
				mode := os.FileMode(0o700) // accessible only to root
				if os.Geteuid() != 0 {
					mode = 0o500
				}
				if err := os.MkdirAll(c.Dir("a"), 0o755); err != nil {
					t.Fatal(err)
				}
				if err := os.Mkdir(parent, mode); err != nil {
					t.Fatal(err)
				}
				return func() {
					if err := os.Chmod(parent, 0o755); err != nil {
						t.Fatal(err)
					}
				}
			},
			want: inaccessible,
		},
		{
			name: "the parent of the data directory is a file",
			cause: func(t *testing.T, c *cluster.Cluster) func() {
				parent := filepath.Join(c.Dir("a"), "data")
				cluster.WriteFile(t, parent, "")
				return func() {
					if err := os.Remove(parent); err != nil {
						t.Fatal(err)
					}
				}
			},
			want: []string{"/data/pg", "not a directory", "change data_dir"},
		},
		{
			name: "the data directory is not empty",
			cause: func(t *testing.T, c *cluster.Cluster) func() {
				file := filepath.Join(c.Dir("a"), "data", "pg", "unrelated")
				cluster.WriteFile(t, file, "")
				return func() {
					if err := os.Remove(file); err != nil {
						t.Fatal(err)
					}
				}
			},
			want: []string{"is not empty", "choose another data_dir"},
		},
		{
			name: "the disk of the data directory is full",
			root: true,
			cause: func(t *testing.T, c *cluster.Cluster) func() {
				disk := filepath.Join(c.Dir("a"), "data")
				if err := os.MkdirAll(disk, 0o755); err != nil {
					t.Fatal(err)
				}
				if err := syscall.Mount("tmpfs", disk, "tmpfs", 0, "size=200m,mode=0755"); err != nil {
					t.Skipf("no file system can be mounted here: %v", err)
				}
				t.Cleanup(func() {
					if err := syscall.Unmount(disk, syscall.MNT_DETACH); err != nil {
						t.Error(err)
					}
				})
				cluster.WriteFile(t, filepath.Join(disk, "filler"), strings.Repeat("x", 180<<20))
				return func() {
					if err := os.Remove(filepath.Join(disk, "filler")); err != nil {
						t.Fatal(err)
					}
				}
			},
			want: []string{"initdb", "space"},
		},
	} {
		t.Run(test.name, func(t *testing.T) {
			if test.root && os.Geteuid() != 0 {
				t.Skip("only root can mount")
			}
			t.Parallel()
			c := cluster.New(t, oneNode("", "").String())
			c.SetSpec(oneNode(fmt.Sprintf("data_dir = %q", filepath.Join(c.Dir("a"), "data", "pg")), "").String())
			fix := test.cause(t, c)
			c.Start("a")
			c.AwaitFormed()
			tryUnusable(t, c, test.follow, test.want)
			fix()
			c.Until("apply continues after the correction", func() bool { return c.TryApply("").Code == 0 })
			c.CheckHealthy()
		})
	}
}

// A problem that depends only on the spec and on ramd's flags is reported in the status too. A corrected spec can be
// applied afterwards.
func TestFirstNodeSpecErrorsAreActionable(t *testing.T) {
	t.Parallel()
	absent := pgtest.AbsentMajor(t)
	for _, test := range []struct {
		name string
		spec cluster.Spec
		want []string
		root bool
		// follow is set to check the output of apply too. That is slow, because apply waits in case the problem is
		// transient.
		follow bool
	}{
		{
			name: "bin_dir does not contain PostgreSQL's binaries", follow: true,
			spec: oneNode("", "bin_dir = \"/nowhere/bin\"\n"),
			want: []string{"/nowhere/bin", "set bin_dir"},
		},
		{
			name: "a version that is not installed",
			spec: func() cluster.Spec { s := oneNode("", ""); s.Version = absent; return s }(),
			want: []string{fmt.Sprint("version ", absent), fmt.Sprint("postgresql-", absent)},
		},
		{
			name: "an unknown system user",
			root: true,
			spec: oneNode("", "user = \"nobody-of-that-name\"\n"),
			want: []string{`system user "nobody-of-that-name"`, "does not exist", "postgres.user"},
		},
	} {
		t.Run(test.name, func(t *testing.T) {
			if test.root && os.Geteuid() != 0 {
				t.Skip("PostgreSQL runs as ramd's own user")
			}
			t.Parallel()
			c := cluster.New(t, test.spec.String())
			c.Start("a")
			c.AwaitFormed()
			tryUnusable(t, c, test.follow, test.want)
			c.Apply(oneNode("", "").String())
			c.CheckHealthy()
		})
	}
	t.Run("ramd's directory is too long for sockets", func(t *testing.T) {
		t.Parallel()
		c := cluster.New(t, oneNode("", "").String())
		long := filepath.Join(c.Dir("a"), strings.Repeat("long/", 20))
		c.StartWith("a", "--data-dir", long)
		if code := c.AwaitExit("a"); code != 1 {
			t.Errorf("exit code %d, want 1", code)
		}
		text, err := os.ReadFile(c.LogFile("a"))
		if err != nil {
			t.Fatal(err)
		}
		if !cluster.HasLine(string(text), []string{"ramd: ", "bytes too long", "--data-dir"}) {
			t.Errorf("unexpected output:\n%s", text)
		}
	})
}

// tryUnusable applies an unusable spec and checks that the error contains all of want. If the plan rejects the spec,
// the error must be in the plan. Otherwise it must be in the status and, if follow is set, in the output of apply.
func tryUnusable(t *testing.T, c *cluster.Cluster, follow bool, want []string) {
	t.Helper()
	var flags []string
	if !follow {
		flags = []string{"--detach"}
	}
	r := c.TryApply("", flags...)
	_, output, rejected := strings.Cut(r.Stdout, "Rejected:")
	if !rejected {
		output = r.Stderr
		c.Await("status reports the problem", problemReported(want))
	}
	if !rejected && !follow {
		return
	}
	if r.Code != 1 {
		t.Errorf("apply: %s\n%s", r, c.Dump())
	}
	for _, part := range want {
		if !strings.Contains(output, part) {
			t.Errorf("%q is missing from the output of apply:\n%s", part, r)
		}
	}
}

// problemReported returns a condition that holds if the reason of node a, or a blocker of the plan, contains all of
// parts.
func problemReported(parts []string) cluster.Condition {
	return func(s status.Status) error {
		err := cluster.NodeHasReason("a", parts...)(s)
		if err != nil && cluster.Blocked(parts...)(s) == nil {
			return nil
		}
		return err
	}
}
