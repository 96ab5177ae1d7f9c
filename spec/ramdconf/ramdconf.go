// Package ramdconf converts an INI configuration file of the legacy ramd, the daemon of the same name that works with
// the pgraft extension, into a spec. Such a file configures one host and lists the others; the spec describes all of
// them.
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

// hclBlock matches a top-level block of a spec.
var hclBlock = regexp.MustCompile(`(?m)^\s*(cluster|variable|locals)\b.*\{`)

// Is reports whether a file is a configuration file of the legacy ramd rather than a spec, judging by its name and
// content.
func Is(path string, text []byte) bool {
	return slices.Contains([]string{".conf", ".ini"}, filepath.Ext(path)) && !hclBlock.Match(text)
}

// Import is the result of converting a file.
type Import struct {
	Spec *spec.Cluster
	// NodeID is the ID of the host's own node, or zero if the file does not set it.
	NodeID int
	// LogLevel and LogFile are values for the flags of ramd start; empty if the file does not set them.
	LogLevel, LogFile string
	// Keys describes how each key was converted, in file order.
	Keys []Key
}

// Key is one setting of the file. Its value is omitted, because it may be a secret.
type Key struct {
	Section string `json:"section,omitempty"`
	Name    string `json:"name"`
	// Used is set if the setting was converted to a spec attribute or a flag of ramd start.
	Used bool `json:"used"`
	// Equivalent names the equivalent of the setting, or explains why there is none.
	Equivalent string `json:"equivalent"`
}

// String returns "[section] name", or only the name for a key outside any section.
func (k Key) String() string {
	if k.Section == "" {
		return k.Name
	}
	return "[" + k.Section + "] " + k.Name
}

// LeftOut returns the keys that were dropped because they are unknown, invalid or have no equivalent.
func (i Import) LeftOut() []string {
	var names []string
	for _, k := range i.Keys {
		if strings.HasPrefix(k.Equivalent, leftOut) || k.Equivalent == unknown {
			names = append(names, k.String())
		}
	}
	return names
}

const (
	leftOut = "left out"
	unknown = "unknown, left out"
)

// maxBytes limits the size of a file. The largest known one is 10 kB.
const maxBytes = 1 << 20

// Read converts the text of a file into a spec for the given major version of PostgreSQL. If version is zero, it is
// taken from the path of the binaries in the file, or else from installed, which is called with the data directory
// (possibly empty).
//
// Read returns an error if the file is too large, malformed or empty, or if the version cannot be determined.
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
	settings := legacyConfig{version: version, numbered: map[int]server{}}
	var keys []Key
	for _, section := range file.Sections() {
		for _, key := range section.Keys() {
			keys = append(keys, settings.convert(sectionName(section), key.Name(), strings.TrimSpace(key.Value())))
		}
	}
	if settings.version == 0 && installed != nil {
		settings.version = installed(settings.dataDir)
	}
	if len(keys) == 0 {
		return Import{}, errors.New("the file has no settings")
	}
	cluster, err := settings.spec()
	if err != nil {
		return Import{}, err
	}
	return Import{Spec: cluster, NodeID: settings.nodeID, LogLevel: settings.logLevel, LogFile: settings.logFile, Keys: keys}, nil
}

// SingleNode returns the spec of a single-node cluster on host. An empty name and a zero port select the defaults. It
// returns an error if PostgreSQL is not installed.
func SingleNode(name, host string, apiPort int) (*spec.Cluster, error) {
	config := legacyConfig{version: Installed(""), name: name, own: server{host: host}, apiPort: apiPort}
	if config.version == 0 {
		return nil, errors.New("no PostgreSQL was found on this host: install it, or write a spec with bin_dir")
	}
	return config.spec()
}

// sectionName returns the name of a section, or "" for the keys before the first section.
func sectionName(s *ini.Section) string {
	if strings.EqualFold(s.Name(), ini.DefaultSection) {
		return ""
	}
	return s.Name()
}

// convert stores one setting and returns the outcome.
func (o *legacyConfig) convert(section, name, value string) Key {
	k := Key{Section: section, Name: name}
	conversion, ok := conversionOf(section, name)
	switch {
	case !ok:
		k.Equivalent = unknown
	case value == "":
		k.Equivalent = "empty, left out"
	case conversion.apply == nil:
		k.Equivalent = conversion.equivalent
	default:
		if problem := conversion.apply(o, value); problem != "" {
			k.Equivalent = leftOut + ": " + problem
			break
		}
		k.Used, k.Equivalent = true, conversion.equivalent
	}
	return k
}
