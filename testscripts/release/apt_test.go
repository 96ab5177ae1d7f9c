package release

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// run returns the combined output of a command, with variables added to its environment.
func run(dir string, env []string, args ...string) (string, error) {
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), append(env, "LC_ALL=C")...)
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func writeFile(t *testing.T, path, content string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(content), 0o644); err != nil {
		t.Fatal(err)
	}
}

func readFile(t *testing.T, path string) string {
	t.Helper()
	content, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(content)
}

// writePackages writes empty packages for two architectures to dir.
func writePackages(t *testing.T, dir, version string) {
	t.Helper()
	for _, architecture := range []string{"amd64", "arm64"} {
		source := t.TempDir()
		writeFile(t, source+"/DEBIAN/control", fmt.Sprintf(
			"Package: ram\nVersion: %s\nArchitecture: %s\nMaintainer: ann\nDescription: test\n", version, architecture))
		if err := os.Chmod(source+"/DEBIAN", 0o755); err != nil { // dpkg-deb rejects the result of a strict umask
			t.Fatal(err)
		}
		if out, err := run("", nil, "dpkg-deb", "--build", source, dir); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
	}
}

// download has apt fetch the package ram from a repository, as a host that trusts only the given key. It returns the
// name of the file, or an error with apt's output. It uses none of this machine's configuration.
func download(t *testing.T, url, key, architecture string) (string, error) {
	t.Helper()
	root := t.TempDir()
	writeFile(t, root+"/ram.asc", key)
	writeFile(t, root+"/etc/apt/sources.list", fmt.Sprintf("deb [signed-by=%s/ram.asc] %s stable main\n", root, url))
	writeFile(t, root+"/var/lib/dpkg/status", "")
	writeFile(t, root+"/var/lib/apt/lists/lock", "")
	writeFile(t, root+"/apt.conf", fmt.Sprintf(`Dir "%s"; Dir::State::status "%[1]s/var/lib/dpkg/status";
		APT::Architecture "%s"; APT::Architectures "%[2]s"; APT::Sandbox::User "root"; Acquire::http::Proxy "DIRECT";
		Dir::Cache::pkgcache ""; Dir::Cache::srcpkgcache "";`, root, architecture))
	for _, command := range []string{"apt-get update", "apt-get download ram"} {
		if out, err := run(root, []string{"APT_CONFIG=" + root + "/apt.conf"}, strings.Fields(command)...); err != nil {
			return "", fmt.Errorf("%s: %w\n%s", command, err, out)
		}
	}
	files, _ := filepath.Glob(root + "/*.deb")
	if len(files) != 1 {
		t.Fatalf("apt has downloaded %v", files)
	}
	return filepath.Base(files[0]), nil
}

func TestAptRepository(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	for _, program := range []string{"apt-ftparchive", "gpg"} {
		if _, err := exec.LookPath(program); err != nil {
			t.Skip(err)
		}
	}
	packages, config := t.TempDir(), t.TempDir()
	build := func(config, key string) (string, error) {
		env := []string{"XDG_CONFIG_HOME=" + config, "GNUPGHOME=" + config, "APT_KEY=" + key}
		return run("", env, "../../cmd/packages/apt-repository.sh", packages)
	}
	mustBuild := func(config, key string) string {
		out, err := build(config, key)
		if err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		return out
	}
	server := httptest.NewServer(http.FileServer(http.Dir(packages + "/apt")))
	defer server.Close()

	writePackages(t, packages, "0.2.0~dev.1")
	secretKey := config + "/ram/apt-key.asc"
	if out := mustBuild(config, ""); !strings.Contains(out, "generated the signing key "+secretKey) {
		t.Errorf("the output does not name the new key:\n%s", out)
	}
	if info, err := os.Stat(secretKey); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("the secret key is not private: %v, %v", info, err)
	}
	trusted := readFile(t, packages+"/apt/ram.asc")
	checkDownload := func(situation, architecture, version string) {
		want := fmt.Sprintf("ram_%s_%s.deb", version, architecture)
		if got, err := download(t, server.URL, trusted, architecture); got != want {
			t.Errorf("%s: got %q, want %q: %v", situation, got, want, err)
		}
	}
	checkRejection := func(situation, because string) {
		if _, err := download(t, server.URL, trusted, "amd64"); err == nil || !strings.Contains(err.Error(), because) {
			t.Errorf("%s: got %v, want an error with %q", situation, err, because)
		}
	}
	checkDownload("the first build", "amd64", "0.2.0~dev.1")
	checkDownload("the first build", "arm64", "0.2.0~dev.1")

	writePackages(t, packages, "0.2.0")
	mustBuild(config, "")
	checkDownload("a later build", "amd64", "0.2.0")

	mustBuild(t.TempDir(), secretKey)
	checkDownload("a key in APT_KEY", "amd64", "0.2.0")

	served := packages + "/apt/pool/ram_0.2.0_amd64.deb"
	writeFile(t, served, "?"+readFile(t, served)[1:])
	checkRejection("a modified package", "Hash Sum mismatch")

	mustBuild(t.TempDir(), "")
	checkRejection("another key", "is not signed")

	if out, err := build(t.TempDir(), packages+"/apt/ram.asc"); err == nil || !strings.Contains(out, "not a secret key") {
		t.Errorf("a public key in APT_KEY: %v\n%s", err, out)
	}
}
