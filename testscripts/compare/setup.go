package compare

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"

	"github.com/prometheus/procfs"
)

// setup describes the conditions of a measurement, for readers.
type setup struct {
	Versions string `json:"versions"`
	Data     string `json:"data"`
	Machine  string `json:"machine"`
}

// versionNumber matches a version with the character before it, so that it does not match the time of a log line.
var versionNumber = regexp.MustCompile(`(?:^|[\sv])\d+(\.\d+)+`)

// noteVersion adds the version that a command prints to the setup, and returns it.
func (d *deployment) noteVersion(product, program, argument string) string {
	out, err := exec.Command(program, argument).CombinedOutput()
	version := strings.TrimLeft(versionNumber.FindString(string(out)), " \t\nv")
	if version == "" {
		d.T().Fatalf("%s %s printed no version (error: %v); make compare installs it", program, argument, err)
	}
	d.noteProduct(product + " " + version)
	return version
}

func (d *deployment) noteProduct(nameAndVersion string) {
	if d.setup.Versions != "" {
		d.setup.Versions += ", "
	}
	d.setup.Versions += nameAndVersion
}

// describeMachine returns the processors, the memory, and the file system of the data directories.
func describeMachine() (string, error) {
	proc, err := procfs.NewDefaultFS()
	if err != nil {
		return "", err
	}
	memory, err := proc.Meminfo()
	if err != nil {
		return "", err
	}
	mounts, err := procfs.GetMounts()
	if err != nil {
		return "", err
	}
	dir, err := filepath.EvalSymlinks(os.TempDir())
	if err != nil {
		return "", err
	}
	var innermost procfs.MountInfo
	for _, m := range mounts {
		contains := strings.HasPrefix(dir+"/", strings.TrimSuffix(m.MountPoint, "/")+"/")
		if contains && len(m.MountPoint) >= len(innermost.MountPoint) {
			innermost = *m
		}
	}
	model := runtime.GOARCH
	if processors, _ := proc.CPUInfo(); len(processors) > 0 && processors[0].ModelName != "" {
		model = processors[0].ModelName
	}
	gigabytes := float64(*memory.MemTotal) / (1 << 20)
	return fmt.Sprintf("%d cores (%s), %.0f GB, %s", runtime.NumCPU(), model, gigabytes, innermost.FSType), nil
}
