package ramdconf

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// Installed returns the PostgreSQL major version of dataDir, or else the newest version installed on this host, or zero
// if there is none.
func Installed(dataDir string) int {
	if dataDir != "" {
		if text, err := os.ReadFile(filepath.Join(dataDir, "PG_VERSION")); err == nil {
			if major, err := strconv.Atoi(strings.TrimSpace(string(text))); err == nil {
				return major
			}
		}
	}
	return newest("/usr/lib/postgresql/*/bin/postgres", "/usr/pgsql-*/bin/postgres")
}

// newest returns the highest version in the directory names of the binaries that match the patterns.
func newest(patterns ...string) int {
	found := 0
	for _, pattern := range patterns {
		programs, _ := filepath.Glob(pattern)
		for _, program := range programs {
			name := filepath.Base(filepath.Dir(filepath.Dir(program)))
			if major, err := strconv.Atoi(name[strings.LastIndexByte(name, '-')+1:]); err == nil {
				found = max(found, major)
			}
		}
	}
	return found
}
