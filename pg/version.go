package pg

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Version is the version of a PostgreSQL program. The zero Version is unknown.
type Version struct {
	Major int    // 15
	Minor int    // 18; zero for development and test versions
	Text  string // as PostgreSQL prints it, such as 15.18, 19devel or 18beta2
}

// String returns Text, or "unknown" for the zero Version.
func (v Version) String() string {
	if v.Text == "" {
		return "unknown"
	}
	return v.Text
}

// versionLine matches the --version output of PostgreSQL's programs. Distributions may add text after the number.
var versionLine = regexp.MustCompile(`^\S+ \([^()]*\) ((\d{1,4})(?:\.(\d{1,4}))?(?:\.\d+)*(?:devel|(?:alpha|beta|rc)\d+)?)(?:\s|$)`)

// ParseVersion parses the --version output of a PostgreSQL program, such as "postgres (PostgreSQL) 15.18 (Debian
// 15.18-0+deb12u1)". It returns an error for any other text.
func ParseVersion(text string) (Version, error) {
	m := versionLine.FindStringSubmatch(text)
	if m == nil {
		return Version{}, fmt.Errorf("%q is not the --version output of a PostgreSQL program; check bin_dir", text)
	}
	major, _ := strconv.Atoi(m[2])
	minor, _ := strconv.Atoi(m[3]) // zero if it is absent
	return Version{Major: major, Minor: minor, Text: m[1]}, nil
}

// BinaryVersions compares the binaries and libraries that a running server has loaded with the installed ones. A
// package upgrade replaces files on disk, but a server uses the old ones until it restarts.
type BinaryVersions struct {
	// Running and Installed are versions in the format of server_version, such as "15.18 (Debian 15.18-0+deb12u1)".
	// Installed is empty if there is no complete installation of the server's major version.
	Running   string `json:"running"`
	Installed string `json:"installed"`
	// Replaced lists the sorted names of the loaded files that have been replaced or removed on disk: "postgres", and
	// libraries such as "pg_stat_statements.so".
	Replaced []string `json:"replaced,omitempty"`
}

// CompareProgramsInterval is the interval at which a node refreshes its BinaryVersions.
const CompareProgramsInterval = 10 * time.Second

// Outdated reports whether a restart would load different files. It returns false for a nil receiver.
func (p *BinaryVersions) Outdated() bool { return p != nil && len(p.Replaced) > 0 }

// ServerReplaced reports whether the program postgres is among the replaced files. It returns false for a nil receiver.
func (p *BinaryVersions) ServerReplaced() bool {
	return p != nil && slices.Contains(p.Replaced, serverProgram)
}

// ReleaseOf returns the release number in a value of server_version, such as 15.18 for "15.18 (Debian
// 15.18-0+deb12u1)".
func ReleaseOf(version string) string {
	release, _, _ := strings.Cut(version, " ")
	return release
}

// String describes how a running server differs from the installation, such as "15.17 runs, 15.18 is installed". It is
// empty if there is no difference.
func (p *BinaryVersions) String() string {
	if !p.Outdated() {
		return ""
	}
	libraries := slices.DeleteFunc(slices.Clone(p.Replaced), func(name string) bool { return name == serverProgram })
	var parts []string
	if len(libraries) < len(p.Replaced) {
		parts = append(parts, p.compareVersions())
	}
	if len(libraries) > 0 {
		parts = append(parts, "the installed and loaded files of "+strings.Join(libraries, ", ")+" differ")
	}
	return strings.Join(parts, ", and ")
}

const serverProgram = "postgres"

func (p *BinaryVersions) compareVersions() string {
	running, installed := ReleaseOf(p.Running), ReleaseOf(p.Installed)
	switch {
	case p.Installed == "":
		return running + " runs, and is no longer installed"
	case p.Running == p.Installed:
		return running + " runs, and another build of it is installed"
	case running == installed: // only the distribution's part differs
		running, installed = p.Running, p.Installed
	}
	return running + " runs, " + installed + " is installed"
}
