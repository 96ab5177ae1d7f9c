package cli

import (
	"encoding/json"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/render"
)

const (
	outputText     = "text"
	outputJSON     = "json"
	outputMarkdown = "markdown"
)

// OutputFormat is the version of the JSON that ramctrl itself composes. Answers of a ramd
// have a version of their own.
const OutputFormat = 1

// JSON reports whether the output is to be JSON.
func (a *App) JSON() bool { return a.output == outputJSON }

// Markdown reports whether the output is to be Markdown. Only commands that are given to [AllowMarkdown] accept that.
func (a *App) Markdown() bool { return a.output == outputMarkdown }

// AllowMarkdown makes a command accept -o markdown.
func AllowMarkdown(cmd *cobra.Command) {
	if cmd.Annotations == nil {
		cmd.Annotations = map[string]string{}
	}
	cmd.Annotations[outputMarkdown] = "true"
}

// checkOutput returns a usage error if a command does not support the output format.
func (a *App) checkOutput(cmd *cobra.Command) error {
	markdown := cmd.Annotations[outputMarkdown] != ""
	switch {
	case a.output == outputText, a.JSON(), a.Markdown() && markdown:
		return nil
	case markdown:
		return Usagef("invalid -o %s: must be text, json or markdown", a.output)
	}
	return Usagef("invalid -o %s: must be text or json", a.output)
}

// PrintJSON writes a value to standard output.
func (a *App) PrintJSON(v any) error {
	encoder := json.NewEncoder(a.Sys.Stdout)
	encoder.SetEscapeHTML(false)
	encoder.SetIndent("", "  ")
	if err := encoder.Encode(v); err != nil {
		return fmt.Errorf("could not write output: %w", err)
	}
	return nil
}

// HumanOut is where text for people goes: standard output, or standard error when standard
// output is for JSON.
func (a *App) HumanOut() io.Writer {
	if a.JSON() {
		return a.Sys.Stderr
	}
	return a.Sys.Stdout
}

// Style is how text for people looks.
func (a *App) Style() render.Style {
	return render.Style{Color: a.Sys.colors() && !a.JSON(), Zone: a.Sys.Zone, Now: time.Now()}
}

// Say writes a line for people.
func (a *App) Say(format string, args ...any) {
	fmt.Fprintf(a.HumanOut(), format+"\n", args...)
}

// Warn writes a line to standard error.
func (a *App) Warn(format string, args ...any) {
	fmt.Fprintf(a.Sys.Stderr, format+"\n", args...)
}

// PrintResult writes the result of a command when JSON is asked for. People have read it as
// text by then.
func (a *App) PrintResult(v any) error {
	if !a.JSON() {
		return nil
	}
	return a.PrintJSON(v)
}
