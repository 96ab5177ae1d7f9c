// Package scaffold implements ramctrl init, which writes the directory of a new cluster: its spec, an Ansible playbook
// that installs it, and a workflow for pull requests.
package scaffold

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/base/buildinfo"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/render"
	"github.com/ramhq/ram/reconcile/review/checklist"
	"github.com/ramhq/ram/spec"
)

type app struct{ *cli.App }

// Command returns the command init.
func Command(of *cli.App) *cobra.Command {
	a := app{of}
	cmd := &cobra.Command{
		Use:   "init DIRECTORY",
		Short: "Write the spec and the Ansible playbook of a new cluster",
		Long: `Write a directory that is ready to commit: a spec that meets the production
checklist, an Ansible playbook that installs it, and a GitHub workflow that
plans pull requests. The application's password and ram's deb packages go to
subdirectories that Git ignores. The command contacts no host and overwrites no
file. It prints the command that installs the cluster.

In a directory that it has written before, init adds a cluster, such as staging,
with its own spec, inventory and secrets. On shared hosts it gets other ports.

If a required flag is missing, init prompts for the values that were not given.
Without a terminal, that is an error. Lists are separated by commas.`,
		Example: `  ramctrl init databases
  ramctrl init databases --name orders --hosts 10.0.0.11,10.0.0.12,10.0.0.13 \
    --postgres 17 --memory 16GB --cpus 4 --disk 500GB --clients 10.0.0.0/16 \
    --backup-url 's3://backups/orders?region=eu-north-1'`,
		Args: cli.OneArg,
	}
	cmd.Flags().SortFlags = false
	for _, q := range questions(a.Sys.LookupEnv) {
		usage := q.text
		if q.fallback != "" {
			usage += " (default: " + q.fallback + ")"
		}
		cmd.Flags().String(q.flag, "", usage)
	}
	packages := cmd.Flags().String("packages", "", "`DIRECTORY` with ram's deb packages (default: packages beside ramctrl)")
	cmd.RunE = a.Do(func(ctx context.Context, cmd *cobra.Command, args []string) error {
		given := map[string]string{}
		for _, q := range questions(a.Sys.LookupEnv) {
			if cmd.Flags().Changed(q.flag) {
				given[q.flag] = cmd.Flags().Lookup(q.flag).Value.String()
			}
		}
		return a.initialize(ctx, args[0], given, *packages)
	})
	return cmd
}

// result is the JSON output of init.
type result struct {
	Format    int    `json:"format"`
	Directory string `json:"directory"`
	// Files are relative to Directory, and sorted.
	Files []string `json:"files"`
	// Checklist has the items of the production checklist that the spec misses, because of the given hosts and zones.
	Checklist []checklist.Miss `json:"checklist,omitempty"`
	// Next are the shell commands that install the cluster and connect to it.
	Next []string `json:"next"`
}

// initialize writes the directory. given holds the values of the questions' flags, by name.
func (a app) initialize(ctx context.Context, dir string, given map[string]string, packageDir string) error {
	// Report what can be known already, before the user has answered any question.
	existing, err := readDirectory(ctx, dir)
	if err != nil {
		return err
	}
	if existing.hasPlaybook && packageDir != "" {
		return cli.Usagef("invalid --packages: all clusters of %s share its packages; omit the flag", dir)
	}
	var common, packages []file
	if !existing.hasPlaybook {
		if packages, err = findPackages(packageDir); err != nil {
			return err
		}
		if common, err = commonFiles(buildinfo.Version); err != nil {
			return err
		}
	}
	if err := checkAbsent(dir, common); err != nil {
		return err
	}

	o, err := a.collect(ctx, given, existing)
	if err != nil {
		return err
	}
	s, err := o.spec()
	if err != nil {
		return err
	}
	own, err := o.clusterFiles(s)
	if err != nil {
		return err
	}
	files := slices.Concat(common, own, packages)
	if err := writeAll(dir, files); err != nil {
		return err
	}

	for _, path := range existing.unread {
		a.Warn("%s is not a valid spec by itself, so check that %s has other ports and another repository.", path, o.specFile())
	}
	// The hosts may have a locale that this machine does not list, so it is not an error.
	if list, err := os.ReadFile(supportedLocalesFile); err == nil && !isListedLocale(o.Locale, string(list)) {
		a.Warn("Warning: the locale %s is not in %s. If it is misspelled, correct it in %s before the installation.",
			o.Locale, supportedLocalesFile, o.specFile())
	}
	fmt.Fprint(a.Sys.Stderr, s.warnings.Text(a.Style().Color))
	r := result{Format: cli.OutputFormat, Directory: dir, Checklist: checklist.Check(s.cluster), Next: o.nextCommands(dir)}
	for _, f := range files {
		r.Files = append(r.Files, f.path)
	}
	slices.Sort(r.Files)
	return a.Show(r, r.text(o, o.IsAdded() || len(packages) > 0))
}

// findPackages returns the packages in dir, which must have one. If dir is empty, it returns any that make packages has
// written beside this program.
func findPackages(dir string) ([]file, error) {
	if dir == "" {
		program, err := os.Executable()
		if err != nil {
			return nil, err
		}
		return packageFiles(filepath.Join(filepath.Dir(program), packagesDir))
	}
	files, err := packageFiles(dir)
	if err != nil {
		return files, err
	}
	if len(files) == 0 {
		return nil, cli.Usagef("invalid --packages: %s has no file ram_*.deb; run make packages in ram's checkout", dir)
	}
	return files, nil
}

