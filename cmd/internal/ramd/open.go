package ramd

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/base/recoveryflags"
	"github.com/ramhq/ram/cmd/internal/node/opening"
	"github.com/ramhq/ram/cmd/internal/node/repositories"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/private"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

func openCommand() *cobra.Command {
	var f recoveryflags.Open
	cmd := f.Command("ramd open")
	checkArgs := cmd.Args
	cmd.Args = cobra.ArbitraryArgs
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		target, err := f.Target.Parse(time.Local)
		if err := cmp.Or(err, checkArgs(cmd, args)); err != nil {
			return errUsage{err}
		}
		// The environment is saved first, because the program must not get the credentials of the node.
		p := &foreground{args: args, env: os.Environ(), database: f.Database, display: newOpenDisplay(os.Stderr)}
		r, err := requestFor(cmd.Context(), f.Source, state.RestoreSource{Backup: f.Backup, Target: target})
		if err != nil {
			return err
		}
		r.Database, r.Keep, r.Settings = f.Database, f.Keep, map[string]string{}
		for _, setting := range f.Settings {
			name, value, found := strings.Cut(setting, "=")
			if !found {
				return errUsage{fmt.Errorf("--set %s is not of the form NAME=VALUE", setting)}
			}
			r.Settings[strings.ToLower(name)] = value
		}
		return p.run(cmd.Context(), r)
	}
	return cmd
}

// requestFor returns the request that the flags describe. Unless they have the location of the repository, the ramd of
// this host supplies the defaults. It prepares the environment of this process for the request.
func requestFor(ctx context.Context, f recoveryflags.Source, source state.RestoreSource) (r opening.Request, err error) {
	// The operator's variables for libpq describe other servers, and could break the sessions of this process.
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "PG") {
			os.Unsetenv(name)
		}
	}
	r = opening.Request{Source: source, User: f.User, ScratchDir: f.ScratchDir}
	switch {
	case strings.Contains(f.Repository, ":"):
		r.Repository.URL = f.Repository
	case strings.Contains(f.Repository, "/"):
		dir, err := filepath.Abs(f.Repository)
		if err != nil {
			return r, err
		}
		r.Repository.URL = "file://" + dir
	default:
		if err := completeFromNode(ctx, f, &r); err != nil {
			return r, fmt.Errorf("%w; or specify --repository URL, and --repository-key if it is encrypted. This command reads "+
				"the repository itself, so it needs a node or those flags, not a token", err)
		}
	}
	if f.KeyFile != "" {
		r.Repository.Encryption = &spec.Encryption{KeyFile: f.KeyFile}
	}
	if f.AllowUnauthenticated && r.Repository.Encryption != nil {
		r.Repository.Encryption.AllowUnauthenticated = true
	}
	if f.AsOf != "" {
		at, err := pg.ParseTimestamp(f.AsOf, time.Local)
		if err != nil {
			return r, errUsage{fmt.Errorf("--as-of %w", err)}
		}
		r.Repository.AsOf = at.Format(time.RFC3339Nano)
	}
	if f.BinDir != "" {
		r.BinDir, err = filepath.Abs(f.BinDir)
	}
	return r, err
}

// completeFromNode adds the repository, the installation and the workers of the running ramd to a request.
func completeFromNode(ctx context.Context, f recoveryflags.Source, r *opening.Request) error {
	var l localRamd
	l.DataDir = f.DataDir
	dir, running, err := l.find()
	if err != nil {
		return err
	}
	client, err := clientOf(ctx, dir, running)
	if err != nil {
		return err
	}
	current, err := api.SpecRoute.Call(ctx, client)
	if err != nil {
		return err
	}
	record := func() *state.Record { return &state.Record{Spec: current.Spec} }
	if r.Repository, err = repositories.New(record, "").Find(f.Repository); err != nil {
		return err
	}
	r.NodeBinDir, r.User = current.Spec.Postgres.BinDir, cmp.Or(r.User, current.Spec.Postgres.User)
	r.NodeSettings = librarySettings(current.Spec)
	r.ArchivesNoWAL = current.Spec.Archive == nil
	node, _ := current.Spec.Node(running.Node)
	r.Workers = node.Workers
	if r.Source.Target.RestorePoint != "" {
		// Without a leader, PostgreSQL searches the WAL for the name.
		observed, _ := api.ObservedRoute.Call(ctx, client)
		r.Record = observed.Record
	}
	return adoptCredentials(running.PID)
}

// librarySettings returns the settings with which a spec preloads libraries. The WAL after a backup may need them.
func librarySettings(c *spec.Cluster) map[string]string {
	listed := pg.SplitList(spec.WithoutPgraft(c.Parameter(spec.Node{}, spec.LibrariesParameter)))
	return map[string]string{
		private.PreloadSetting:     private.Libraries(listed).With(c.PreloadedLibraries()...).String(),
		private.LibraryPathSetting: c.Parameter(spec.Node{}, private.LibraryPathSetting),
	}
}

// storeVariable matches the environment variables with which the drivers of object stores connect.
var storeVariable = regexp.MustCompile(`^(AWS_|AZURE_|GOOGLE_|SSL_CERT_|(?i:(https?|no)_proxy)=)`)

// adoptCredentials copies the variables for object stores from the environment of a ramd, which usually has them from
// its service. It does nothing if this user may not read that environment.
func adoptCredentials(pid int) error {
	environment, _ := os.ReadFile(fmt.Sprintf("/proc/%d/environ", pid))
	for variable := range strings.SplitSeq(string(environment), "\x00") {
		if !storeVariable.MatchString(variable) {
			continue
		}
		name, value, _ := strings.Cut(variable, "=")
		if err := os.Setenv(name, value); err != nil {
			return err
		}
	}
	return nil
}
