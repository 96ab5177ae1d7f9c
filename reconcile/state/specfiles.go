package state

import (
	"bytes"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"maps"
	"path"
	"reflect"
	"slices"

	"github.com/ramhq/ram/spec"
)

// SpecFile is a file that the spec expects on several hosts.
type SpecFile struct {
	Path string
	Kind spec.FileKind
	// Use is the first attribute that names the file, such as "password_file of role app".
	Use string
}

// SpecFilesOf returns the files that the spec expects on the host of a node, each path once.
func SpecFilesOf(c *spec.Cluster, n spec.Node) (files []SpecFile) {
	seen := map[string]bool{}
	for _, r := range c.References() {
		name := r.FileOn(n)
		if !path.IsAbs(name) {
			continue // a relative path is in the data directory, and arrives with a clone
		}
		if !seen[name] {
			files = append(files, SpecFile{Path: name, Kind: r.File, Use: r.String()})
			seen[name] = true
		}
	}
	return files
}

// FileVersion identifies the content of a file. It is empty for a file that is missing or unusable.
type FileVersion string

// FileVersion returns the version of a file with the given content, in which trailing line ends do not count. It is a
// MAC, so that a guess of the content cannot be tested without the cluster's secrets. Its key is the cluster's first
// password key, so that a rotation does not make an outdated copy of a file appear as a later version.
func (s Secrets) FileVersion(name string, content []byte) FileVersion {
	mac := hmac.New(sha256.New, []byte(s.PasswordKeys()[0]))
	mac.Write([]byte("ram: version of the file " + name + "\x00"))
	mac.Write(bytes.TrimRight(content, "\r\n"))
	return FileVersion(hex.EncodeToString(mac.Sum(nil)[:8]))
}

// PasswordFiles has the versions of the password files of roles, by path. A primary sets a password only from the
// current version. Otherwise a failover to a host that has missed a change of the file would restore the old password.
type PasswordFiles map[string]PasswordFile

// PasswordFile orders the versions of one file without comparing the clocks of hosts.
type PasswordFile struct {
	Current FileVersion `json:"current"`
	// Retired has the latest versions that were current before, oldest first.
	Retired []FileVersion `json:"retired,omitempty"`
	// Baselines has, by node, the first version that the node has reported since Current became current. Once the node
	// reports Current, that becomes its baseline. A version that differs from the baseline was therefore written later.
	Baselines map[string]FileVersion `json:"baselines,omitempty"`
}

// maxRetiredVersions limits PasswordFile.Retired.
const maxRetiredVersions = 20

// Permits reports whether a password may be set from a version of a file. Any version of a new file may.
func (files PasswordFiles) Permits(name string, version FileVersion) bool {
	file, isKnown := files[name]
	return !isKnown || file.Current == version
}

// PasswordFileChange returns the value that Record.PasswordFiles should have, or nil if it has that value.
func PasswordFileChange(rec *Record, obs Observed) *PasswordFiles {
	next := NextPasswordFiles(rec, obs)
	if len(next) == 0 && len(rec.PasswordFiles) == 0 {
		return nil // reflect.DeepEqual distinguishes an empty map from nil
	}
	if reflect.DeepEqual(next, rec.PasswordFiles) {
		return nil
	}
	return &next
}

// NextPasswordFiles returns Record.PasswordFiles after the latest reports. The cluster must have a spec. For the
// password file of each role, it determines which content is the current one. A file is omitted until the primary has
// reported a version of it.
func NextPasswordFiles(rec *Record, obs Observed) PasswordFiles {
	next := PasswordFiles{}
	for _, r := range rec.Spec.Roles {
		if r.PasswordFile == "" || r.Ensure == spec.Absent {
			continue
		}
		// reported has every data node. Its version is empty if that is unknown.
		reported := map[string]FileVersion{}
		for _, n := range rec.Spec.Nodes {
			switch view := obs.Nodes[n.Name]; {
			case n.HasData() && view.Reachable:
				reported[n.Name] = view.Report.Files[r.PasswordFile]
			case n.HasData():
				reported[n.Name] = ""
			}
		}
		if file := rec.PasswordFiles[r.PasswordFile].after(reported, reported[rec.Primary]); file.Current != "" {
			next[r.PasswordFile] = file
		}
	}
	return next
}

// after returns f updated with the version of the file that each data node reports, which is empty if it is unknown.
// onPrimary is the primary's entry. Only the primary's version can become the current one, and only if it is known to
// be later: a new primary may have missed a change of the file.
func (f PasswordFile) after(reported map[string]FileVersion, onPrimary FileVersion) PasswordFile {
	primaryHasAnother := onPrimary != "" && onPrimary != f.Current
	if primaryHasAnother && f.isSucceededBy(onPrimary, reported) {
		retired := slices.DeleteFunc(slices.Clone(f.Retired), func(v FileVersion) bool { return v == onPrimary })
		if f.Current != "" {
			retired = appendBounded(retired, maxRetiredVersions, f.Current)
		}
		f = PasswordFile{Current: onPrimary, Retired: retired}
	}
	// A node's baseline is the first version that it reports, and is replaced only by the current one. Any other
	// version that the node reports afterwards is therefore known to have been written later.
	baselines := map[string]FileVersion{}
	for node, version := range reported {
		if f.Baselines[node] == "" || version == f.Current {
			baselines[node] = version
		} else {
			baselines[node] = f.Baselines[node]
		}
	}
	maps.DeleteFunc(baselines, func(_ string, version FileVersion) bool { return version == "" })
	f.Baselines = baselines
	if len(baselines) == 0 {
		f.Baselines = nil // as after decoding
	}
	return f
}

// isSucceededBy reports whether candidate, a version of the password file, is known to be later than the current one.
// reported has the version on each data node.
func (f PasswordFile) isSucceededBy(candidate FileVersion, reported map[string]FileVersion) bool {
	if f.Current == "" {
		return true // the file is new
	}
	if !f.wasWrittenLater(candidate, reported) {
		return false
	}
	if slices.Contains(f.Retired, candidate) {
		// A single host can return to an old file by accident, as when it is restored from a snapshot. The return is
		// deliberate only if no host disagrees.
		return !f.isDisputed(candidate, reported)
	}
	return true
}

// wasWrittenLater reports whether the file on some node has changed to candidate after the current version became
// current. A node's baseline is the version that it had before such a change.
func (f PasswordFile) wasWrittenLater(candidate FileVersion, reported map[string]FileVersion) bool {
	for node, version := range reported {
		baseline := f.Baselines[node]
		if baseline == "" {
			continue // the node's first version may have any age
		}
		if version == candidate && baseline != candidate {
			return true
		}
	}
	return false
}

// isDisputed reports whether a node has another version than candidate, or may still have the current one.
func (f PasswordFile) isDisputed(candidate FileVersion, reported map[string]FileVersion) bool {
	for node, version := range reported {
		if version != "" && version != candidate {
			return true
		}
		// The node's version is unknown now, and was the current one when the node last reported it.
		if version == "" && f.Baselines[node] == f.Current {
			return true
		}
	}
	return false
}

// RepositoryNotShared is the code of a repository whose directory differs from that of the primary.
const RepositoryNotShared ConditionCode = "repository_not_shared"
