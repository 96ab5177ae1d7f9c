// Package ramdconf makes a spec from an INI file of the older ramd, the daemon of the same name that works with the extension
// pgraft. Its file describes one host and names the others. The spec describes all of them.
package ramdconf

import (
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"gopkg.in/ini.v1"

	"github.com/ramhq/ram/spec"
)

// hclBlock is how a spec begins.
var hclBlock = regexp.MustCompile(`(?m)^\s*(cluster|variable|locals)\b.*\{`)

// Is reports whether a file is one of the older ramd and no spec, by its name and its text.
func Is(path string, text []byte) bool {
	return slices.Contains([]string{".conf", ".ini"}, filepath.Ext(path)) && !hclBlock.Match(text)
}

// Import is what a file has become.
type Import struct {
	Spec *spec.Cluster
	// NodeID is the number of the host's own node; zero if the file does not say it.
	NodeID int
	// LogLevel and LogFile are flags of ramd start; empty if the file has none.
	LogLevel, LogFile string
	// Keys says of each key in the file what has become of it, in the order of the file.
	Keys []Key
}

// Key is one setting of the file. Its value may be a secret, and is left out.
type Key struct {
	Section string `json:"section,omitempty"`
	Name    string `json:"name"`
	// Used is set if the spec or ramd start has it now.
	Used bool `json:"used"`
	// Became says where the setting is now, or why nothing has it.
	Became string `json:"became"`
}

// String returns the key as people write it.
func (k Key) String() string {
	if k.Section == "" {
		return k.Name
	}
	return "[" + k.Section + "] " + k.Name
}

// LeftOut returns the keys whose settings the older ramd had, and nothing has now.
func (i Import) LeftOut() []string {
	var names []string
	for _, k := range i.Keys {
		if strings.HasPrefix(k.Became, leftOut) || k.Became == unknown {
			names = append(names, k.String())
		}
	}
	return names
}

const (
	leftOut = "left out"
	unknown = "unknown, left out"
)

// maxBytes is how long a file may be. The longest known one has 10 kB.
const maxBytes = 1 << 20

// Read makes a spec from the text of a file. version is the major version of PostgreSQL; with zero, it is that in the
// file's path of the programs, or the one that installed returns for the data directory, which may be empty.
func Read(text []byte, version int, installed func(dataDir string) int) (Import, error) {
	if len(text) > maxBytes {
		return Import{}, fmt.Errorf("the file has more than %d bytes, so it is not a ramd configuration file", maxBytes)
	}
	file, err := ini.LoadSources(ini.LoadOptions{
		InsensitiveSections: true, InsensitiveKeys: true, KeyValueDelimiters: "=",
		IgnoreContinuation: true, IgnoreInlineComment: true,
	}, text)
	if err != nil {
		return Import{}, fmt.Errorf("read the INI file: %w", err)
	}
	r := reading{older: older{version: version}}
	for _, section := range file.Sections() {
		for _, key := range section.Keys() {
			r.take(sectionName(section), key.Name(), strings.TrimSpace(key.Value()))
		}
	}
	if r.older.version == 0 && installed != nil {
		r.older.version = installed(r.older.dataDir)
	}
	if len(r.keys) == 0 {
		return Import{}, fmt.Errorf("the file has no settings")
	}
	cluster, err := r.older.spec()
	if err != nil {
		return Import{}, err
	}
	return Import{Spec: cluster, NodeID: r.older.nodeID, LogLevel: r.older.logLevel, LogFile: r.older.logFile, Keys: r.keys}, nil
}

// Alone returns the spec of a cluster with one node, as from a file that says nothing but where this host is. An empty name
// and a zero port stand for the defaults.
func Alone(name, host string, apiPort int) (*spec.Cluster, error) {
	alone := older{version: Installed(""), name: name, own: server{host: host}, apiPort: apiPort}
	if alone.version == 0 {
		return nil, errors.New("no PostgreSQL was found on this host: install it, or write a spec with bin_dir")
	}
	return alone.spec()
}

// sectionName returns the name of a section; empty for what is above the first one.
func sectionName(s *ini.Section) string {
	if strings.EqualFold(s.Name(), ini.DefaultSection) {
		return ""
	}
	return s.Name()
}

// reading is the file as far as it was read.
type reading struct {
	older older
	keys  []Key
}

// take uses one setting, and notes what became of it.
func (r *reading) take(section, name, value string) {
	k := Key{Section: section, Name: name}
	meaning, ok := meaningOf(section, name)
	switch {
	case !ok:
		k.Became = unknown
	case value == "":
		k.Became = "empty, left out"
	case meaning.use == nil:
		k.Became = meaning.became
	default:
		if problem := meaning.use(&r.older, value); problem != "" {
			k.Became = leftOut + ": " + problem
			break
		}
		k.Used, k.Became = true, meaning.became
	}
	r.keys = append(r.keys, k)
}
