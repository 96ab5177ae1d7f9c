package hostfile

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

// ownFormat matches the secrets of any ram cluster that have a format of their own: an API token with the fingerprint
// of its CA, a cluster key, and the age identity of a backup key or a cluster key.
var ownFormat = regexp.MustCompile(`\b[0-9a-f]{64}\.[0-9a-f]{32}\b|ram-cluster-key-\d+:|AGE-SECRET-KEY-`)

// lockFile exists in the directory of every ramd that has run.
const lockFile = "ramd.lock"

// IsOwnSecret reports whether text contains a secret of ram itself, which a spec must not use for anything else.
func (h Host) IsOwnSecret(text string) bool {
	return ownFormat.MatchString(text) || h.HasClusterSecret != nil && h.HasClusterSecret(text)
}

// CheckContent returns an error if a file that a spec refers to has a secret of ram itself. It judges the content, so a
// link or a copy makes no difference. The secrets of another ramd on this host are unknown, so all files in its
// directory are rejected.
func (h Host) CheckContent(name string, content []byte) error {
	if h.IsOwnSecret(string(content)) {
		return fmt.Errorf("%s contains one of ram's own secrets, which a spec cannot use: name a file with another secret", name)
	}
	real, err := resolve(name)
	if err != nil {
		return err
	}
	own, err := resolve(h.StateDir)
	if err != nil {
		return err
	}
	if strings.HasPrefix(real, own+string(filepath.Separator)) {
		return nil
	}
	for dir := filepath.Dir(real); dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err := os.Lstat(filepath.Join(dir, lockFile)); err == nil {
			return fmt.Errorf("%s is in the directory of another ramd, whose files a spec cannot use: name a file outside %s", name, dir)
		}
	}
	return nil
}
