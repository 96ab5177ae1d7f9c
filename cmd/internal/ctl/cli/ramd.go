package cli

import (
	"fmt"
	"os"
	"path/filepath"
)

// NeedsLinux returns the error of a command that runs ramd and PostgreSQL on this machine, for other operating systems.
func NeedsLinux(command string) error {
	return fmt.Errorf("%s needs Linux, because it runs ramd and PostgreSQL on this machine: "+
		"run it on a Linux host, or in a virtual machine or container", command)
}

// FindRamd returns the path of the ramd binary next to ramctrl, or else the first one in PATH.
func FindRamd(ramctrl, path string) (string, error) {
	if real, err := filepath.EvalSymlinks(ramctrl); err == nil {
		ramctrl = real
	}
	for _, dir := range append([]string{filepath.Dir(ramctrl)}, filepath.SplitList(path)...) {
		candidate := filepath.Join(dir, "ramd")
		info, err := os.Stat(candidate)
		isProgram := err == nil && info.Mode().IsRegular() && info.Mode()&0o111 != 0
		if isProgram && filepath.IsAbs(dir) {
			return candidate, nil
		}
	}
	return "", fmt.Errorf("ramd is neither in the directory of ramctrl (%s) nor in PATH: "+
		"install both in one directory, or run make build", filepath.Dir(ramctrl))
}
