package faults

import (
	"fmt"
	"os"
	"testing"
)

// Need skips the test with -short, or if hosts cannot be created. When running as root with CI=true, the latter fails
// the test instead.
func Need(t testing.TB) {
	t.Helper()
	skipIfShort(t)
	err := possible()
	switch {
	case err == nil:
	case os.Geteuid() == 0 && os.Getenv("CI") == "true":
		t.Fatal(err)
	default:
		t.Skip(err)
	}
}

func skipIfShort(t testing.TB) {
	t.Helper()
	if testing.Short() {
		t.Skip("integration test")
	}
}

// thorough skips the test unless RAM_FAULTS_ALL=1, which "make faults" sets.
func thorough(t testing.TB) {
	t.Helper()
	skipIfShort(t)
	if !isThorough() {
		t.Skip("optional: make faults runs it")
	}
}

func isThorough() bool { return os.Getenv("RAM_FAULTS_ALL") == "1" }

// possible returns an error if hosts cannot be created.
func possible() error {
	if os.Geteuid() != 0 {
		return fmt.Errorf("hosts are network namespaces, which only root can make: run these tests as root")
	}
	space, err := newNamespace()
	if err != nil {
		return err
	}
	space.close()
	if _, err := os.Stat("/dev/net/tun"); err != nil {
		return fmt.Errorf("hosts are connected by TUN devices: %w; load the module tun, or pass the device to the container", err)
	}
	return nil
}
