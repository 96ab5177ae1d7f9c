package clustercmd

import (
	"archive/zip"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/base/buildinfo"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
)

func (a app) bugReportCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "bug-report [FILE]",
		Short: "Write a ZIP file to attach to a bug report",
		Long: `Write a ZIP file with the versions, the spec, the status, the events, the latest
choices of a primary, and the recent log of each ramd. Nothing is uploaded.
Requires the admin role, but no quorum. FILE must not exist.

The file omits passwords, tokens, sensitive values, the URLs and commands in the
spec, and PostgreSQL's log. It contains addresses, and the names of hosts, roles
and databases, so review it before you publish it.`,
		Example: `  ramctrl tools bug-report
  ramctrl tools bug-report failover.zip`,
		Args: cobra.MaximumNArgs(1),
		RunE: a.DoWithClient(a.bugReport),
	}
}

// bugReportOutput is the JSON output of bug-report.
type bugReportOutput struct {
	Format int      `json:"format"`
	File   string   `json:"file"`
	Unread []string `json:"unread,omitempty"`
}

func (a app) bugReport(ctx context.Context, client *api.Client, args []string) error {
	name := "ram-report-" + time.Now().UTC().Format("20060102T150405Z") + ".zip"
	if len(args) > 0 {
		name = args[0]
	}
	report, err := api.BugReportRoute.Call(ctx, client)
	if err != nil {
		return err
	}
	report.Files["versions.txt"] += "ramctrl " + buildinfo.String() + "\n"
	file, err := os.OpenFile(name, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return fmt.Errorf("%w: name another file", err)
	}
	if err := errors.Join(writeZip(file, report.Files), file.Close()); err != nil {
		return errors.Join(err, os.Remove(name))
	}
	for _, unread := range report.Unread {
		a.Warn("Warning: could not read %s", unread)
	}
	text := fmt.Sprintf("Wrote %s. It contains names and addresses, so review it before you publish it.\n", name)
	return a.Show(bugReportOutput{cli.OutputFormat, name, report.Unread}, text)
}

func writeZip(w io.Writer, files map[string]string) error {
	archive := zip.NewWriter(w)
	for _, name := range slices.Sorted(maps.Keys(files)) {
		member, err := archive.CreateHeader(&zip.FileHeader{Name: path.Base(name), Method: zip.Deflate, Modified: time.Now()})
		if err != nil {
			return err
		}
		if _, err := io.WriteString(member, files[name]); err != nil {
			return err
		}
	}
	return archive.Close()
}
