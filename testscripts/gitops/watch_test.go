package gitops

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/monitor/health"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// specCopy is one host's copy of a spec, maintained the way some deployment tool would.
type specCopy interface {
	// path returns the path that is passed to ramd.
	path() string
	write(t *testing.T, text string)
}

// plainFile is edited in place.
type plainFile struct{ name string }

func (f plainFile) path() string { return f.name }

func (f plainFile) write(t *testing.T, text string) {
	t.Helper()
	cluster.WriteFile(t, f.name, text)
}

// replace replaces a file with a rename, as editors do.
func replace(t *testing.T, path, text string) {
	t.Helper()
	cluster.WriteFile(t, path+"~", text)
	if err := os.Rename(path+"~", path); err != nil {
		t.Fatal(err)
	}
}

// swapLink retargets a symbolic link with a rename.
func swapLink(t *testing.T, link, target string) {
	t.Helper()
	if err := os.Symlink(target, link+".tmp"); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(link+".tmp", link); err != nil {
		t.Fatal(err)
	}
}

// gitSync keeps each version in its own directory, with a link to the current one.
type gitSync struct {
	dir     string
	version *int
}

func (g gitSync) path() string { return filepath.Join(g.dir, "current", "cluster.hcl") }

func (g gitSync) write(t *testing.T, text string) {
	t.Helper()
	old := filepath.Join(g.dir, fmt.Sprint("rev-", *g.version))
	*g.version++
	name := fmt.Sprint("rev-", *g.version)
	cluster.WriteFile(t, filepath.Join(g.dir, name, "cluster.hcl"), text)
	swapLink(t, filepath.Join(g.dir, "current"), name)
	if err := os.RemoveAll(old); err != nil {
		t.Fatal(err)
	}
}

// configMap mimics a Kubernetes ConfigMap mount: the file is a symbolic link to ..data/cluster.hcl, and ..data is a
// link to the directory of the current version.
type configMap struct {
	dir     string
	version *int
}

func (m configMap) path() string { return filepath.Join(m.dir, "cluster.hcl") }

