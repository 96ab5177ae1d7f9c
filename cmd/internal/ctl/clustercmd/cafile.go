package clustercmd

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"

	"github.com/google/renameio/v2"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/spec"
)

// clientCAFile returns the path of the CA certificate for a connection string, or "" if the servers cannot be verified.
// If this machine lacks the file, the string still names it, so that a client fails instead of accepting any server.
// clientCAFile warns in both cases, unless the spec disables TLS. It returns the errors of serverCAFile.
func (a app) clientCAFile(cluster api.SpecResponse) (string, error) {
	c := cluster.Spec
	switch {
	case cluster.TLS:
	case c.Postgres.TLS == spec.TLSOff:
		return "", nil
	case c.ManagesTLS():
		a.Warn("With this string, clients do not verify the server's identity, because some servers have no certificate yet. " +
			"Get another one with ramctrl connect dsn when the cluster has converged.")
		return "", nil
	default:
		a.Warn("With this string, clients do not verify the server's identity. Set tls_ca_file in the spec to the CA of " +
			"your certificates, and get another one with ramctrl connect dsn.")
		return "", nil
	}
	path, exists, err := a.serverCAFile(cluster)
	if err == nil && !exists {
		a.Warn("Clients verify the servers with %s, which this machine lacks. %s", path, copyAdvice(c))
	}
	return path, err
}

// copyAdvice returns a sentence on how to obtain a CA certificate that the cluster has not sent.
func copyAdvice(c *spec.Cluster) string {
	if c.Postgres.TLSCAFile != "" {
		return "Copy that file from a node."
	}
	return "Copy ca.crt from a ramd data directory to that path."
}

// serverCAFile returns the path of the file with which clients verify the servers of a cluster that has TLS, and whether
// that file exists. It saves the certificate that the cluster has sent, unless the token's directory has the same one.
// It returns an error if the user's configuration directory is needed, but is unknown or cannot be written.
func (a app) serverCAFile(cluster api.SpecResponse) (path string, exists bool, err error) {
	if own := cluster.Spec.Postgres.TLSCAFile; own != "" {
		return own, isFile(own), nil
	}
	besideToken := a.CAFile()
	if cluster.CA == "" { // ramd is older, or no cluster was contacted
		if besideToken != "" {
			return besideToken, isFile(besideToken), nil
		}
		path, err = a.configFile(cluster.Spec.Name + "-ca.crt")
		return path, isFile(path), err
	}
	// The file beside the token may be outdated, belong to another cluster, or come from a commit.
	if hasContent(besideToken, cluster.CA) {
		return besideToken, true, nil
	}
	// With the digest in its name, the file of one cluster never replaces that of another with the same name.
	digest := sha256.Sum256([]byte(cluster.CA))
	path, err = a.configFile(fmt.Sprintf("%s-ca-%x.crt", cluster.Spec.Name, digest[:8]))
	if err != nil {
		return "", false, err
	}
	if hasContent(path, cluster.CA) {
		return path, true, nil
	}
	if err := savePublic(path, cluster.CA); err != nil {
		return "", false, fmt.Errorf("could not save the cluster's CA certificate: %w; "+
			"set XDG_CONFIG_HOME to a writable directory", err)
	}
	return path, true, nil
}

// configFile returns the path of a file in ramctrl's configuration directory. Unlike that of os.UserConfigDir on macOS,
// the directory's name has no space, which some drivers do not accept in a connection string.
func (a app) configFile(name string) (string, error) {
	dir := a.Sys.Env("XDG_CONFIG_HOME")
	if !filepath.IsAbs(dir) {
		dir = filepath.Join(a.Sys.Env("HOME"), ".config")
	}
	if !filepath.IsAbs(dir) {
		return "", errors.New("there is no directory for the cluster's CA certificate: set HOME or XDG_CONFIG_HOME")
	}
	return filepath.Join(dir, "ram", url.PathEscape(name)), nil
}

// savePublic atomically writes a file that has no secret, and creates its directory.
func savePublic(path, text string) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	return renameio.WriteFile(path, []byte(text), 0o644)
}

func isFile(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode().IsRegular()
}

// hasContent reports whether a file has a text, apart from white space at either end.
func hasContent(path, text string) bool {
	if !isFile(path) {
		return false
	}
	content, err := os.ReadFile(path)
	return err == nil && bytes.Equal(bytes.TrimSpace(content), bytes.TrimSpace([]byte(text)))
}
