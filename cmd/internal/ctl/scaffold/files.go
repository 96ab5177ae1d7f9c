package scaffold

import (
	"bytes"
	"crypto/rand"
	"embed"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"text/template"

	"github.com/hashicorp/hcl/v2/hclwrite"
	"github.com/zclconf/go-cty/cty"

	"github.com/ramhq/ram/examples"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/hclspec"
)

//go:embed templates
var templates embed.FS

// file is one file that init writes.
type file struct {
	// path is relative to the directory, with slashes.
	path    string
	mode    fs.FileMode
	content []byte
}

// Paths within the directory. The templates and the role's defaults name them too.
const (
	playbookFile     = "playbook.yml"
	roleDefaultsFile = "roles/ram/defaults/main.yml"
	packagesDir      = "packages"
	secretsDir       = "secrets"
)

// layout has the paths of one cluster. All but HostSecrets are within the directory.
type layout struct {
	Inventory, Environment string
	// Client is the directory in which the playbook saves the connection string.
	Client string
	// HostSecrets is the directory of the passwords and the backup key on the hosts.
	HostSecrets string
}

// IsAdded reports whether the cluster joins others in the directory.
func (o options) IsAdded() bool { return o.directory.hasPlaybook }

// Paths returns the role's default paths for the first cluster, and paths with the cluster's name for a later one.
func (o options) Paths() layout {
	if !o.IsAdded() {
		return layout{
			Inventory: "inventory.yml", Environment: path.Join(secretsDir, "environment.yml"),
			Client: secretsDir, HostSecrets: "/etc/ram",
		}
	}
	return layout{
		Inventory: "inventory-" + o.Name + ".yml", Environment: path.Join(secretsDir, "environment-"+o.Name+".yml"),
		Client: path.Join(secretsDir, o.Name, "client"), HostSecrets: path.Join("/etc/ram", o.Name),
	}
}

func (o options) specFile() string { return o.Name + ".hcl" }

// render executes a template. Its delimiters are << and >>, because Ansible and GitHub use braces themselves.
func (o options) render(name string) ([]byte, error) {
	quoting := template.FuncMap{
		"hcl":  func(text string) string { return string(hclwrite.TokensForValue(cty.StringVal(text)).Bytes()) },
		"yaml": strconv.Quote, // YAML's double-quoted style has Go's escape sequences
	}
	t, err := template.New(name).Delims("<<", ">>").Funcs(quoting).ParseFS(templates, "templates/"+name)
	if err != nil {
		return nil, err
	}
	var text bytes.Buffer
	err = t.Execute(&text, o)
	return text.Bytes(), err
}

// generatedSpec is a valid spec.
type generatedSpec struct {
	text     []byte // formatted
	cluster  *spec.Cluster
	warnings hclspec.Diagnostics
}

// spec generates the spec. If it is invalid, the error is its first problem, without a position.
func (o options) spec() (generatedSpec, error) {
	text, err := o.render("spec.hcl.tmpl")
	if err != nil {
		return generatedSpec{}, err
	}
	text, err = hclspec.Format(o.specFile(), text)
	if err != nil {
		return generatedSpec{}, err
	}
	cluster, diagnostics := hclspec.Parse([]hclspec.Source{{Name: o.specFile(), Text: text}}, hclspec.Options{})
	for _, d := range diagnostics {
		if d.Severity == spec.SeverityError {
			return generatedSpec{}, errors.New(strings.TrimSuffix(d.Summary+"; "+d.Detail, "; "))
		}
	}
	return generatedSpec{text: text, cluster: cluster, warnings: diagnostics}, nil
}

// templated is a file whose content comes from a template.
type templated struct {
	path, template string
	mode           fs.FileMode
}

func (o options) renderAll(list ...templated) ([]file, error) {
	var files []file
	for _, t := range list {
		content, err := o.render(t.template)
		if err != nil {
			return nil, err
		}
		files = append(files, file{t.path, t.mode, content})
	}
	return files, nil
}

