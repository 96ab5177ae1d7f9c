package cluster

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg/pgtest/testenv"
)

// Main runs a package's tests, removes their shared files, and returns the exit code for TestMain.
func Main(m *testing.M) int {
	defer func() {
		if shared.release != nil {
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
	dir     string // contains ramd, ramctrl and the slots
	binDir  string // created by linkTemplateBinDir
	release func() // unlocks dir; nil if dir belongs to the caller of go test
	slots   *slots
}

func prepare() error {
	shared.once.Do(func() {
		ClearLeftovers(dirPrefix, func(dir string) {
			killBelow(dir)
			UnmountBelow(dir)
			os.RemoveAll(dir)
		})
		if shared.dir = os.Getenv("RAM_TEST_SHARED"); shared.dir == "" {
			if shared.dir, shared.release, shared.err = MakeDir(dirPrefix + "bin-"); shared.err != nil {
				return
			}
		}
		limit, err := strconv.Atoi(os.Getenv("RAM_TEST_CLUSTERS"))
		if err != nil || limit < 1 {
			limit = 4
		}
		shared.slots = &slots{dir: shared.dir, limit: limit}
		shared.binDir, shared.err = installOnce(shared.dir)
	})
	return shared.err
}

// Programs returns the directory of ramd and ramctrl, which are built on first use. It returns an error if the build
// fails. The directory is removed after the tests.
func Programs() (dir string, err error) {
	err = prepare()
	return shared.dir, err
}

// installOnce builds the programs in dir, and returns the result of linkTemplateBinDir. If several processes share dir,
// the first one does the work and records the result, and the others wait for it.
func installOnce(dir string) (binDir string, err error) {
	record, err := lockFile(filepath.Join(dir, "installed"), unix.LOCK_EX)
	if err != nil {
		return "", err
	}
	defer record.Close()
	if recorded, err := io.ReadAll(record); err != nil || len(recorded) > 0 {
		return string(recorded), err
	}
	if err := build(dir); err != nil {
		return "", err
	}
	if binDir, err = linkTemplateBinDir(dir); err != nil {
		return "", err
	}
	_, err = record.WriteString(binDir)
	return binDir, err
}

// build builds ramd and ramctrl in dir, or copies them from RAM_TEST_PROGRAMS.
func build(dir string) error {
	if prebuilt := os.Getenv("RAM_TEST_PROGRAMS"); prebuilt != "" {
		return testenv.CopyPrograms(dir, prebuilt)
	}
	args := []string{"build", "-buildvcs=false", "-ldflags=-w", "-o", dir + "/"} // -w speeds up linking
	if raceEnabled {
		args = append(args, "-race")
	}
	args = append(args, modulePath+"/cmd/ramd", modulePath+"/cmd/ramctrl", modulePath+"/testscripts/harness/cluster/initdb")
	if out, err := exec.Command("go", args...).CombinedOutput(); err != nil {
		return fmt.Errorf("go %s: %w\n%s", strings.Join(args, " "), err, out)
	}
	return nil
}

const modulePath = "github.com/ramhq/ram"

// binDir returns RAM_TEST_BINDIR, which overrides the location of PostgreSQL's programs.
func binDir() string { return os.Getenv("RAM_TEST_BINDIR") }
