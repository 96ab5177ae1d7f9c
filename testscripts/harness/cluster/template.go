package cluster

import (
	"io/fs"
	"os"
	"path/filepath"
)

// linkTemplateBinDir creates a bin_dir in dir whose entries are links to the installed PostgreSQL programs. The
// exception is initdb, which links to dir/initdb. That program is built from testscripts/harness/cluster/initdb, and copies a
// template data directory. If dir has no initdb, linkTemplateBinDir returns the installed bin_dir.
func linkTemplateBinDir(dir string) (string, error) {
	server, err := Program("postgres")
	if err != nil {
		return "", err
	}
	if server, err = filepath.EvalSymlinks(server); err != nil {
		return "", err
	}
	installed, bin := filepath.Dir(server), filepath.Join(dir, "bin")
	if _, err := os.Stat(filepath.Join(dir, "initdb")); err != nil {
		return installed, nil
	}
	templates := filepath.Join(bin, "templates")
	if err := os.MkdirAll(templates, 0o755); err != nil {
		return "", err
	}
	if err := os.Chmod(templates, fs.ModeSticky|0o777); err != nil { // for PostgreSQL's user
		return "", err
	}
	programs, err := os.ReadDir(installed)
	if err != nil {
		return "", err
	}
	for _, p := range programs {
		target := filepath.Join(installed, p.Name())
		if p.Name() == "initdb" {
			target = filepath.Join(dir, "initdb")
		}
		if err := os.Symlink(target, filepath.Join(bin, p.Name())); err != nil {
			return "", err
		}
	}
	return bin, nil
}

// TemplateBinDir returns the bin_dir that a Spec has unless it sets Initdb. Its initdb copies a template, which is
// faster. It is for tests that write their own spec.
func (c *Cluster) TemplateBinDir() string { return shared.binDir }
