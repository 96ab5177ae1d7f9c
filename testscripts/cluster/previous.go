package cluster

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// BuildRamd makes the ramd of an earlier commit and returns its path. It skips the test when the
// repository does not have the commit, as in a shallow clone.
func BuildRamd(t testing.TB, commit string) string {
	t.Helper()
	needs(t)
	git := func(args ...string) *exec.Cmd {
		return exec.Command("git", append([]string{"-c", "safe.directory=*"}, args...)...)
	}
	top, err := git("rev-parse", "--show-toplevel").Output()
	if err != nil || git("cat-file", "-e", commit+"^{commit}").Run() != nil {
		t.Skipf("the repository does not have commit %s, from which an earlier ramd is built: fetch the whole history", commit)
	}
	source := t.TempDir()
	archive := git("-C", string(top[:len(top)-1]), "archive", commit, "go.mod", "go.sum", "cmd", "pg", "raftstore", "reconcile", "spec")
	unpack := exec.Command("tar", "-x", "-C", source)
	if unpack.Stdin, err = archive.StdoutPipe(); err != nil {
		t.Fatal(err)
	}
	if err := unpack.Start(); err != nil {
		t.Fatal(err)
	}
	if err := archive.Run(); err != nil {
		t.Fatalf("git archive %s: %v", commit, err)
	}
	if err := unpack.Wait(); err != nil {
		t.Fatalf("unpack commit %s: %v", commit, err)
	}
	program := filepath.Join(shared.dir, "ramd-"+commit[:12])
	build := exec.Command("go", "build", "-buildvcs=false", "-o", program, "./cmd/ramd")
	build.Dir = source
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build ramd of commit %s: %v\n%s", commit, err, out)
	}
	return program
}

// Install makes a program the ramd of a node, from its next start on. An empty one is that of the
// other nodes.
func (c *Cluster) Install(node, program string) {
	c.t.Helper()
	if program == "" {
		program = filepath.Join(shared.dir, "ramd")
	}
	place := filepath.Join(c.Dir(node), "ramd")
	c.must(os.MkdirAll(c.Dir(node), 0o755))
	c.must(os.Link(program, place+".new"))
	c.must(os.Rename(place+".new", place))
}

// Upgrade replaces the program of a node's ramd while PostgreSQL goes on, as its operator would.
func (c *Cluster) Upgrade(node string) {
	c.t.Helper()
	c.Stop(node)
	c.Install(node, "")
	c.Start(node)
	c.Until("ramctrl health succeeds at node "+node, Patience, func() bool { return c.CtlAt([]string{node}, "health").Code == 0 })
}
