package cluster

import (
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
)

// Main runs a package's tests, removes their shared files, and returns the exit code for TestMain.
func Main(m *testing.M) int {
	defer func() {
		if shared.dir != "" {
			os.RemoveAll(shared.dir)
			shared.release()
		}
	}()
	return m.Run()
}

// shared is the state common to all clusters of a test binary. It is initialized on first use.
var shared struct {
	once    sync.Once
	err     error
	dir     string // contains ramd and ramctrl; empty before they are built
	binDir  string // created by linkTemplateBinDir
	release func() // unlocks dir
	slots   *slots
}

func prepare() error {
	shared.once.Do(func() {
		limit, err := strconv.Atoi(os.Getenv("RAM_TEST_CLUSTERS"))
		if err != nil || limit < 1 {
			limit = 4
		}
		shared.slots = newSlots(limit)
		ClearLeftovers(dirPrefix, func(dir string) {
			killBelow(dir)
			UnmountBelow(dir)
			os.RemoveAll(dir)
		})
		if shared.err = build(); shared.err == nil {
			shared.binDir, shared.err = linkTemplateBinDir(shared.dir)
		}
	})
	return shared.err
}

// Programs returns the directory of ramd and ramctrl, which are built on first use. It returns an error if the build
// fails. Main removes the directory.
func Programs() (dir string, err error) {
	err = prepare()
	return shared.dir, err
}

// build builds ramd and ramctrl, or copies them from RAM_TEST_PROGRAMS.
func build() error {
	dir, release, err := MakeDir(dirPrefix + "bin-")
	if err != nil {
		return err
	}
	shared.dir, shared.release = dir, release
	if prebuilt := os.Getenv("RAM_TEST_PROGRAMS"); prebuilt != "" {
		return testenv.CopyPrograms(dir, prebuilt)
	}
	args := []string{"build", "-buildvcs=false", "-ldflags=-w", "-o", dir + "/"} // -w speeds up linking
	if raceEnabled {
		args = append(args, "-race")
	}
	args = append(args, modulePath+"/cmd/ramd", modulePath+"/cmd/ramctrl", modulePath+"/testscripts/cluster/initdb")
	if out, err := exec.Command("go", args...).CombinedOutput(); err != nil {
		return fmt.Errorf("go %s: %w\n%s", strings.Join(args, " "), err, out)
	}
	return nil
}

const modulePath = "github.com/ramhq/ram"

// binDir returns RAM_TEST_BINDIR, which overrides the location of PostgreSQL's programs.
func binDir() string { return os.Getenv("RAM_TEST_BINDIR") }
