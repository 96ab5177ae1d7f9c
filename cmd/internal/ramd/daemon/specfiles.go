package daemon

import (
	"context"
	"os"
	"time"

	"github.com/ramhq/ram/cmd/internal/base/password"
	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/pg/base/secretfile"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/hostfile"
)

// specFilesInterval is how often watchSpecFiles reads the files.
const specFilesInterval = 2 * time.Second

// watchSpecFiles determines state.Report.Files until ctx is done. It has its own loop, because a spec can name a file
// system that hangs.
func (m *membership) watchSpecFiles(ctx context.Context) error {
	host := m.hostPolicy()
	for {
		read := make(chan map[string]state.FileVersion, 1)
		go func() { read <- fileVersions(host, m.store.Record(), m.start.Node.Name) }()
		select {
		case <-ctx.Done():
			return nil
		case versions := <-read:
			m.specFiles.Store(&versions)
		}
		if !local.Tick(ctx, specFilesInterval) {
			return nil
		}
	}
}

// fileVersions returns state.Report.Files for a node.
func fileVersions(host hostfile.Host, rec *state.Record, node string) map[string]state.FileVersion {
	if rec.Spec == nil {
		return nil
	}
	n, inSpec := rec.Spec.Node(node)
	if !inSpec {
		return nil
	}
	versions := map[string]state.FileVersion{}
	for _, file := range state.SpecFilesOf(rec.Spec, n) {
		versions[file.Path] = ""
		if content, isUsable := comparedContent(host, file); isUsable {
			versions[file.Path] = rec.Secrets.FileVersion(file.Path, content)
		}
	}
	return versions
}

// comparedContent returns the part of a file that must be equal on all hosts.
func comparedContent(host hostfile.Host, file state.SpecFile) (content []byte, isUsable bool) {
	switch file.Kind {
	case spec.PasswordOfRole:
		content, err := host.ReadKeyFile(file.Path)
		if err != nil {
			return nil, false
		}
		_, err = password.Parse(content)
		return content, err == nil
	case spec.SecretFile, spec.OwnSecretFile:
		// The content is only compared, and a backup key is one of ram's own secrets, so ReadKeyFile does not apply. Nor
		// does the host's policy, from which the key of an existing repository is exempt.
		content, err := secretfile.Read(file.Path)
		return content, err == nil
	case spec.PublicFile, spec.OwnPublicFile:
		if content, err := secretfile.ReadShared(file.Path); err == nil {
			return content, true
		}
		// A list of revoked certificates can be too large to compare, and only PostgreSQL's user may have access.
	case spec.ProgramFile:
	}
	info, err := os.Stat(file.Path)
	return nil, err == nil && info.Mode().IsRegular()
}