// collect returns the options from the flags in given and, if a required one is missing, from the terminal.
func (a app) collect(ctx context.Context, given map[string]string, existing directory) (options, error) {
	all := questions(a.Sys.LookupEnv)
	var missing []string
	for _, q := range all {
		if _, isGiven := given[q.flag]; !isGiven && q.fallback == "" {
			missing = append(missing, "--"+q.flag)
		}
	}
	interactive := len(missing) > 0
	if interactive && !a.Sys.InteractiveIn {
		return options{}, cli.Usagef("cannot prompt without a terminal, so nothing was written: add %s",
			strings.Join(missing, ", "))
	}

	o := placeholders()
	o.directory = existing
	if len(existing.clusters) > 0 {
		// A staging cluster that sorts text differently, or has another time zone, would hide the bugs of an application.
		first := existing.clusters[0]
		o.Locale, o.TimeZone = first.Postgres.Locale, first.Parameter(spec.Node{}, "timezone")
		setFallback(all, "locale", o.Locale)
		setFallback(all, "timezone", o.TimeZone)
	}
	for _, q := range all {
		var err error
		value, isGiven := given[q.flag]
		applies := q.applies == nil || q.applies(o)
		switch {
		case isGiven:
			o, err = o.answer(q, value)
			if err != nil {
				return o, cli.Usagef("invalid --%s: %v", q.flag, err)
			}
		case interactive && applies:
			o, err = a.ask(ctx, o, q)
			if err != nil {
				return o, err
			}
		}
	}
	return o, nil
}

// setFallback replaces the default that the prompt of a question shows, unless value is empty.
func setFallback(questions []question, flag, value string) {
	i := slices.IndexFunc(questions, func(q question) bool { return q.flag == flag })
	questions[i].fallback = cmp.Or(value, questions[i].fallback)
}

// ask prompts until the answer is valid, and returns o with it.
func (a app) ask(ctx context.Context, o options, q question) (options, error) {
	hint := "for example " + q.example
	if q.fallback != "" {
		hint += "; default: " + q.fallback
	}
	a.Info("--%s: %s\n(%s)", q.flag, strings.ReplaceAll(q.text, "`", ""), hint)
	for {
		line, err := a.Prompt(ctx, "> ")
		if err != nil {
			return o, fmt.Errorf("no value for --%s, so nothing was written: %w", q.flag, err)
		}
		answered, err := o.answer(q, line)
		if err != nil {
			a.Info("Not valid: %v", err)
			continue
		}
		a.Info("")
		return answered, nil
	}
}

func (o options) nextCommands(dir string) []string {
	in := func(name string) string { return render.ShellWord(filepath.Join(dir, name)) }
	return []string{
		fmt.Sprintf("ansible-playbook -i %s %s", in(o.Paths().Inventory), in(playbookFile)),
		fmt.Sprintf(`psql "$(cat %s)"`, in(o.Paths().Client+"/app.uri")),
	}
}

// text describes the directory and the next steps.
func (r result) text(o options, hasPackages bool) string {
	var text strings.Builder
	rows := [][2]string{{o.specFile(), "the spec"}, {o.Paths().Inventory, "the hosts, for playbook.yml and roles/"}}
	if o.IsAdded() {
		fmt.Fprintf(&text, "Added the cluster %s to %s:\n\n", o.Name, r.Directory)
	} else {
		fmt.Fprintf(&text, "Wrote %s, which is ready to commit:\n\n", r.Directory)
		rows = append(rows, [2]string{".github/", "the workflow that plans pull requests; complete install-ramctrl.sh for it"})
	}
	rows = append(rows, [2]string{secretsDir + "/", "passwords and keys; Git ignores them, so keep a copy elsewhere"})
	for _, row := range rows {
		fmt.Fprintf(&text, "  %-*s  %s\n", max(len(o.Paths().Inventory), len(o.specFile())), row[0], row[1])
	}
	text.WriteString("\n")
	if o.Locale == "" {
		fmt.Fprintf(&text, "Its locale sorts Zebra before apple. To sort as in a language, set locale in %s before the "+
			"installation.\n\n", o.specFile())
	}
	if ports := o.OwnPorts(); ports != nil {
		fmt.Fprintf(&text, "Another cluster may share its hosts, so it has the ports %d, %d, %d and %d. Open them in the "+
			"firewall.\nOn such a host, select a cluster as in: sudo RAM_CLUSTER=%s ramctrl status\n\n",
			ports.Postgres, ports.Raft, ports.API, ports.Metrics, o.Name)
	}
	if len(r.Checklist) > 0 {
		text.WriteString(render.Checklist(o.specFile(), r.Checklist, nil) + "\n")
	}
	if !hasPackages {
		fmt.Fprintf(&text, "No package of ram was found. Run make packages in ram's checkout, and copy "+
			"bin/packages/*.deb to %s/.\n\n", filepath.Join(r.Directory, packagesDir))
	}
	if o.usesBucket() && len(o.Environment) == 0 {
		fmt.Fprintf(&text, "Unless the hosts have access to the bucket, put its credentials in %s.\n\n",
			filepath.Join(r.Directory, o.Paths().Environment))
	}
	text.WriteString("Install the cluster, with --user if your SSH user on the hosts has another name:\n\n")
	fmt.Fprintf(&text, "  %s\n\n", r.Next[0])
	fmt.Fprintf(&text, "Then connect as the application:\n\n  %s\n", r.Next[1])
	return text.String()
}
