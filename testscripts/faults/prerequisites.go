package faults

import (
	"fmt"
	"os"
	"testing"
)

// Need skips the test with -short, or if hosts cannot be created. When running as root with CI=true, it fails the test
// if hosts cannot be created.
func Need(t testing.TB) {
	t.Helper()
	skipIfShort(t)
	err := checkPrerequisites()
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

// checkPrerequisites returns an error if hosts cannot be created.
func checkPrerequisites() error {
	if os.Geteuid() != 0 {
		return fmt.Errorf("hosts are network namespaces, which only root can create: run these tests as root")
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
