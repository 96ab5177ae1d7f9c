package testenv

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
)

// Provide runs the script NAME.sh in .ci/install, which installs a dependency in a cache directory if necessary, and
// returns the path that it prints. It fails the test if the installation fails. It is safe for concurrent use.
//
// The result is empty if the machine cannot have the dependency, and with -short, which downloads nothing.
func Provide(t testing.TB, name string) string {
	t.Helper()
	// The scripts are for Debian. The root directories of .ci/test/versions.sh have neither apt nor a network.
	if _, err := exec.LookPath("apt-get"); err != nil || Abridged(t) {
		return ""
	}
	install, _ := installations.LoadOrStore(name, sync.OnceValues(func() (string, error) { return runInstaller(name) }))
	path, err := install.(func() (string, error))()
	if err != nil {
		t.Fatal(err)
	}
	return path
}

// installations has the function that returns the result of each script, by name.
var installations sync.Map

func runInstaller(name string) (string, error) {
	root, err := exec.Command("go", "list", "-m", "-f", "{{.Dir}}").Output()
	if err != nil {
		return "", fmt.Errorf("find the module: %w", err)
	}
	var messages bytes.Buffer
	script := exec.Command(filepath.Join(strings.TrimSpace(string(root)), ".ci/install", name+".sh"))
	script.Stderr = &messages
	path, err := script.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w\n%s", script, err, &messages)
	}
	return strings.TrimSpace(string(path)), nil
}

// UseNewestPgBouncer puts the PgBouncer of .ci/install/pgbouncer.sh first in PATH until the test ends, and reports
// whether it is available. Like t.Setenv, it cannot be used in a parallel test.
func UseNewestPgBouncer(t testing.TB) bool {
	t.Helper()
	program := Provide(t, "pgbouncer")
	if program != "" {
		t.Setenv("PATH", filepath.Dir(program)+":"+os.Getenv("PATH"))
	}
	return program != ""
}