func (m configMap) write(t *testing.T, text string) {
	t.Helper()
	old := filepath.Join(m.dir, fmt.Sprint("..", *m.version))
	*m.version++
	name := fmt.Sprint("..", *m.version)
	cluster.WriteFile(t, filepath.Join(m.dir, name, "cluster.hcl"), text)
	swapLink(t, filepath.Join(m.dir, "..data"), name)
	if _, err := os.Lstat(m.path()); err != nil {
		if err := os.Symlink(filepath.Join("..data", "cluster.hcl"), m.path()); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.RemoveAll(old); err != nil {
		t.Fatal(err)
	}
}

// watched is a cluster whose three hosts watch copies of one spec.
type watched struct {
	*cluster.Cluster
	copies map[string]specCopy
}

func newWatched(t *testing.T, spec string) *watched {
	t.Helper()
	c := cluster.New(t, spec)
	w := &watched{c, map[string]specCopy{
		"a": plainFile{c.SpecFile("a")},
		"b": gitSync{filepath.Join(c.Dir("b"), "repo"), new(int)},
		"c": configMap{filepath.Join(c.Dir("c"), "mount"), new(int)},
	}}
	for _, node := range cluster.ABC {
		w.copies[node].write(t, c.Text(spec))
	}
	w.start(cluster.ABC...)
	return w
}

func (w *watched) start(nodes ...string) {
	for _, node := range nodes {
		w.StartWith(node, "--spec", w.copies[node].path(), "--watch")
	}
}

func (w *watched) write(t *testing.T, spec string, nodes ...string) {
	t.Helper()
	for _, node := range nodes {
		w.copies[node].write(t, w.Text(spec))
	}
}

func (w *watched) revision() uint64 {
	s := w.AwaitConverged()
	return s.Revision
}

// awaitRevision waits until a revision is current and rolled out.
func (w *watched) awaitRevision(want uint64) {
	w.Await(fmt.Sprintf("revision %d is in effect", want), func(s status.Status) error {
		if s.Revision != want {
			return fmt.Errorf("the current revision is %d", s.Revision)
		}
		return cluster.Converged(s)
	})
}

// awaitWatch waits until one watch line of the status contains all of parts.
func (w *watched) awaitWatch(parts ...string) {
	w.Await(fmt.Sprintf("the status of the watch is %q", parts), func(s status.Status) error {
		if !cluster.HasLine(strings.Join(watchProblems(s), "\n"), parts) {
			return fmt.Errorf("the message is %q", watchProblems(s))
		}
		return nil
	})
}

// awaitAgreement waits until all copies match the current spec.
func (w *watched) awaitAgreement() {
	w.Await("all spec files match the current revision", func(s status.Status) error {
		if len(watchProblems(s)) > 0 {
			return fmt.Errorf("the watch reports %q", watchProblems(s))
		}
		return cluster.Converged(s)
	})
}

// checkRevisionStays checks that the current revision does not change while every watcher polls again.
func (w *watched) checkRevisionStays(t *testing.T, want uint64) {
	t.Helper()
	for range 10 {
		time.Sleep(200 * time.Millisecond)
		if s, ok := w.Status(); ok && s.Revision != want {
			t.Fatalf("revision %d became revision %d unexpectedly\n%s", want, s.Revision, w.Dump())
		}
	}
}

// checkAuthor checks that the last revision has one of the given authors.
func (w *watched) checkAuthor(t *testing.T, want ...string) {
	t.Helper()
	var got struct {
		Revisions []state.Revision `json:"revisions"`
	}
	if err := json.Unmarshal([]byte(w.CtlOK("history", "-o", "json")), &got); err != nil {
		t.Fatal(err)
	}
	if by := got.Revisions[len(got.Revisions)-1].By; !slices.Contains(want, by) {
		t.Errorf("the last revision is by %q, want one of %q", by, want)
	}
}

func TestWatch(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	base := cluster.Spec{Nodes: cluster.ABC}
	memory := func(mb int) string {
		s := base
		s.Parameters = fmt.Sprintf("work_mem = \"%dMB\"", mb)
		return s.String()
	}
	w := newWatched(t, memory(5))

	w.Part("the first spec is applied automatically", func(*testing.T) {
		w.awaitRevision(1)
		w.CheckHealthy()
		w.awaitAgreement()
		w.CheckShown("work_mem", cluster.Everywhere("5MB"))
	})

	for n, first := range []struct {
		name string
		edit func(t *testing.T, spec string)
		node string
	}{
		{"a file edited in place", func(t *testing.T, spec string) { t.Helper(); w.write(t, spec, "a") }, "a"},
		{
			"a file that is replaced",
			func(t *testing.T, spec string) { t.Helper(); replace(t, w.SpecFile("a"), w.Text(spec)) }, "a",
		},
		{
			"a link to a directory, as git-sync swaps it",
			func(t *testing.T, spec string) { t.Helper(); w.write(t, spec, "b") }, "b",
		},
		{
			"a link to a link, as Kubernetes swaps it",
			func(t *testing.T, spec string) { t.Helper(); w.write(t, spec, "c") }, "c",
		},
	} {
		w.Part(first.name+" is applied when a second copy has the edit", func(t *testing.T) {
			revision, spec := w.revision(), memory(10+n)
			others := slices.DeleteFunc(slices.Clone(cluster.ABC), func(node string) bool { return node == first.node })
			first.edit(t, spec)
			w.awaitWatch("node "+first.node, "a majority of the watched copies", strings.Join(others, ", "))
			if got := w.revision(); got != revision {
				t.Fatalf("one edited file created revision %d", got)
			}
			w.write(t, spec, others[0])
			w.awaitRevision(revision + 1)
			w.CheckShown("work_mem", cluster.Everywhere(fmt.Sprint(10+n, "MB")))
			w.awaitWatch("node "+others[1], "stale copy")
			w.write(t, spec, others[1])
			w.awaitAgreement()
			w.checkRevisionStays(t, revision+1)
		})
	}

	w.Part("simultaneous edits of all files create one revision", func(t *testing.T) {
		revision := w.revision()
		w.write(t, memory(20), cluster.ABC...)
		w.awaitRevision(revision + 1)
		w.awaitAgreement()
		w.checkRevisionStays(t, revision+1)
	})

	w.Part("a missing file changes nothing, and is read when it returns", func(t *testing.T) {
		revision := w.revision()
		if err := os.Remove(w.SpecFile("a")); err != nil {
			t.Fatal(err)
		}
		w.awaitWatch("node a", "cluster.hcl", "cannot be read")
		w.checkRevisionStays(t, revision)
		w.write(t, memory(21), cluster.ABC...)
		w.awaitRevision(revision + 1)
		w.awaitAgreement()
	})

	w.Part("an invalid file changes nothing and is reported with its line", func(t *testing.T) {
		revision, seq := w.revision(), w.LastEvent()
		text := w.Text(memory(22))
		line := 1 + strings.Count(text[:strings.Index(text, "work_mem")], "\n")
		w.write(t, strings.ReplaceAll(memory(22), "work_mem", "work_mum"), "a")
		where := fmt.Sprintf("cluster.hcl:%d:", line)
		w.awaitWatch("node a", where, "work_mum")
		w.AwaitEvent(seq, "node a", where, "work_mum")
		w.checkRevisionStays(t, revision)
		missing, position := cluster.WithMissingExtension(text)
		w.write(t, missing, cluster.ABC...)
		w.awaitWatch(position, "no_such")
		w.write(t, memory(22), cluster.ABC...)
		w.awaitRevision(revision + 1)
		w.awaitAgreement()
	})

	w.withstandHostileFiles(memory(22))

	w.Part("an edit made while ramd was down counts when ramd restarts", func(t *testing.T) {
		revision := w.revision()
		w.Stop("c")
		w.write(t, memory(31), "a", "c")
		w.start("c")
		w.awaitRevision(revision + 1)
		w.checkAuthor(t, "watch on a", "watch on c")
		w.write(t, memory(31), "b")
		w.awaitAgreement()
	})

	w.Part("ramctrl spec pull updates the files after nodes are added and removed over REST", w.followREST)
}

// followREST adds a node through the API and then updates the spec files to match. It removes the node in the same way.
func (w *watched) followREST(t *testing.T) {
	change := func(method, path string, in any) {
		s, _ := w.Status() // it has not converged while the new node has no ramd
		revision, file := s.Revision, w.SpecFile("a")
		if err := w.RequestAs(w.Token(), "a", method, "/cluster/"+path, in, nil); err != nil {
			t.Fatal(err)
		}
		w.awaitWatch("node a", "stale copy", "ramctrl spec pull")
		r := w.Ctl("plan", file)
		if !strings.Contains(r.String(), fmt.Sprintf("but the current revision is %d:", revision+1)) {
			t.Errorf("the plan does not report that the file is outdated: %s", r)
		}
		w.CtlOK("spec", "pull", file)
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		w.write(t, string(text), "b", "c")
		w.Await("all spec files match the current revision", func(s status.Status) error {
			if s.Revision != revision+1 || len(watchProblems(s)) > 0 {
				return fmt.Errorf("revision %d, the watch reports %q", s.Revision, watchProblems(s))
			}
			return nil
		})
	}
	before, err := os.ReadFile(w.SpecFile("a"))
	if err != nil {
		t.Fatal(err)
	}
	change(http.MethodPost, "add-node", map[string]any{"node_id": "later", "address": w.Host("d")})
	change(http.MethodDelete, "remove-node?node_id=4", nil)
	if after, err := os.ReadFile(w.SpecFile("a")); err != nil ||
		strings.TrimSpace(string(after)) != strings.TrimSpace(string(before)) {
		t.Errorf("the file was\n%s\nand is\n%s\n%v", before, after, err)
	}
}

func watchProblems(s status.Status) []string {
	return s.Conditions.Select(health.SpecFileProblem, health.ApprovalRequired).Texts()
}
