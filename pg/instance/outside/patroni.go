package outside

import (
	"context"
	"encoding/json"
	"path/filepath"
	"strings"

	"github.com/prometheus/procfs"
	"go.yaml.in/yaml/v3"

	"github.com/ramhq/ram/pg/base/sysuser"
)

// patroniDynamic is a file that Patroni keeps in every data directory that it manages. It holds the cluster-wide
// dynamic configuration that Patroni last applied.
const patroniDynamic = "patroni.dynamic.json"

// findPatroni returns the Patroni process that manages dataDir or, failing that, one whose data directory cannot be
// determined.
func findPatroni(as sysuser.User, dataDir string) (found, unknown Manager) {
	text, exists, err := as.ReadFile(filepath.Join(dataDir, patroniDynamic))
	if err != nil || !exists {
		return Manager{}, Manager{}
	}
	for _, p := range processes() {
		if !p.isPatroni() {
			continue
		}
		managed := managedBy(as, p.pid)
		if managed == "" {
			unknown = Manager{Name: patroni, PID: p.pid}
			continue
		}
		if isSameDir(as, managed, dataDir) {
			var dynamic struct {
				Pause bool `json:"pause"`
			}
			_ = json.Unmarshal(text, &dynamic) // a malformed file counts as not paused
			return Manager{Name: patroni, PID: p.pid, Unit: unitOf(p.pid), Paused: dynamic.Pause}, Manager{}
		}
	}
	return Manager{}, unknown
}

func (p process) isPatroni() bool { return p.name == "patroni" || p.name == "patroni.py" }

// managedBy returns the data directory configured for a Patroni process, or an empty string if it cannot be read.
func managedBy(as sysuser.User, pid int) string {
	proc, err := procfs.NewProc(pid)
	if err != nil {
		return ""
	}
	if dir, set := lookupEnv(proc, "PATRONI_POSTGRESQL_DATA_DIR"); set {
		return dir
	}
	workingDir, _ := proc.Cwd()
	args, _ := proc.CmdLine()
	dir := ""
	// Any argument that is not an option may be the configuration. A later file overrides an earlier one.
	for i, arg := range args {
		if i == 0 || arg == "" || strings.HasPrefix(arg, "-") {
			continue
		}
		if !filepath.IsAbs(arg) {
			arg = filepath.Join(workingDir, arg)
		}
		for _, file := range configFiles(as, arg) {
			dir = dataDirIn(as, file, dir)
		}
	}
	return dir
}

// configFiles returns the files that Patroni reads when it is started with path: the file itself, or the YAML files in
// a directory.
func configFiles(as sysuser.User, path string) []string {
	entries, err := as.ReadDir(path)
	if err != nil {
		return []string{path}
	}
	var files []string
	for _, entry := range entries {
		if ext := filepath.Ext(entry.Name()); ext == ".yml" || ext == ".yaml" {
			files = append(files, filepath.Join(path, entry.Name()))
		}
	}
	return files
}

// dataDirIn returns the data directory set in a Patroni configuration file. If there is none, it returns fallback.
func dataDirIn(as sysuser.User, file, fallback string) string {
	text, _, err := as.ReadFile(file)
	var config struct {
		PostgreSQL struct {
			DataDir string `yaml:"data_dir"`
		} `yaml:"postgresql"`
	}
	if err != nil || yaml.Unmarshal(text, &config) != nil || config.PostgreSQL.DataDir == "" {
		return fallback
	}
	return config.PostgreSQL.DataDir
}

// stoppedPatroniBlocker returns the adoption blocker for a Patroni that is not running but would start at the next
// boot, or an empty string.
func stoppedPatroniBlocker(ctx context.Context, as sysuser.User, dataDir string) string {
	if _, err := as.Lstat(filepath.Join(dataDir, patroniDynamic)); err != nil {
		return ""
	}
	return enabledUnitBlocker(patroni, enabledUnit(ctx, "patroni*.service"))
}