// clusterFiles returns the files that each cluster has: the inventory, the environment, the spec, and a new password.
func (o options) clusterFiles(s generatedSpec) ([]file, error) {
	files, err := o.renderAll(
		templated{o.Paths().Inventory, "inventory.yml.tmpl", 0o644},
		templated{o.Paths().Environment, "environment.yml.tmpl", 0o600},
	)
	return append(files,
		file{o.specFile(), 0o644, s.text},
		file{path.Join(secretsDir, o.Name, "app.password"), 0o600, []byte(rand.Text() + "\n")},
	), err
}

// commonFiles returns the files that all clusters of a directory share. version is that of ramctrl.
func commonFiles(version string) ([]file, error) {
	files, err := options{}.renderAll(
		templated{".gitignore", "gitignore.tmpl", 0o644}, // first, so that no secret is ever written without it
		templated{".github/workflows/plan.yml", "plan.yml.tmpl", 0o644},
	)
	if err != nil {
		return nil, err
	}
	// The embedded examples are copied without their top directories.
	err = fs.WalkDir(examples.Files, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		content, err := examples.Files.ReadFile(name)
		_, withinExample, _ := strings.Cut(name, "/")
		copied := file{withinExample, 0o644, content}
		if path.Ext(name) == ".sh" {
			copied.mode = 0o755
		}
		if withinExample == "install-ramctrl.sh" {
			copied.content = pinRevision(content, version)
		}
		files = append(files, copied)
		return err
	})
	return files, err
}

var releaseVersion = regexp.MustCompile(`^v\d+\.\d+\.\d+$`)

// pinRevision makes install-ramctrl.sh build the given version, if that is a release. The commit of any other build may
// not be published.
func pinRevision(script []byte, version string) []byte {
	if !releaseVersion.MatchString(version) {
		return script
	}
	return bytes.Replace(script, []byte("\nrevision=main\n"), []byte("\nrevision="+version+"\n"), 1)
}

// packageFiles returns copies of ram's deb packages in dir. It returns none if dir has none, or does not exist.
func packageFiles(dir string) ([]file, error) {
	names, err := fs.Glob(os.DirFS(dir), "ram_*.deb")
	if err != nil {
		return nil, err
	}
	var files []file
	for _, name := range names {
		content, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil {
			return nil, err
		}
		files = append(files, file{path.Join(packagesDir, name), 0o644, content})
	}
	return files, nil
}

// checkAbsent returns an error if any of the files exists in dir, or if that cannot be determined.
func checkAbsent(dir string, files []file) error {
	for _, f := range files {
		target := filepath.Join(dir, f.path)
		_, err := os.Lstat(target)
		switch {
		case err == nil:
			return fmt.Errorf("%s already exists, so nothing was written: choose another directory", target)
		case !errors.Is(err, fs.ErrNotExist):
			return fmt.Errorf("nothing was written: %w", err)
		}
	}
	return nil
}

// writeAll creates the files in dir, and overwrites none. After an error it removes those that it has created, so that
// the command can be repeated.
func writeAll(dir string, files []file) error {
	if err := checkAbsent(dir, files); err != nil {
		return err
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	for i, f := range files {
		if err := f.create(dir); err != nil {
			for _, created := range files[:i] {
				err = errors.Join(err, os.Remove(filepath.Join(dir, created.path)))
			}
			return fmt.Errorf("could not write the files: %w", err)
		}
	}
	return nil
}

// create writes a new file below dir. It leaves no partial file after an error.
func (f file) create(dir string) error {
	target := filepath.Join(dir, f.path)
	dirMode := fs.FileMode(0o755)
	if strings.HasPrefix(f.path, secretsDir+"/") {
		dirMode = 0o700
	}
	if err := os.MkdirAll(filepath.Dir(target), dirMode); err != nil {
		return err
	}
	out, err := os.OpenFile(target, os.O_WRONLY|os.O_CREATE|os.O_EXCL, f.mode)
	if err != nil {
		return err
	}
	_, err = out.Write(f.content)
	if err = errors.Join(err, out.Close()); err != nil {
		return errors.Join(err, os.Remove(target))
	}
	return nil
}
