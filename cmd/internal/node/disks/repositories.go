package disks

import (
	"context"
	"net/url"
	"slices"

	"github.com/ramhq/ram/cmd/internal/node/local"
)

// newRepositoryChecks returns a check for the file system of each repository that is a directory. These checks are
// separate from the Monitor's own, because an NFS mount without its server blocks forever, and must not end the protection
// of PostgreSQL's disks.
func newRepositoryChecks(env local.Environment) *local.CheckSet[struct{}, measurement] {
	dirs := func() []string { return repositoryDirs(env) }
	return local.NewCheckSet(dirs, func(dir string) local.CheckConfig[struct{}, measurement] {
		return local.CheckConfig[struct{}, measurement]{
			Name: "the space in " + dir, Log: env.Log, Interval: idleDiskInterval,
			Measure: func(context.Context, struct{}, measurement) (measurement, error) { return measure(dir), nil },
		}
	})
}

// repositoryDirs returns the directories of the spec's repositories, without duplicates.
func repositoryDirs(env local.Environment) (dirs []string) {
	c := env.Record().Spec
	if c == nil {
		return nil
	}
	for _, r := range c.Repositories {
		u, err := url.Parse(r.URL)
		if err != nil || u.Scheme != "file" {
			continue
		}
		if !slices.Contains(dirs, u.Path) {
			dirs = append(dirs, u.Path)
		}
	}
	return dirs
}
