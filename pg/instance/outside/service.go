package outside

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/ramhq/ram/pg/base/sysuser"
)

// DebianCluster is a server managed by Debian's postgresql-common tools. The zero value means none.
type DebianCluster struct {
	Version string `json:"version,omitempty"`
	Name    string `json:"name,omitempty"`
}

var debianConf = regexp.MustCompile(`^/etc/postgresql/([^/]+)/([^/]+)/postgresql\.conf$`)

// DebianClusterOf returns the Debian cluster with the given config_file setting, or the zero value if the path does not
// follow Debian's layout.
func DebianClusterOf(configFile string) DebianCluster {
	if m := debianConf.FindStringSubmatch(configFile); m != nil {
		return DebianCluster{Version: m[1], Name: m[2]}
	}
	return DebianCluster{}
}

// Unit returns the name of the cluster's systemd service.
func (c DebianCluster) Unit() string { return "postgresql@" + c.Version + "-" + c.Name + ".service" }

// StartConf returns the path of start.conf, which controls whether the server is started at boot.
func (c DebianCluster) StartConf() string {
	return filepath.Join("/etc/postgresql", c.Version, c.Name, "start.conf")
}

// StartsAtBoot reports whether the host starts the server at boot.
func (c DebianCluster) StartsAtBoot(as sysuser.User) bool {
	text, _, err := as.ReadFile(c.StartConf())
	return err == nil && withStart(string(text), "auto", "disabled") != string(text)
}

// pgCtlClusterTimeout is longer than the minute for which pg_ctl waits for a start.
const pgCtlClusterTimeout = 5 * time.Minute

// Start starts the server with pg_ctlcluster and returns control of it to the host: it calls Enable, and removes the
// drop-in file that prevented systemd from stopping the server. An error includes the output of the failed command.
func (c DebianCluster) Start(ctx context.Context, as sysuser.User) error {
	if err := c.Enable(as); err != nil {
		return err
	}
	if err := c.removeDropIn(ctx); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, pgCtlClusterTimeout)
	defer cancel()
	start := exec.CommandContext(ctx, "pg_ctlcluster", c.Version, c.Name, "start")
	start.Dir = "/"
	if out, err := runToFile(start); err != nil {
		return fmt.Errorf("%s: %w: %s", strings.Join(start.Args, " "), err, out)
	}
	return nil
}

// Disable prevents the host from starting the server at boot while ram manages it. It does nothing for the zero
// DebianCluster, and returns an error if start.conf cannot be updated.
func (c DebianCluster) Disable(as sysuser.User) error {
	return c.changeStartConf(as, "auto", "disabled")
}

// Enable undoes Disable.
func (c DebianCluster) Enable(as sysuser.User) error {
	return c.changeStartConf(as, "disabled", "auto")
}

func (c DebianCluster) changeStartConf(as sysuser.User, from, to string) error {
	if c == (DebianCluster{}) {
		return nil
	}
	conf := c.StartConf()
	text, exists, err := as.ReadFile(conf)
	next := withStart(string(text), from, to)
	if err != nil || !exists || next == string(text) {
		return err
	}
	if err := as.WriteFile(conf, []byte(next)); err != nil {
		return err
	}
	return as.Chmod(conf, 0o644) // Debian's tools read it as any user
}

// removeDropIn removes the drop-in file that prevented systemd from stopping the server while ram managed it.
func (c DebianCluster) removeDropIn(ctx context.Context) error {
	err := os.Remove(dropIn(c.Unit()))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if out, err := systemctl(ctx, "daemon-reload"); err != nil {
		return fmt.Errorf("systemctl daemon-reload: %w: %s", err, strings.TrimSpace(out))
	}
	return nil
}

// withStart returns the text of start.conf with the start mode changed from one value to another.
func withStart(text, from, to string) string {
	lines := strings.SplitAfter(text, "\n")
	for i, line := range lines {
		word, comment, _ := strings.Cut(line, "#")
		if strings.TrimSpace(word) == from {
			lines[i] = strings.Replace(word, from, to, 1)
			if comment != "" {
				lines[i] += "#" + comment
			}
		}
	}
	return strings.Join(lines, "")
}

// runToFile runs a command with its output in a temporary file. The command leaves a server running that inherits the
// output, so a pipe would never be closed.
func runToFile(cmd *exec.Cmd) (output string, err error) {
	f, err := os.CreateTemp("", "ramd-")
	if err != nil {
		return "", err
	}
	defer os.Remove(f.Name())
	defer f.Close()
	cmd.Stdout, cmd.Stderr = f, f
	err = cmd.Run()
	text, _ := os.ReadFile(f.Name())
	return strings.TrimSpace(string(text)), err
}
