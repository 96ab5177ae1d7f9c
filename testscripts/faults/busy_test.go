package faults

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// TestVolume asserts only minimum durations, which a slow machine cannot break.
func TestVolume(t *testing.T) {
	c := parallel(t, cluster.OneNode, Defaults)
	c.MountVolumes()
	dir := c.DiskDir("a", DataDisk)
	run := func(script string) time.Duration {
		t.Helper()
		cmd := exec.Command("sh", "-ec", script)
		cmd.Dir = dir
		began := time.Now()
		if r := c.Run("a", cmd); r.Code != 0 {
			t.Fatalf("%s: %s", script, r)
		}
		return time.Since(began)
	}

	// Each script needs two seconds at the limit. The kernel permits short bursts.
	const least = 1500 * time.Millisecond
	if took := run("dd if=/dev/zero of=large bs=1MB count=250; sync --file-system ."); took < least {
		t.Errorf("the kernel wrote back 250 MB in %s", took)
	}
	if took := run("dd if=large of=/dev/null iflag=direct bs=4k count=6000"); took < least {
		t.Errorf("6,000 reads took %s", took)
	}

	isCached := func() bool {
		before := c.BytesRead("a")
		run("head --bytes 1MB large > /dev/null")
		return c.BytesRead("a")-before < 1e6
	}
	isCached()
	if !isCached() {
		t.Error("a running host has no page cache")
	}
	c.KillHost("a")
	if isCached() {
		t.Error("a killed host has kept its page cache")
	}

	run("printf text > flushed; sync flushed .; printf text > unflushed")
	c.CutPower("a")
	for name, want := range map[string]string{"flushed": "text", "unflushed": ""} {
		if got, _ := os.ReadFile(filepath.Join(dir, name)); string(got) != want {
			t.Errorf("after a power cut, the file %s contains %q, want %q", name, got, want)
		}
	}
	if isCached() {
		t.Error("the page cache has survived a power cut")
	}
}
