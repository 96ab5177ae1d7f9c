package speccmd

import (
	"fmt"
	"io"
	"os"
	"regexp"
	"text/tabwriter"

	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/spec/hclspec"
	"github.com/ramhq/ram/spec/ramdconf"
	"github.com/ramhq/ram/spec/specfile"
)

// beginsLikeINI matches text that begins with [section] or key =, after any comments. Patroni's YAML never does.
var beginsLikeINI = regexp.MustCompile(`\A(\s|[#;].*\n)*(\[|[\w.-]+[ \t]*=)`)

// isLegacyConfig reports whether a file to import is a legacy ramd.conf rather than a Patroni configuration file. It
// also considers the content, because standard input has no name.
func isLegacyConfig(path string, text []byte) bool {
	return ramdconf.Is(path, text) || beginsLikeINI.Match(text)
}

// importOutput is the JSON output of import for a legacy ramd.conf.
type importOutput struct {
	Format int `json:"format"`
	// Spec is the text of the spec.
	Spec string         `json:"spec"`
	Keys []ramdconf.Key `json:"keys"`
}

// importConfig prints the spec for a legacy ramd.conf. path is used only in error messages.
func (a app) importConfig(path string, text []byte, version int) error {
	imported, err := ramdconf.Read(text, version, ramdconf.Installed)
	if err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	generated := hclspec.Encode(imported.Spec)
	if a.JSON() {
		err = a.PrintJSON(importOutput{cli.OutputFormat, string(generated), imported.Keys})
	} else if _, err = a.Sys.Stdout.Write(generated); err == nil {
		err = showKeys(a.Sys.Stderr, imported.Keys)
	}
	if err != nil {
		return fmt.Errorf("could not write output: %w", err)
	}
	return a.validateGenerated(generated)
}

func (a app) readConfig(path string) ([]byte, error) {
	if path == specfile.Stdin {
		return io.ReadAll(a.Sys.Stdin)
	}
	return os.ReadFile(path)
}

// showKeys prints a table of how each key was converted.
func showKeys(out io.Writer, keys []ramdconf.Key) error {
	table := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "KEY\tEQUIVALENT")
	for _, k := range keys {
		fmt.Fprintf(table, "%s\t%s\n", k, k.Equivalent)
	}
	return table.Flush()
}
