package daemon

import (
	"context"
	"os"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/cmd/internal/base/password"
	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/pg/base/secretfile"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/hostfile"
)

// specFilesInterval is how often the files of the spec are read.
const specFilesInterval = 2 * time.Second

// specFileVersions is the value of state.Report.Files.
type specFileVersions = map[string]state.FileVersion

// newSpecFilesCheck returns the check of the files that the applied spec names.
func newSpecFilesCheck(node string, record func() *state.Record, policy hostfile.Host, log zerolog.Logger) local.Worker {
	return local.NewCheck(local.CheckConfig[struct{}, specFileVersions]{
		Name: "the files of the spec", Log: log, Interval: specFilesInterval,
		Measure: func(context.Context, struct{}, specFileVersions) (specFileVersions, error) {
			return fileVersions(policy, record(), node), nil
		},
		Report: func(r *state.Report, latest local.Result[struct{}, specFileVersions]) { r.Files = latest.Value },
	})
}

// fileVersions returns state.Report.Files for a node: a version of each file that the spec names, by which the leader
// compares the files of the hosts. The version of a missing or unusable file is empty.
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

// comparedContent returns the part of a file that must be equal on all hosts, and whether the file is usable. A
// program, and a public file that cannot be read, have no such part: they need only exist as regular files.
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
