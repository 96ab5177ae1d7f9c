//go:build libzstd

package zstdenc

import (
	"os"
	"os/exec"
	"testing"
)

func TestThreadStacksIgnoreTheStackLimit(t *testing.T) {
	if exec.Command("bash", "-c", "ulimit -s 1048576").Run() != nil {
		t.Skip("optional: the hard limit of the stack size is too low")
	}
	// The limits are in kB. Two stacks of that size would exceed the limit of the data.
	const script = `ulimit -s 1048576 && ulimit -d 2097152 && exec "$0" -test.run '^TestGoDecodes'`
	if output, err := exec.Command("bash", "-c", script, os.Args[0]).CombinedOutput(); err != nil {
		t.Errorf("with a large stack limit: %v\n%s", err, output)
	}
}
