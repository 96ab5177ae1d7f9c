package faults

import (
	"bufio"
	"io"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// childVariable is the environment variable that marks this process as the test run to be killed.
const childVariable = "RAM_FAULTS_CHILD"

func TestLeftoversOfAKilledRunAreCleared(t *testing.T) {
	Need(t)
	if os.Getenv(childVariable) != "" {
		runUntilKilled(t)
	}
	run := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
	run.Env = append(os.Environ(), childVariable+"=1")
	out, err := run.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := run.StdinPipe(); err != nil { // stays open until the run is killed
		t.Fatal(err)
	}
	if err := run.Start(); err != nil {
		t.Fatal(err)
	}
	lines := bufio.NewScanner(out)
	if !lines.Scan() {
		t.Fatalf("the other run printed nothing: %v", run.Wait())
	}
	dir := lines.Text()

	clearLeftovers()
	if len(leftIn(dir)) == 0 {
		t.Error("the resources of a live run were cleared")
	}

	_ = run.Process.Kill()
	_ = run.Wait()
	if len(leftIn(dir)) != 2 {
		t.Fatalf("the killed run left the processes %v, want two", leftIn(dir))
	}
	clearLeftovers()
	if left := leftIn(dir); len(left) > 0 {
		t.Errorf("the processes %v remain", left)
	}
	if _, err := os.Stat(dir); err == nil {
		t.Errorf("%s still exists", dir)
	}
}

// runUntilKilled starts two processes on a host, and only one of them has its working directory below the test's
// directory. It prints the test's directory and waits to be killed.
func runUntilKilled(t *testing.T) {
	dir, release, err := cluster.MakeDir(dirPrefix)
	if err != nil {
		t.Fatal(err)
	}
	defer release()
	h, err := NewHost(NewNet(), "a", netip.AddrFrom4([4]byte{10, 77, 1, 1}))
	if err != nil {
		t.Fatal(err)
	}
	for _, where := range []string{"a", ".."} {
		cmd := exec.Command("sleep", "1000")
		cmd.Dir = filepath.Join(dir, where)
		if err := os.MkdirAll(cmd.Dir, 0o755); err != nil {
			t.Fatal(err)
		}
		if err := h.Start(cmd); err != nil {
			t.Fatal(err)
		}
	}
	_, _ = os.Stdout.WriteString(dir + "\n")
	_, _ = io.Copy(io.Discard, os.Stdin)
}
